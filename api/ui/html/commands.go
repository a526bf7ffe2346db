package html

import "strings"

// commands returns the commands that a visitor can copy to pull an image, chart or file, starting with the most common
// one. Except for charts, the list ends with the bare image name. The reference is ":TAG" or "@DIGEST".
func commands(host string, kind Kind, repository, reference string) []string {
	name := host + "/" + repository + reference

	switch kind {
	case KindChart:
		chart := "oci://" + name
		if version, ok := strings.CutPrefix(reference, ":"); ok {
			chart = "oci://" + host + "/" + repository + " --version " + version
		}
		return []string{"helm pull " + chart, "helm install my-release " + chart}

	case KindFile:
		return []string{"oras pull " + name, name}

	default:
		return []string{
			"docker pull " + name,
			"podman pull " + name,
			"nerdctl pull " + name,
			"ctr images pull " + name,
			"image: " + name,
			name,
		}
	}
}

// pullTag returns the most common command for pulling a tag.
func pullTag(host string, tag Tag) string {
	return commands(host, tag.Kind, tag.Repository, ":"+tag.Name)[0]
}
