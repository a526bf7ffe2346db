package inspect

import (
	"cmp"
	"io/fs"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
)

// annotationModelPath names the file in a layer of an AI model. The CNCF's ModelPack specification defines it, and
// modctl and Docker Model Runner set it instead of a title.
const annotationModelPath = "org.cncf.model.filepath"

// archiveExtensions maps the endings of the media types of a model's archives to the extensions of such files.
var archiveExtensions = map[string]string{".tar": ".tar", ".tar+gzip": ".tar.gz", ".tar+zstd": ".tar.zst"}

// FilePath returns the name that the author of an artifact has given to a layer, or "" if there is no usable one. The
// name includes its directories, unless they lead outside the artifact. It is untrusted text.
func FilePath(layer oci.Descriptor) string {
	name := cmp.Or(layer.Annotations[v1.AnnotationTitle], layer.Annotations[annotationModelPath])
	name = path.Clean(strings.ReplaceAll(name, `\`, "/"))

	if name != "." && fs.ValidPath(name) {
		return name
	}
	return strings.Trim(path.Base(name), "./")
}

// FileName returns the name under which a layer can be saved, or "" if FilePath has none. It has no directories. A
// model's layer may be an archive that contains the named file, and then gets the extension of that archive.
func FileName(layer oci.Descriptor) string {
	name := strings.Trim(path.Base(FilePath(layer)), ".")
	if name == "" || layer.Annotations[annotationModelPath] == "" {
		return name
	}

	extension := archiveExtensions[path.Ext(layer.MediaType)]
	return strings.TrimSuffix(name, extension) + extension
}

// Kind is like Manifest.Kind for the stored manifest d. It also recognizes an index that lists only artifacts, and an
// artifact that was too large to decode.
func (v Display) Kind(d digest.Digest, manifest Manifest) Kind {
	hasConfig := manifest.Config.Digest != ""
	if !hasConfig && v.in.IsArtifact(d) {
		return KindFile
	}
	return manifest.Kind()
}

// Artifact is the content of a manifest that isn't a container image, or of an index of such manifests.
type Artifact struct {
	// Type is the result of Manifest.Type. An index without a type of its own has that of its first entry.
	Type  string
	Parts []Part
	// IsPartial reports that a manifest is missing from Parts, because it is absent, unreadable or too large.
	IsPartial bool
}

// Part is a manifest whose layers are files of an artifact.
type Part struct {
	Manifest
	Digest digest.Digest
	// Platform is the platform for which an index lists the manifest, if any.
	Platform string
}

// Artifact collects the files of the stored manifest d. For an index, it reads up to limit bytes of its entries.
func (v Display) Artifact(d digest.Digest, manifest Manifest, limit int64) Artifact {
	if len(manifest.Manifests) == 0 {
		whole := Part{Manifest: manifest, Digest: d}
		return Artifact{Type: manifest.Type(""), Parts: []Part{whole}, IsPartial: manifest.Config.Digest == ""}
	}

	artifact := Artifact{Type: manifest.ArtifactType}
	for entry := range v.in.Entries(manifest, MaxListed) {
		part := Part{Manifest: v.Manifest(entry.Digest, limit), Digest: entry.Digest, Platform: entry.PlatformName()}
		if part.Config.Digest == "" {
			artifact.IsPartial = true
			break
		}

		info, _ := v.in.Stat(entry.Digest)
		limit -= info.Size

		artifact.Type = cmp.Or(artifact.Type, part.Type(""))
		artifact.Parts = append(artifact.Parts, part)
	}
	return artifact
}

// Layers returns the files of all parts.
func (a Artifact) Layers() []oci.Descriptor {
	var layers []oci.Descriptor
	for _, part := range a.Parts {
		layers = append(layers, part.Layers...)
	}
	return layers
}

// ORASPullsAll reports whether `oras pull` is known to download all files. That command silently skips the layers
// without a title, and fails if a title occurs twice or leads outside the working directory.
func (a Artifact) ORASPullsAll() bool {
	seen := make(map[string]bool)

	for _, layer := range a.Layers() {
		title := layer.Annotations[v1.AnnotationTitle]
		name := path.Clean(title)
		if title == "" || !fs.ValidPath(name) || seen[name] {
			return false
		}
		seen[name] = true
	}
	return len(seen) > 0 && !a.IsPartial
}
