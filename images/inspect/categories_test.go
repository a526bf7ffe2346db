package inspect_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/buildkit"
	"pier/test/kit/image"
)

// Retention asks about each tag, and thousands of tags can share one manifest of 4 MiB.
func TestUnreadableManifestIsDecodedOnlyOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		reader := f.Nodes[0].Images.Inspector

		platform := f.PushPlatform("app", "amd64")
		body := fmt.Appendf(nil, `{"schemaVersion":2,`+
			`"manifests":[{"mediaType":%q,"digest":%q,"size":%d,"platform":5}]}`,
			platform.MediaType, platform.Digest, platform.Size)
		d := digest.FromBytes(body)
		f.Propose(fsm.PutManifest{Repo: "app", Digest: d, MediaType: oci.TypeOCIIndex, Body: body})

		_, err := reader.Category(t.Context(), "app", d)
		expect(t, "the manifest is unreadable", errors.Is(err, inspect.ErrUnreadable), true)

		// Only the remembered result can describe a manifest that is gone.
		f.Propose(fsm.Purge{Repo: "app", Digest: d})
		_, err = reader.Category(t.Context(), "app", d)
		expect(t, "the result is remembered", errors.Is(err, inspect.ErrUnreadable), true)
	})
}

func TestCategoriesTellImagesFromOtherArtifacts(t *testing.T) {
	const (
		helm = "application/vnd.cncf.helm.config.v1+json"
		spdx = "application/spdx+json"
		tar  = v1.MediaTypeImageLayerGzip
	)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		f.Propose(fsm.EditPolicy{Put: fsm.PutPolicy{Policy: fsm.Policy{Pattern: "app", SparseIndexes: true}}})

		store := func(manifest image.Blob) v1.Descriptor {
			parsed, err := oci.ParseManifest(manifest.MediaType, manifest.Body)
			f.Must(parsed, err)
			for _, blob := range parsed.Blobs {
				f.Propose(fsm.LinkBlob{Repo: "app", Digest: blob.Digest, Size: blob.Size})
			}

			f.Propose(fsm.PutManifest{Repo: "app", Digest: manifest.Digest, MediaType: manifest.MediaType, Body: manifest.Body})
			return manifest.Descriptor
		}
		of := func(config string, layers ...string) image.Manifest {
			manifest := image.Manifest{Config: image.Describe(config, []byte("{}"))}
			for _, layer := range layers {
				manifest.Layers = append(manifest.Layers, image.Describe(layer, []byte(layer)))
			}
			return manifest
		}
		index := func(entries ...v1.Descriptor) v1.Descriptor { return store(image.Index{Manifests: entries}.Build()) }

		plain := store(of(v1.MediaTypeImageConfig, tar).Build())
		chart := store(of(helm, "application/vnd.cncf.helm.chart.content.v1.tar+gzip").Build())

		docker := of("application/vnd.docker.container.image.v1+json", "application/vnd.docker.image.rootfs.diff.tar.gzip")
		docker.MediaType = oci.TypeDockerManifest
		sbom := of(v1.MediaTypeEmptyJSON, "text/plain")
		sbom.ArtifactType = spdx
		derived := of(v1.MediaTypeImageConfig, tar)
		derived.Subject = &plain
		large := of(v1.MediaTypeImageConfig, tar)
		large.Annotations = image.Note(strings.Repeat("x", inspect.MaxManifestBytes))

		absent := image.Describe(oci.TypeOCIManifest, []byte("absent"))
		absent.Platform = &v1.Platform{OS: "linux", Architecture: "arm64"}
		cache := buildkit.NewSource().Cache(buildkit.Current).Root

		for name, test := range map[string]struct {
			manifest v1.Descriptor
			want     inspect.Category
		}{
			"an OCI image":          {manifest: plain},
			"a Docker image":        {manifest: store(docker.Build())},
			"an image of no layers": {manifest: store(of(v1.MediaTypeImageConfig).Build())},
			"a large manifest":      {manifest: store(large.Build())},
			"an index of images":    {manifest: index(plain)},
			"a nested index":        {manifest: index(index(plain))},
			"a sparse index":        {manifest: index(absent)},
			"a mixed index":         {manifest: index(chart, plain)},

			"a chart":            {chart, inspect.Category{Type: helm}},
			"an index of charts": {index(chart), inspect.Category{Type: helm}},
			"an SBOM":            {store(sbom.Build()), inspect.Category{Type: spdx}},
			"an SBOM of cosign":  {store(of(v1.MediaTypeImageConfig, spdx).Build()), inspect.Category{Type: spdx}},
			"a file of cosign": {
				store(of(v1.MediaTypeImageConfig, "application/zip").Build()), inspect.Category{Type: "application/zip"},
			},
			"an index with a type": {
				store(image.Index{ArtifactType: spdx, Manifests: []v1.Descriptor{plain}}.Build()), inspect.Category{Type: spdx},
			},
			"a build cache":           {store(cache), inspect.Category{Type: oci.TypeBuildCacheConfig}},
			"an image with a subject": {store(derived.Build()), inspect.Category{IsAttached: true}},
		} {
			got, err := f.Nodes[0].Images.Inspector.Category(t.Context(), "app", test.manifest.Digest)
			if got != test.want || err != nil {
				t.Errorf("the category of %s = %+v, %v; want %+v", name, got, err, test.want)
			}
		}
	})
}
