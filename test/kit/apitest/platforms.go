package apitest

import (
	"cmp"
	"fmt"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
)

// PushPlatform pushes an untagged Linux image whose command is "run-on-" followed by the architecture. It returns the
// image's entry for an index.
func (f *Fixture) PushPlatform(repo, architecture string) v1.Descriptor {
	f.Helper()

	layer := image.RandomLayer(10)
	config := image.NewBlob(v1.MediaTypeImageConfig,
		fmt.Appendf(nil, `{"os":"linux","architecture":%q,"config":{"Cmd":["run-on-%[1]s"]}}`, architecture))
	f.PushBlob(f.Nodes[0], repo, layer.Body)
	f.PushBlob(f.Nodes[0], repo, config.Body)

	entry := f.PushBuilt(repo, "", image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layer)}.Build())
	entry.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
	return entry
}

// PushIndex pushes an index of the entries, and returns its descriptor. The tag may be empty.
func (f *Fixture) PushIndex(repo, tag string, entries ...v1.Descriptor) v1.Descriptor {
	f.Helper()

	return f.PushBuilt(repo, tag, image.Index{Manifests: entries}.Build())
}

// PushBuilt pushes a manifest or an index without its blobs, and returns its descriptor. The tag may be empty.
func (f *Fixture) PushBuilt(repo, tag string, manifest image.Blob) v1.Descriptor {
	f.Helper()

	path := "/v2/" + repo + "/manifests/" + cmp.Or(tag, manifest.Digest.String())
	f.Want(f.Do("PUT", path, manifest.Body, "Content-Type: "+manifest.MediaType), 201, "")
	return manifest.Descriptor
}
