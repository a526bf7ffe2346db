package harness

import (
	"maps"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
	"pier/test/kit/image"
)

// NewAttestedImage returns a new build of one or two platforms, which it lists as amd64 and arm64: an index with all
// its content, and the new attestation of each platform. With asReferrers, the attestations have a subject, like those
// of current BuildKit.
func NewAttestedImage(tag string, asReferrers bool, platforms ...Image) (build Image, attestations []Image) {
	repo := platforms[0].Repo
	build = Image{Repo: repo, Tag: tag, Blobs: map[digest.Digest][]byte{}, Platforms: map[digest.Digest][]byte{}}

	var index image.Index
	list := func(part Image, platform v1.Platform, annotations map[string]string) {
		maps.Copy(build.Blobs, part.Blobs)
		build.Platforms[part.Digest] = part.Manifest

		entry := image.Describe(oci.TypeOCIManifest, part.Manifest)
		entry.Platform = &platform
		entry.Annotations = annotations
		index.Manifests = append(index.Manifests, entry)
	}

	architectures := []string{"amd64", "arm64"}
	for i, platform := range platforms {
		attestation := newAttestation(platform, asReferrers)
		attestations = append(attestations, attestation)

		list(platform, v1.Platform{OS: "linux", Architecture: architectures[i]}, nil)
		list(attestation, v1.Platform{OS: "unknown", Architecture: "unknown"}, map[string]string{
			"vnd.docker.reference.type":   "attestation-manifest",
			"vnd.docker.reference.digest": platform.Digest.String(),
		})
	}

	built := index.Build()
	build.Manifest = built.Body
	build.Digest = built.Digest
	return build, attestations
}

func newAttestation(platform Image, asReferrer bool) Image {
	provenance := image.NewBlob("application/vnd.in-toto+json", image.RandomConfig().Body)
	provenance.Annotations = map[string]string{"in-toto.io/predicate-type": "https://slsa.dev/provenance/v1"}

	config := image.RandomConfig()
	manifest := image.Manifest{Layers: image.Descriptors(provenance)}
	if asReferrer {
		config = image.NewBlob(v1.MediaTypeEmptyJSON, []byte("{}"))
		manifest.ArtifactType = oci.TypeBuildAttestation
		manifest.Subject = new(image.Describe(oci.TypeOCIManifest, platform.Manifest))
	}
	manifest.Config = config.Descriptor

	built := manifest.Build()
	blobs := image.ByDigest(config, provenance)
	return Image{Repo: platform.Repo, Manifest: built.Body, Digest: built.Digest, Blobs: blobs}
}
