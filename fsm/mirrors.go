package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// A copy is a repository that an upstream has filled, see package mirror. Its manifests may lack what they reference,
// since that is fetched on demand. Its blobs are linked after their download, as those of uploads are. The first push
// or a new name makes it an ordinary repository, which no upstream changes.

// cacheLease is the number of hours for which a cached manifest stays without a tag: ten years.
const cacheLease = 10 * 365 * 24

var mirrorCommands = numbered{41: CopyManifest{}, 42: CopyBlob{}, 43: EvictBlobs{}}

// checkMirrored returns ErrNotCopy if the upstream doesn't exist, or if the repository has other content.
func (c *change) checkMirrored(upstream string, name Repo) error {
	r := findRepo(c.tx, name)
	if !c.has(bucketDocuments, key(KindUpstream, upstream)) || r != 0 && c.peekRepo(r).Upstream != upstream {
		return ErrNotCopy
	}
	return nil
}

// CopyManifest is a PutManifest for a copy. It requires nothing that the manifest references. With Cached, the manifest
// stays without a tag unless the repository has a policy for retention or undo. It is refused as PutManifest is, and
// with ErrNotCopy.
type CopyManifest struct {
	Upstream string
	Put      PutManifest
	Cached   bool
}

func (m CopyManifest) apply(c *change) (Answer, error) {
	if err := c.checkMirrored(m.Upstream, m.Put.Repo); err != nil {
		return nil, err
	}
	answer, err := m.Put.store(c, true)
	if err != nil {
		return nil, err
	}
	i, rules := item{findRepo(c.tx, m.Put.Repo), kindManifest, string(hashOf(m.Put.Digest))}, c.policyOf(m.Put.Repo)
	c.repo(i.repo).Upstream = m.Upstream
	isPart := answer.Subject != "" || isNeeded(c.tx, i.repo, hash(i.name))
	if m.Cached && !isPart && rules.Undo == 0 && !rules.HasRetention() {
		c.lease(i, cacheLease)
	}
	return answer, nil
}

// CopyBlob is a LinkBlob for a copy. It is refused as LinkBlob is, and with ErrNotCopy. If Link has no Origin, it links
// a blob that another repository has, or is refused with ErrBlobUnknown.
type CopyBlob struct {
	Upstream string
	Link     LinkBlob
}

func (b CopyBlob) apply(c *change) (Answer, error) {
	if err := c.checkMirrored(b.Upstream, b.Link.Repo); err != nil {
		return nil, err
	}
	var link Command = b.Link
	if b.Link.Origin == "" {
		link = MountBlob{Repo: b.Link.Repo, Digest: b.Link.Digest}
	}
	answer, err := link.apply(c)
	if err == nil {
		c.repo(findRepo(c.tx, b.Link.Repo)).Upstream = b.Upstream
	}
	return answer, err
}

// EvictBlobs unlinks blobs from a copy, although its manifests reference them. It is refused with ErrNotCopy.
type EvictBlobs struct {
	Upstream string
	Repo     Repo
	Digests  []digest.Digest
}

func (e EvictBlobs) apply(c *change) (Answer, error) {
	if err := c.checkMirrored(e.Upstream, e.Repo); err != nil {
		return nil, err
	}
	r := findRepo(c.tx, e.Repo)
	for _, d := range e.Digests {
		if h := hashOf(d); c.has(bucketLinks, r.key(string(h))) {
			c.drop(r, h)
		}
	}
	return Done{}, nil
}

// WasDeleted reports whether a tag of a copy pointed at a digest when it was deleted here, and hasn't been set since.
// The state knows that also after the time to undo the deletion, until the repository is empty.
func (s *State) WasDeleted(name Repo, t Tag, d digest.Digest) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		return hash(tx.Bucket(bucketUnwanted).Get(findRepo(tx, name).key(string(t)))) == hashOf(d), nil
	})
}

// IsWhole reports whether a client can pull an image: the repository has its manifest with all layers, or an index with
// at least one such manifest.
func (s *State) IsWhole(name Repo, d digest.Digest) bool {
	whole, _ := query(s, func(tx *bolt.Tx) (bool, error) {
		left := maxReferences // of manifests to read, since nested indexes can list each other many times
		return isWhole(tx, name, d, &left), nil
	})
	return whole
}

func isWhole(tx *bolt.Tx, name Repo, d digest.Digest, left *int) bool {
	r := findRepo(tx, name)
	rec, found, err := read[manifestRecord](tx, bucketManifests, r.key(string(hashOf(d))))
	if *left--; !found || err != nil || *left < 0 {
		return false
	}
	body, _ := manifestBody(tx, name, d) // a damaged one can't be parsed
	p, err := ParseManifest(rec.MediaType, body)
	if err != nil || len(missingReferences(tx, r, Parsed{Blobs: p.Blobs, Others: p.Others}, false)) > 0 {
		return false
	}
	return len(p.Manifests) == 0 ||
		slices.ContainsFunc(p.Manifests, func(part Descriptor) bool { return isWhole(tx, name, part.Digest, left) })
}

