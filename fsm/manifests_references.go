package fsm

import (
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// required removes the references that a policy makes optional: if the policy allows sparse indexes, the manifests that
// an index lists needn't be in the repository.
func required(parsed oci.Parsed, policy Policy) oci.Parsed {
	if policy.SparseIndexes {
		parsed.Manifests = nil
	}

	return parsed
}

// missingReferences lists the digests that a manifest requires but the repository doesn't have, without duplicates and
// in the manifest's order. If restoring is true, blobs in the trash count as present, because they are restored
// together with the manifest.
func missingReferences(tx *bolt.Tx, repo repoID, parsed oci.Parsed, restoring bool) []digest.Digest {
	hasBlob := func(h hash) bool {
		if exists(tx, linkItem(repo, h)) {
			return true
		}
		return restoring && exists(tx, linkItem(repo.trash(), h))
	}
	hasManifest := func(h hash) bool { return exists(tx, manifestItem(repo, h)) }
	hasEither := func(h hash) bool { return hasBlob(h) || hasManifest(h) }

	var missing []digest.Digest
	seen := make(map[digest.Digest]bool)

	check := func(descriptors []oci.Descriptor, isPresent func(hash) bool) {
		for _, d := range descriptors {
			if !seen[d.Digest] && !isPresent(hashOf(d.Digest)) {
				missing = append(missing, d.Digest)
			}
			seen[d.Digest] = true
		}
	}

	check(parsed.Blobs, hasBlob)
	check(parsed.Manifests, hasManifest)
	check(parsed.Others, hasEither)

	return missing
}

// SizeError reports that a descriptor in a manifest states the wrong size for a blob or manifest. Sizes are in bytes.
type SizeError struct {
	Digest          digest.Digest
	Claimed, Actual int64
}

func (e *SizeError) Error() string {
	return fmt.Sprintf("the manifest lists %s with a size of %d bytes, but its actual size is %d",
		e.Digest, e.Claimed, e.Actual)
}

// References describes which of a manifest's references are present in a repository.
type References struct {
	// Blobs lists the referenced blobs that the repository has, sorted by digest.
	Blobs []model.Blob
	// Partial is true if an optional reference, such as a foreign layer or the subject, isn't in the repository.
	Partial bool
	// Index is a log index up to which the lookup has seen all changes to blobs.
	Index uint64
}

// References checks each descriptor in a manifest against the content of a repository, and returns the referenced
// blobs. It returns a *MissingError if required content is missing, a *SizeError if a descriptor has the wrong size,
// and a *ManifestError if the descriptor of a manifest has the wrong media type. The layers and the configuration
// may be among the PendingBlobs.
func (s *State) References(name oci.Repo, parsed oci.Parsed) (References, error) {
	pending, index := s.PendingBlobs(name)

	// A pending blob of the right size needs no further check.
	parsed.Blobs = slices.DeleteFunc(slices.Clone(parsed.Blobs), func(claimed oci.Descriptor) bool {
		blob, ok := pending[claimed.Digest]
		return ok && blob.Size == claimed.Size
	})

	return s.query(func(tx *bolt.Tx) (References, error) {
		refs := References{Index: index}
		repo := findRepo(tx, name)

		policy, err := policyOf(tx, name)
		if err != nil {
			return refs, err
		}

		missing := missingReferences(tx, repo, required(parsed, policy), false)
		if len(missing) > 0 {
			return refs, &MissingError{Digests: missing}
		}

		for i, claimed := range slices.Concat(parsed.Blobs, parsed.Others, parsed.Optional, parsed.Manifests) {
			mustBeBlob := i < len(parsed.Blobs)
			actual, found, err := describe(tx, repo, claimed, mustBeBlob)

			switch {
			case err != nil:
				return refs, err
			case !found:
				refs.Partial = true
			case claimed.Size < 0:
				// A manifest of an unknown type only mentions the digest, so there is nothing to compare.
			case claimed.Size != actual.Size:
				return refs, &SizeError{Digest: claimed.Digest, Claimed: claimed.Size, Actual: actual.Size}
			case claimed.MediaType != actual.MediaType:
				return refs, oci.InvalidManifest("the manifest lists %s with the media type %.80q, but its actual type is %s",
					claimed.Digest, claimed.MediaType, actual.MediaType)
			}
		}

		distinct := slices.Compact(slices.Sorted(slices.Values(parsed.Needs)))
		for _, d := range distinct {
			if blob, ok := pending[d]; ok {
				refs.Blobs = append(refs.Blobs, blob)
				continue
			}

			h := hashOf(d)
			if !exists(tx, linkItem(repo, h)) {
				continue
			}

			blob, err := blobOf(d, tx.Bucket(tableBlobs).Get([]byte(h)))
			if err != nil {
				return refs, err
			}
			refs.Blobs = append(refs.Blobs, blob)
		}

		return refs, nil
	})
}

// describe looks up the actual size and media type of the content that a descriptor points at. It looks for a manifest
// first, unless mustBeBlob is true. Blobs have no stored media type, so for a blob describe returns the media type of
// d.
func describe(
	tx *bolt.Tx, repo repoID, d oci.Descriptor, mustBeBlob bool,
) (actual oci.Descriptor, found bool, err error) {
	h := hashOf(d.Digest)

	if !mustBeBlob && exists(tx, manifestItem(repo, h)) {
		summary, err := decodeSummary(valueOf(tx, tableManifests, repo.key(string(h))))
		return oci.Descriptor{MediaType: summary.MediaType, Size: summary.Size}, true, err
	}

	if exists(tx, linkItem(repo, h)) {
		blob, err := blobOf(d.Digest, tx.Bucket(tableBlobs).Get([]byte(h)))
		return oci.Descriptor{MediaType: d.MediaType, Size: blob.Size}, true, err
	}

	return oci.Descriptor{}, false, nil
}
