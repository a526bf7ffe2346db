package workloads

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"pier/internal/oci"
)

// maxImages limits the number of entries in a List, across all registries.
const maxImages = 100_000

// DefaultHost is the registry of a reference that names none.
const DefaultHost = "docker.io"

// imageID matches the ID, whole or abbreviated, that a runtime shows for an image without a name.
var imageID = regexp.MustCompile(`^(sha256:)?[0-9a-f]{12,64}$`)

// runtimePrefix matches what Docker puts in front of an image in the status of a pod.
var runtimePrefix = regexp.MustCompile(`^docker(-pullable)?://`)

// Image identifies an image in a registry, either by tag or by digest.
type Image struct {
	Host string // the registry, as HOST or HOST:PORT
	Name string // REPOSITORY:TAG or REPOSITORY@DIGEST
}

// List holds the images that are in use, and the entries that can't be traced to an image in a registry.
type List struct {
	Images map[Image]bool
	// IDs holds the bare image IDs.
	IDs map[string]bool
	// Invalid holds the names in JSON that aren't references. They are quoted, and long ones are cut short.
	Invalid map[string]bool
}

func newList() List {
	return List{Images: map[Image]bool{}, IDs: map[string]bool{}, Invalid: map[string]bool{}}
}

// add adds an image ID, or a reference such as registry.lan/team/app:1@sha256:…, which gives one entry for its tag and
// one for its digest. A reference without a host refers to Docker Hub. add fails for any other text.
func (l List) add(text string) error {
	text = withoutRuntime(text)
	if imageID.MatchString(text) {
		l.IDs[text] = true
		return nil
	}

	ref, err := oci.ParseReference(text)
	if err != nil {
		return err
	}

	if ref.Host != "" && !oci.LooksLikeHost(ref.Host) {
		return oci.ErrHostInvalid // No runtime can pull from a host that only its scheme tells from a path.
	}
	if ref.Host == "" && !strings.Contains(ref.Path, "/") {
		repo, err := oci.ParseRepo("library/" + ref.Path)
		if err != nil {
			return err
		}
		ref.Path = string(repo)
	}
	host := cmp.Or(ref.Host, DefaultHost)

	if ref.Digest != "" {
		l.Images[Image{host, ref.Path + "@" + ref.Digest}] = true
	}
	if ref.Tag != "" || ref.Digest == "" {
		l.Images[Image{host, ref.Path + ":" + cmp.Or(ref.Tag, "latest")}] = true
	}
	return nil
}

func withoutRuntime(text string) string {
	return strings.TrimPrefix(text, runtimePrefix.FindString(text))
}

// checkSize fails if the list has too many entries.
func (l List) checkSize() error {
	if len(l.Images)+len(l.IDs)+len(l.Invalid) > maxImages {
		return fmt.Errorf("the list has more than %d images", maxImages)
	}
	return nil
}
