package fsm

import (
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// required returns a manifest with only the references that the repository must have. If the policy allows sparse
// indexes, an index requires no manifests.
func required(p Parsed, rules Policy) Parsed {
	if rules.SparseIndexes {
		p.Manifests = nil
	}
	return p
}

// missingReferences lists the digests that a manifest requires and the repository lacks, each once, in the manifest's
// order. With restore, blobs in the trash don't count as missing, since they are restored with the manifest.
func missingReferences(tx *bolt.Tx, r repoID, p Parsed, restore bool) []digest.Digest {
	var out []digest.Digest
	seen := make(map[digest.Digest]bool)
	has := func(bucket []byte, h hash) bool { return tx.Bucket(bucket).Get(r.key(string(h))) != nil }
	add := func(ds []Descriptor, blob, manifest bool) {
		for _, d := range ds {
			if seen[d.Digest] {
				continue
			}
			seen[d.Digest] = true
			h := hashOf(d.Digest)
			if blob && has(bucketLinks, h) || manifest && has(bucketManifests, h) ||
				blob && restore && tx.Bucket(bucketLinks).Get(r.trash().key(string(h))) != nil {
				continue
			}
			out = append(out, d.Digest)
		}
	}
	add(p.Blobs, true, false)
	add(p.Manifests, false, true)
	add(p.Others, true, true)
	return out
}

// SizeError says that a manifest gives a blob or another manifest the wrong size. Sizes are in bytes.
type SizeError struct {
	Digest          digest.Digest
	Claimed, Actual int64
}

func (e *SizeError) Error() string {
	return fmt.Sprintf("the manifest gives %s a size of %d bytes, but it has %d", e.Digest, e.Claimed, e.Actual)
}

// References is what a repository has of the things that a manifest names.
type References struct {
	Blobs []model.Blob
	// Partial says that the repository lacks something that is optional.
	Partial bool
}

// References compares each descriptor of a manifest with what it names in a repository. It returns a *MissingError if
// the repository lacks something that the manifest requires, a *SizeError for a wrong size, and a *ManifestError for
// the wrong media type of a manifest.
func (s *State) References(name Repo, p Parsed) (References, error) {
	return query(s, func(tx *bolt.Tx) (out References, err error) {
		r := findRepo(tx, name)
		if missing := missingReferences(tx, r, required(p, policyOf(tx, name)), false); len(missing) > 0 {
			return out, &MissingError{Digests: missing}
		}
		for i, d := range slices.Concat(p.Blobs, p.Others, p.Optional, p.Manifests) {
			actual, found, err := describe(tx, r, d, i < len(p.Blobs))
			switch {
			case err != nil:
				return out, err
			case !found:
				out.Partial = true
			case d.Size >= 0 && d.Size != actual.Size:
				return out, &SizeError{Digest: d.Digest, Claimed: d.Size, Actual: actual.Size}
			case d.Size >= 0 && d.MediaType != actual.MediaType:
				return out, invalid("it gives %s the media type %.80q, but that is %s", d.Digest, d.MediaType, actual.MediaType)
			}
		}
		for _, d := range slices.Compact(slices.Sorted(slices.Values(p.Needs))) {
			if h := hashOf(d); exists(tx, item{r, kindLink, string(h)}) {
				b, err := blobOf(d, tx.Bucket(bucketBlobs).Get([]byte(h)))
				if err != nil {
					return out, err
				}
				out.Blobs = append(out.Blobs, b)
			}
		}
		return out, nil
	})
}

// describe returns the real size and media type of what a descriptor names: a manifest, or else a blob. A blob has no
// media type of its own, so it gets the descriptor's.
func describe(tx *bolt.Tx, r repoID, d Descriptor, onlyBlob bool) (actual Descriptor, found bool, err error) {
	h := hashOf(d.Digest)
	if !onlyBlob && exists(tx, item{r, kindManifest, string(h)}) {
		rec, err := decodeSummary(valueOf(tx, bucketManifests, r.key(string(h))))
		return Descriptor{MediaType: rec.MediaType, Size: rec.Size}, true, err
	}
	if !exists(tx, item{r, kindLink, string(h)}) {
		return actual, false, nil
	}
	b, err := blobOf(d.Digest, tx.Bucket(bucketBlobs).Get([]byte(h)))
	return Descriptor{MediaType: d.MediaType, Size: b.Size}, true, err
}
