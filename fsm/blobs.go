package fsm

import (
	"fmt"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

type blobRecord struct {
	Size   int64
	Origin model.NodeID
	Since  uint64
	Links  uint64
	First  uint64 // log index of the upload that created this record
}

var blobCommands = numbered{8: LinkBlob{}, 9: MountBlob{}, 10: DeleteBlob{}}

// LinkBlob links a blob to a repository after an upload. The origin is the node that has the first copy. Every upload
// changes the blob's Since. It is refused with ErrSizeMismatch if the blob is known with another size, and with
// ErrQuota if it would exceed a quota.
type LinkBlob struct {
	Repo   Repo
	Digest digest.Digest
	Size   int64
	Origin model.NodeID
}

func (l LinkBlob) apply(c *change) (Answer, error) {
	if err := checkNames(l.Repo, "", l.Digest); err != nil {
		return nil, err
	}
	h := hashOf(l.Digest)
	var rec blobRecord
	known := c.getRecord(bucketBlobs, []byte(h), &rec)
	if known && rec.Size != l.Size || l.Size < 0 {
		return nil, ErrSizeMismatch
	}
	if err := c.quotas.checkNewBlob(l.Repo, h, l.Size); err != nil {
		return nil, err
	}
	if !known {
		rec.First = c.index
		c.put(bucketMeta, keyLastBlob, number(c.index))
		c.counts.Blobs++
		c.counts.Bytes += l.Size
	}
	rec.Size, rec.Origin, rec.Since = l.Size, l.Origin, c.index
	c.link(l.Repo, h, rec)
	c.uploads = append(c.uploads, rec.public(l.Digest))
	return Done{}, nil
}

// MountBlob links a blob of the repository From, or of any repository if From is empty. It is refused with
// ErrBlobUnknown if there is no such blob, and with ErrQuota if it would exceed a quota.
type MountBlob struct {
	Repo   Repo
	From   Repo
	Digest digest.Digest
}

func (m MountBlob) apply(c *change) (Answer, error) {
	if err := checkNames(m.Repo, "", m.Digest); err != nil {
		return nil, err
	}
	h := hashOf(m.Digest)
	var rec blobRecord
	if !c.getRecord(bucketBlobs, []byte(h), &rec) {
		return nil, ErrBlobUnknown
	}
	if m.From != "" && !c.has(bucketLinks, findRepo(c.tx, m.From).key(string(h))) {
		return nil, ErrBlobUnknown
	}
	if err := c.quotas.checkNewBlob(m.Repo, h, rec.Size); err != nil {
		return nil, err
	}
	c.link(m.Repo, h, rec)
	return Done{}, nil
}

// link links a blob to a repository, with a new lease, and stores the blob's record.
func (c *change) link(name Repo, h hash, rec blobRecord) {
	r := c.addRepo(name)
	c.repo(r).Upstream = ""
	switch {
	case c.has(bucketLinks, r.key(string(h))):
	case c.repo(r).Trash > 0 && c.has(bucketLinks, r.trash().key(string(h))):
		c.moveLink(r.trash(), r, h)
	default:
		rec.Links++
		repo := c.repo(r)
		repo.Links++
		repo.Bytes += rec.Size
	}
	c.putRecord(bucketBlobs, []byte(h), &rec)
	c.lease(item{r, kindLink, string(h)}, uploadLease)
}

// moveLink moves a blob between a repository and its trash.
func (c *change) moveLink(from, to repoID, h hash) {
	c.endLease(item{from, kindLink, string(h)})
	c.del(bucketLinks, from.key(string(h)))
	c.put(bucketLinks, to.key(string(h)), nil)
	if repo := c.repo(to); to == to.trash() {
		repo.Trash++
		repo.Links--
	} else {
		repo.Trash--
		repo.Links++
	}
}

// unlink removes a blob from a repository or from its trash. With the last link it removes the blob's record too, and
// the nodes then remove the file.
func (c *change) unlink(r repoID, h hash) {
	var rec blobRecord
	c.getRecord(bucketBlobs, []byte(h), &rec)
	c.endLease(item{r, kindLink, string(h)})
	c.del(bucketLinks, r.key(string(h)))
	repo := c.repo(r)
	repo.Bytes -= rec.Size
	if r == r.trash() {
		repo.Trash--
	} else {
		repo.Links--
	}
	if rec.Links--; rec.Links > 0 {
		c.putRecord(bucketBlobs, []byte(h), &rec)
		return
	}
	c.del(bucketBlobs, []byte(h))
	c.counts.Blobs--
	c.counts.Bytes -= rec.Size
}

// DeleteBlob unlinks a blob from a repository. It is refused with ErrBlobUnknown if the repository lacks the blob, and
// with a *ReferencedError while a manifest there names it. If Since is neither 0 nor the blob's Since, it is refused
// with ErrConditionFailed. So a blob that was uploaded again in the meantime stays.
type DeleteBlob struct {
	Repo   Repo
	Digest digest.Digest
	Since  uint64
}

// apply removes a blob from a repository. It moves the blob to the trash if a deleted manifest references it. Under a
// quota it also keeps the blob in the trash until the next sweep, since the file uses space until then.
func (d DeleteBlob) apply(c *change) (Answer, error) {
	r, h := findRepo(c.tx, d.Repo), hashOf(d.Digest)
	if !c.has(bucketLinks, r.key(string(h))) {
		return nil, ErrBlobUnknown
	}
	if parents := referencingManifests(c.tx, r, h); len(parents) > 0 {
		return nil, &ReferencedError{Manifests: digests(parents)}
	}
	var rec blobRecord
	c.getRecord(bucketBlobs, []byte(h), &rec)
	if d.Since != 0 && d.Since != rec.Since {
		return nil, ErrConditionFailed
	}
	if hasPrefix(c.tx, bucketNeeds, r.trash().key(string(h))) {
		c.moveLink(r, r.trash(), h)
	} else if d.Since == 0 && c.quotas.appliesTo(d.Repo) {
		c.keepUntilSweep(r, h)
	} else {
		c.drop(r, h)
	}
	return Done{}, nil
}

// drop unlinks a blob. While a backup runs, it keeps the blob in the trash instead, since the backup may still copy it.
func (c *change) drop(r repoID, h hash) {
	if isHeld(c.tx, c.hour, c.now) {
		c.keepUntilSweep(r, h)
	} else {
		c.unlink(r, h)
	}
}

// keepUntilSweep keeps a blob in the trash until the next sweep.
func (c *change) keepUntilSweep(r repoID, h hash) {
	if r == r.live() {
		c.moveLink(r, r.trash(), h)
	}
	c.lease(item{r.trash(), kindLink, string(h)}, 0)
}

// checkNames checks the names in a command. The proposing node has done so too, but it may run another version of Pier.
func checkNames(r Repo, t Tag, d digest.Digest) error {
	if _, err := ParseRepo(string(r)); err != nil {
		return err
	}
	if t != "" {
		if _, err := ParseTag(string(t)); err != nil {
			return err
		}
	}
	_, err := ParseDigest(string(d))
	return err
}

// Blob returns a blob that is linked in the repository, or ErrBlobUnknown.
func (s *State) Blob(r Repo, d digest.Digest) (model.Blob, error) {
	return s.blob(d, func(tx *bolt.Tx) bool {
		return tx.Bucket(bucketLinks).Get(findRepo(tx, r).key(string(hashOf(d)))) != nil
	})
}

// BlobByDigest returns a blob that is linked in any repository, or ErrBlobUnknown.
func (s *State) BlobByDigest(d digest.Digest) (model.Blob, error) {
	return s.blob(d, func(*bolt.Tx) bool { return true })
}

func (s *State) blob(d digest.Digest, linked func(*bolt.Tx) bool) (model.Blob, error) {
	return query(s, func(tx *bolt.Tx) (model.Blob, error) {
		v := tx.Bucket(bucketBlobs).Get([]byte(hashOf(d)))
		if v == nil || !linked(tx) {
			return model.Blob{}, fmt.Errorf("%w: %s", ErrBlobUnknown, d)
		}
		return blobOf(d, v)
	})
}

func blobOf(d digest.Digest, v []byte) (model.Blob, error) {
	var rec blobRecord
	err := decode(v, &rec)
	return rec.public(d), err
}

func (rec blobRecord) public(d digest.Digest) model.Blob {
	return model.Blob{Digest: d, Size: rec.Size, Origin: rec.Origin, Since: rec.Since}
}

// Blobs lists at most n blobs of all repositories, in the order of their digests, and reports whether there are more.
// If after isn't empty, the list begins after that digest.
func (s *State) Blobs(after digest.Digest, n int) (out []model.Blob, more bool, err error) {
	from := ""
	if after != "" {
		from = string(hashOf(after))
	}
	err = s.view(func(tx *bolt.Tx) error {
		var found []hash
		found, more = page[hash](tx, bucketBlobs, nil, from, n)
		for _, h := range found {
			b, err := blobOf(h.digest(), tx.Bucket(bucketBlobs).Get([]byte(h)))
			if err != nil {
				return err
			}
			out = append(out, b)
		}
		return nil
	})
	return out, more, err
}