// IncompleteImages returns the images of a repository that aren't whole (see IsWhole): at most n with a tag, as
// NAME:TAG, and at most n without one, as NAME@DIGEST. The untagged manifests of an index aren't listed separately.
func (s *State) IncompleteImages(name Repo, n int) (tagged, untagged []string, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		r := findRepo(tx, name)
		for _, h := range keysBelow[hash](tx, bucketManifests, r.key(), math.MaxInt) {
			k := r.key(string(h))
			record, _, err := read[manifestRecord](tx, bucketManifests, k)
			if err != nil {
				return err
			}
			if !record.Partial || isWhole(tx, name, h.digest(), new(maxReferences)) {
				continue
			}

			for _, tag := range keysBelow[Tag](tx, bucketTagged, k, n-len(tagged)) {
				tagged = append(tagged, string(name)+":"+string(tag))
			}

			standsAlone := !hasPrefix(tx, bucketTagged, k) && !hasPrefix(tx, bucketNeeds, k)
			if standsAlone && len(untagged) < n {
				untagged = append(untagged, string(name)+"@"+h.digest().String())
			}
		}
		return nil
	})
	return tagged, untagged, err
}

// NewestParent returns the manifest that was stored last among those that reference a digest, or "" if there is none.
func (s *State) NewestParent(name Repo, d digest.Digest) (digest.Digest, error) {
	return query(s, func(tx *bolt.Tx) (digest.Digest, error) {
		p := findRepo(tx, name).key(string(hashOf(d)))
		cur := tx.Bucket(bucketNeeds).Cursor()
		cur.Seek(append(bytes.Clone(p), 0xff)) // no time begins with this byte
		if k, _ := cur.Prev(); bytes.HasPrefix(k, p) {
			return hash(k[len(p)+createdBytes:]).digest(), nil
		}
		return "", nil
	})
}

// StoredImage is a manifest that no index lists, with what the repository has of it.
type StoredImage struct {
	Digest digest.Digest // empty for the blobs that no manifest references
	Tags   []Tag
	Blobs  []model.Blob
	// Stored is the last time that one of its manifests was stored, and Used the last time that one was stored or pulled.
	Stored, Used time.Time
}

// StoredImages returns the images of a repository. Images can share blobs.
func (s *State) StoredImages(name Repo) ([]StoredImage, error) {
	return query(s, func(tx *bolt.Tx) (out []StoredImage, err error) {
		r, rest := findRepo(tx, name), StoredImage{}
		for _, h := range keysBelow[hash](tx, bucketManifests, r.key(), math.MaxInt) {
			if hasPrefix(tx, bucketNeeds, r.key(string(h))) {
				continue
			}
			img := StoredImage{Digest: h.digest(), Tags: keysBelow[Tag](tx, bucketTagged, r.key(string(h)), math.MaxInt)}
			if err := img.add(tx, r, h, map[hash]bool{}); err != nil {
				return nil, err
			}
			out = append(out, img)
		}
		for _, h := range keysBelow[hash](tx, bucketLinks, r.key(), math.MaxInt) {
			if !hasPrefix(tx, bucketNeeds, r.key(string(h))) {
				err = cmp.Or(err, rest.add(tx, r, h, map[hash]bool{}))
			}
		}
		return append(out, rest), err
	})
}

// add adds a blob, or a manifest with all that it references.
func (img *StoredImage) add(tx *bolt.Tx, r repoID, h hash, seen map[hash]bool) error {
	if seen[h] {
		return nil
	}
	seen[h] = true
	if exists(tx, item{r, kindLink, string(h)}) {
		b, err := blobOf(h.digest(), tx.Bucket(bucketBlobs).Get([]byte(h)))
		img.Blobs = append(img.Blobs, b)
		return err
	}
	rec, _, err := read[manifestRecord](tx, bucketManifests, r.key(string(h)))
	used := rec.Created
	if at := FromMillis(used); at.After(img.Stored) {
		img.Stored = at
	}
	if pulled := tx.Bucket(bucketPulls).Get(r.key(string(h))); pulled != nil {
		used = max(used, binary.BigEndian.Uint64(pulled))
	}
	if at := FromMillis(used); at.After(img.Used) {
		img.Used = at
	}
	for _, need := range rec.Needs {
		err = cmp.Or(err, img.add(tx, r, need, seen))
	}
	return err
}
