package inspect

import (
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// sbomPredicates are parts of the predicate types by which BuildKit's attestations announce an SBOM.
var sbomPredicates = []string{"spdx", "cyclonedx"}

// attestedIn identifies the attestations that one index lists for one platform.
type attestedIn struct{ index, platform digest.Digest }

// SBOMBuild returns the newest index that lists a platform and has an SBOM for it, or "" if there is none. The SBOM can
// be in a BuildKit attestation, or be attached to the index. SBOMBuild returns the errors of Indexes.
func (in *Inspection) SBOMBuild(platform digest.Digest) (digest.Digest, error) {
	for index, err := range in.Indexes(platform) {
		if err != nil {
			return "", err
		}

		if in.HasSBOMFor(index, platform) {
			return index.Digest, nil
		}
	}
	return "", in.Err()
}

// HasSBOMFor reports whether an index has an SBOM for one of its platforms, in either of the two places.
func (in *Inspection) HasSBOMFor(index fsm.Parent, platform digest.Digest) bool {
	return (index.HasAttachments && in.hasAttachedSBOM(index.Digest)) || in.attestsSBOM(index.Digest, platform)
}

// ReferringAttestation returns the BuildKit attestation that an index lists for a platform, if that attestation is also
// a referrer of the platform, and can thus exist without the index. It returns "" otherwise.
func (in *Inspection) ReferringAttestation(index, platform digest.Digest) digest.Digest {
	for _, entry := range in.newListing().entries(index) {
		if entry.IsAttestation() && in.Manifest(entry.Digest, MaxListed).Subject.Digest == platform {
			return entry.Digest
		}
	}
	return ""
}

func (in *Inspection) hasAttachedSBOM(index digest.Digest) bool {
	found := false
	in.newListing().visitAttachedTo(index, func(a Attachment) bool {
		found = in.isSBOM(a)
		return !found
	})
	return found
}

// isSBOM reports whether an attachment is an SBOM, or one of cosign 2's lists of attestations that includes an SBOM.
func (in *Inspection) isSBOM(a Attachment) bool {
	return a.Kind == "SBOM" || (a.Role == RoleAttestation && in.AnnouncesSBOM(a.Digest))
}

// attestsSBOM reports whether an index lists a BuildKit attestation with an SBOM for a platform.
func (in *Inspection) attestsSBOM(index, platform digest.Digest) bool {
	key := attestedIn{index: index, platform: platform}
	if found, ok := in.reader.sboms.Get(key); ok {
		return found
	}

	found := false
	isComplete := true
	for _, entry := range in.newListing().entries(index) {
		if entry.IsAttestation() && entry.Attests() == platform {
			found = found || in.AnnouncesSBOM(entry.Digest)
			isComplete = isComplete && in.Has(entry.Digest)
		}
	}

	if isComplete && in.Err() == nil {
		in.reader.sboms.Add(key, found)
	}
	return found
}

// AnnouncesSBOM reports whether the annotations of an attestation say that one of its layers is an SBOM.
func (in *Inspection) AnnouncesSBOM(attestation digest.Digest) bool {
	for _, layer := range in.Manifest(attestation, MaxListed).Layers {
		// BuildKit uses the first annotation, and cosign 2 the second.
		predicate := strings.ToLower(layer.Annotations["in-toto.io/predicate-type"] + layer.Annotations["predicateType"])

		if slices.ContainsFunc(sbomPredicates, func(name string) bool { return strings.Contains(predicate, name) }) {
			return true
		}
	}
	return false
}

// IsBuildAttestation reports whether the manifest d is one of the attestations that BuildKit adds to an index.
func (in *Inspection) IsBuildAttestation(d digest.Digest) bool {
	layers := in.Manifest(d, MaxListed).Layers
	isOther := func(layer oci.Descriptor) bool { return layer.MediaType != "application/vnd.in-toto+json" }
	return len(layers) > 0 && !slices.ContainsFunc(layers, isOther)
}
