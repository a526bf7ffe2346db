package demo

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// object is a JSON object.
type object = map[string]any

// content is a blob or a manifest.
type content struct {
	v1.Descriptor
	body []byte
}

func newContent(mediaType string, body []byte) content {
	descriptor := v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(body), Size: int64(len(body))}
	return content{Descriptor: descriptor, body: body}
}

func jsonContent(mediaType string, value any) content {
	body, _ := json.Marshal(value) // The examples hold only values that can be encoded.
	return newContent(mediaType, body)
}

// artifact is a manifest with its blobs, or an index with its platforms.
type artifact struct {
	content
	blobs     []content
	platforms []artifact
}

// images returns the platforms of an index, or else the artifact itself.
func (a artifact) images() []artifact {
	if len(a.platforms) > 0 {
		return a.platforms
	}
	return []artifact{a}
}

// newArtifact completes a manifest with a configuration and layers.
func newArtifact(manifest v1.Manifest, config content, layers ...content) artifact {
	manifest.SchemaVersion = 2
	manifest.MediaType = v1.MediaTypeImageManifest
	manifest.Config = config.Descriptor
	for _, layer := range layers {
		manifest.Layers = append(manifest.Layers, layer.Descriptor)
	}

	return artifact{content: jsonContent(manifest.MediaType, manifest), blobs: append([]content{config}, layers...)}
}

// build generates one version of a repository's image or chart. The same arguments result in the same digest.
func (r repository) build(version string, created time.Time) artifact {
	if r.isChart {
		return r.buildChart(version)
	}
	if !r.isMultiPlatform {
		return r.buildImage(version, created, v1.Platform{OS: "linux", Architecture: "amd64"})
	}

	index := v1.Index{SchemaVersion: 2, MediaType: v1.MediaTypeImageIndex}
	var platforms []artifact
	for _, architecture := range []string{"amd64", "arm64"} {
		platform := v1.Platform{OS: "linux", Architecture: architecture}
		image := r.buildImage(version, created, platform)
		platforms = append(platforms, image)

		entry := image.Descriptor
		entry.Platform = &platform
		index.Manifests = append(index.Manifests, entry)
	}

	return artifact{content: jsonContent(index.MediaType, index), platforms: platforms}
}

func (r repository) buildImage(version string, created time.Time, platform v1.Platform) artifact {
	base := archive(map[string]string{"example-base": filler(platform.Architecture, 300<<10)})
	app := archive(map[string]string{"example-app": filler(r.path()+version+platform.Architecture, 60<<10)})

	config := v1.Image{
		Created:  &created,
		Platform: platform,
		Config: v1.ImageConfig{
			Cmd:    []string{"/example-app"},
			Labels: map[string]string{v1.AnnotationDescription: r.description(), v1.AnnotationVersion: version},
		},
		RootFS:  v1.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(base), digest.FromBytes(app)}},
		History: []v1.History{{CreatedBy: "ADD example-base /"}, {CreatedBy: "COPY example-app /"}},
	}

	return newArtifact(v1.Manifest{}, jsonContent(v1.MediaTypeImageConfig, config),
		newContent(v1.MediaTypeImageLayer, base), newContent(v1.MediaTypeImageLayer, app))
}

func (r repository) buildChart(version string) artifact {
	name := path.Base(r.name)
	metadata := jsonContent("application/vnd.cncf.helm.config.v1+json", object{
		"apiVersion": "v2", "name": name, "version": version, "appVersion": "v" + version, "description": r.description(),
	})

	files := archive(map[string]string{
		name + "/Chart.yaml":  string(metadata.body), // JSON is valid YAML.
		name + "/README.md":   r.readme(),
		name + "/values.yaml": "replicas: 2\nimage: " + shop + "/web:v" + version + "\n",
	})

	var compressed bytes.Buffer
	writer := gzip.NewWriter(&compressed)
	_, _ = writer.Write(files) // Writing to memory can't fail.
	_ = writer.Close()

	chart := newContent("application/vnd.cncf.helm.chart.content.v1.tar+gzip", compressed.Bytes())
	return newArtifact(v1.Manifest{}, metadata, chart)
}

// filler returns size meaningless bytes that depend only on seed.
func filler(seed string, size int) string {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(seed))).Read(data)
	return string(data)
}

// archive returns a tar archive of the files, which are keyed by name.
func archive(files map[string]string) []byte {
	var buffer bytes.Buffer
	writer := tar.NewWriter(&buffer)

	// Writing to memory can't fail.
	for _, name := range slices.Sorted(maps.Keys(files)) {
		_ = writer.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(files[name]))})
		_, _ = writer.Write([]byte(files[name]))
	}
	_ = writer.Close()

	return buffer.Bytes()
}
