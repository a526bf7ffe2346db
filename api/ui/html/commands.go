package html

import (
	"regexp"
	"strings"

	"pier/internal/shell"
)

// chartVersion matches the tags that Helm takes for a version. It writes the + of a version as _ in a tag.
var chartVersion = regexp.MustCompile(`^v?\d+(\.\d+){0,2}(-[0-9A-Za-z.-]+)?(_[0-9A-Za-z.-]+)?$`)

// commands returns the commands that a visitor can copy to pull an image, chart or file, starting with the most common
// one. Except for charts, the list ends with the bare image name. That is the only entry if no command is known to
// download all of the content. The reference is ":TAG" or "@DIGEST".
func commands(host string, tag Tag, reference string) []string {
	repository := host + "/" + tag.Repository
	name := repository + reference
	word := shell.Quote(name) // An IPv6 address has brackets, which need the same quotes in a shell and in YAML.

	switch {
	case tag.Kind == KindChart:
		chart := shell.Quote("oci://" + repository + "@" + tag.Digest)
		if version, isTag := strings.CutPrefix(reference, ":"); isTag && chartVersion.MatchString(version) {
			chart = shell.Join("oci://"+repository, "--version", strings.ReplaceAll(version, "_", "+"))
		}
		return []string{"helm pull " + chart, "helm install my-release " + chart}

	case tag.Kind == KindFile && tag.ORASPullsAll:
		return []string{"oras pull " + word, name}

	case tag.Kind == KindFile:
		return []string{name}

	default:
		return []string{
			"docker pull " + word,
			"podman pull " + word,
			"nerdctl pull " + word,
			"ctr images pull " + word,
			"image: " + word,
			name,
		}
	}
}

// pullTag returns the most common command for pulling a tag, or else its full name.
func pullTag(host string, tag Tag) string {
	return commands(host, tag, ":"+tag.Name)[0]
}
