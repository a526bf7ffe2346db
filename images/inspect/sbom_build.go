package inspect

import (
	"cmp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// sbomPredicates are parts of the predicate types by which BuildKit's attestations announce an SBOM.
var sbomPredicates = []string{"spdx", "cyclonedx"}

// attestedIn identifies the attestations that one index lists for one platform. If platform is empty, manifest is a
// single attestation instead.
type attestedIn struct{ manifest, platform digest.Digest }

// SBOMSearch is the result of Inspection.SBOMBuild.
type SBOMSearch struct {
	// Build is the newest index that is known to have an SBOM for the platform, or "".
	Build digest.Digest
	// Unreadable lists the newer indexes, for which that is unknown.
	Unreadable []UnreadableBuild
}

// UnreadableBuild is an index that can't be read, or one of whose attachments can't.
type UnreadableBuild struct {
	Index digest.Digest
	Err   error
}

// SBOMBuild searches the indexes that list a platform for the newest one with an SBOM. The SBOM can be in a BuildKit
// attestation, or be attached to the index. SBOMBuild returns the errors of Indexes.
func (in *Inspection) SBOMBuild(platform digest.Digest) (SBOMSearch, error) {
	var search SBOMSearch

	for index, err := range in.Indexes(platform) {
		if err != nil {
			return search, err
		}

		hasSBOM, err := in.HasSBOMFor(index, platform)
		switch {
		case hasSBOM:
			search.Build = index.Digest
			return search, nil
		case in.Err() != nil:
			return search, in.Err()
		case err != nil:
			search.Unreadable = append(search.Unreadable, UnreadableBuild{Index: index.Digest, Err: err})
		}
	}
	return search, nil
}

// HasSBOMFor reports whether an index has an SBOM for one of its platforms, in either of the two places. It fails if it
// finds none, but can't read everything that could hold one.
func (in *Inspection) HasSBOMFor(index fsm.Parent, platform digest.Digest) (bool, error) {
	var attachedErr error
	if index.HasAttachments {
		var isAttached bool
		if isAttached, attachedErr = in.hasAttachedSBOM(index.Digest); isAttached {
			return true, nil
		}
	}

	isAttested, err := in.attestsSBOM(index.Digest, platform)
	if isAttested {
		return true, nil
	}
	return false, cmp.Or(attachedErr, err)
}

// ReferringAttestation returns the BuildKit attestation that an index lists for a platform, if that attestation is also
// a referrer of the platform, and can thus exist without the index. It returns "" otherwise, and fails if it finds
// none, but can't read the index or all of its attestations.
func (in *Inspection) ReferringAttestation(index, platform digest.Digest) (digest.Digest, error) {
	l := in.newListing()

	for _, entry := range l.entries(index) {
		if !entry.IsAttestation() {
			continue
		}

		attestation, err := in.Manifest(entry.Digest, MaxDecoded)
		if err == nil && attestation.Subject.Digest == platform {
			return entry.Digest, nil
		}
		l.note(ignoreMissing(err))
	}
	return "", l.result()
}

func (in *Inspection) hasAttachedSBOM(index digest.Digest) (bool, error) {
	l := in.newListing()

	found := false
	l.visitAttachedTo(index, func(a Attachment) bool {
		found = a.Kind == "SBOM"

		// Cosign 2 keeps all attestations of an image in one manifest.
		if a.Role == RoleAttestation {
			var err error
			found, err = in.AnnouncesSBOM(a.Digest)
			l.note(ignoreMissing(err))
		}
		return !found
	})

	if found {
		return true, nil
	}
	return false, l.result()
}

// attestsSBOM reports whether an index lists a BuildKit attestation with an SBOM for a platform.
func (in *Inspection) attestsSBOM(index, platform digest.Digest) (bool, error) {
	key := attestedIn{manifest: index, platform: platform}
	if found, ok := in.reader.sboms.Get(key); ok {
		return found, nil
	}

	l := in.newListing()
	isFinal := true

	for _, entry := range l.entries(index) {
		if entry.Attests() != platform {
			continue
		}

		found, err := in.AnnouncesSBOM(entry.Digest)
		if found {
			in.reader.sboms.Add(key, true)
			return true, nil
		}

		isFinal = isFinal && err == nil // A missing attestation may arrive later.
		l.note(ignoreMissing(err))
	}

	if err := l.result(); err != nil || !isFinal {
		return false, err
	}

	in.reader.sboms.Add(key, false)
	return false, nil
}

// AnnouncesSBOM reports whether the annotations of an attestation say that one of its layers is an SBOM. It returns the
// errors of Manifest.
func (in *Inspection) AnnouncesSBOM(attestation digest.Digest) (bool, error) {
	if _, err := in.Stat(attestation); err != nil {
		return false, err
	}

	key := attestedIn{manifest: attestation}
	if found, ok := in.reader.sboms.Get(key); ok {
		return found, nil
	}

	manifest, err := in.Manifest(attestation, MaxDecoded)
	if err != nil {
		return false, err
	}

	found := slices.ContainsFunc(manifest.Layers, isDeclaredSBOM)
	in.reader.sboms.Add(key, found)
	return found, nil
}

func isDeclaredSBOM(layer oci.Descriptor) bool {
	// BuildKit uses the first annotation, and cosign 2 the second.
	predicate := strings.ToLower(layer.Annotations["in-toto.io/predicate-type"] + layer.Annotations["predicateType"])

	return slices.ContainsFunc(sbomPredicates, func(name string) bool { return strings.Contains(predicate, name) })
}

// IsBuildAttestation reports whether the manifest d is known to be one of the attestations that BuildKit adds to an
// index. It is false whenever Manifest fails.
func (in *Inspection) IsBuildAttestation(d digest.Digest) bool {
	manifest, err := in.Manifest(d, MaxListed)
	if err != nil {
		return false
	}

	isOther := func(layer oci.Descriptor) bool { return layer.MediaType != "application/vnd.in-toto+json" }
	return len(manifest.Layers) > 0 && !slices.ContainsFunc(manifest.Layers, isOther)
}
