package fsm

import (
	"fmt"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// blobRecord is the stored metadata of a blob. All repositories that contain the blob share one record.
type blobRecord struct {
	Size   int64
	Origin model.NodeID // the node that received the latest upload
	Since  uint64       // log index of the latest upload
	Links  uint64       // number of repositories that contain the blob, even if only in their trash
	First  uint64       // log index of the upload that created this record, or at which its object became suspect
}

// LinkBlob adds a blob to a repository after an upload, and records the command's log index in the blob's Since field.
// The command is refused with ErrSizeMismatch if the registry already has the blob with a different size, and with
// ErrQuota if the blob would exceed a quota.
type LinkBlob struct {
	Repo   oci.Repo
	Digest digest.Digest
	Size   int64
	// Origin is the node that received the upload, and therefore has the first replica.
	Origin model.NodeID
}

func (cmd LinkBlob) apply(c *change) (Result, error) {
	if err := checkNames(cmd.Repo, cmd.Digest); err != nil {
		return nil, err
	}

	h := hashOf(cmd.Digest)
	var blob blobRecord
	known := c.getRecord(tableBlobs, []byte(h), &blob)

	sizeDiffers := known && blob.Size != cmd.Size
	if sizeDiffers || cmd.Size < 0 {
		return nil, ErrSizeMismatch
	}
	if err := c.quotas.checkNewBlob(cmd.Repo, h, cmd.Size); err != nil {
		return nil, err
	}

	if !known {
		blob.First = c.index
		c.put(tableMeta, keyLastBlob, number(c.index))
		c.counts.Blobs++
		c.counts.Bytes += cmd.Size
	}

	blob.Size = cmd.Size
	blob.Origin = cmd.Origin
	blob.Since = c.index
	c.link(cmd.Repo, h, blob)
	c.doubtObject(h)
	c.uploads = append(c.uploads, blob.public(cmd.Digest))

	return Done{}, nil
}

// MountBlob adds an existing blob to a repository, without an upload. The command is refused with ErrBlobUnknown if the
// source repository doesn't have the blob, and with ErrQuota if the blob would exceed a quota.
type MountBlob struct {
	Repo oci.Repo
	// From is the source repository. If it is empty, the blob may come from any repository.
	From   oci.Repo
	Digest digest.Digest
}

func (cmd MountBlob) apply(c *change) (Result, error) {
	if err := checkNames(cmd.Repo, cmd.Digest); err != nil {
		return nil, err
	}

	h := hashOf(cmd.Digest)
	var blob blobRecord
	if !c.getRecord(tableBlobs, []byte(h), &blob) {
		return nil, ErrBlobUnknown
	}
	if cmd.From != "" && !c.hasLink(findRepo(c.tx, cmd.From), h) {
		return nil, ErrBlobUnknown
	}

	if err := c.quotas.checkNewBlob(cmd.Repo, h, blob.Size); err != nil {
		return nil, err
	}

	c.link(cmd.Repo, h, blob)
	return Done{}, nil
}

// hasLink reports whether a repository contains a blob. To look in the trash, pass the ID of the trash.
func (c *change) hasLink(repo repoID, h hash) bool {
	return c.has(tableLinks, repo.key(string(h)))
}

// link adds a blob to a repository, creating the repository if necessary. It also stores the blob's record and renews
// its lease.
func (c *change) link(name oci.Repo, h hash, blob blobRecord) {
	repo := c.addRepo(name)
	rec := c.repo(repo)

	// A push turns a mirrored repository into an ordinary one.
	rec.Upstream = ""

	switch {
	case c.hasLink(repo, h):
		// The repository already has the blob, so its counts don't change.
	case rec.Trash > 0 && c.hasLink(repo.trash(), h):
		c.moveLink(repo.trash(), repo, h)
	default:
		if blob.Links == 1 {
			c.touched.shared = append(c.touched.shared, h.fingerprint())
		}

		blob.Links++
		rec.Links++
		rec.Bytes += blob.Size
	}

	c.putRecord(tableBlobs, []byte(h), &blob)
	c.links = append(c.links, linkedBlob{repo: name, blob: blob.public(h.digest())})

	// The lease is stored as the link's value, so this call also creates the link if it is new.
	c.lease(linkItem(repo, h), uploadLease)
}

// moveLink moves a blob from a repository to its trash, or back. The blob loses its lease.
func (c *change) moveLink(from, to repoID, h hash) {
	c.endLease(linkItem(from, h))
	c.del(tableLinks, from.key(string(h)))
	c.put(tableLinks, to.key(string(h)), nil)

	rec := c.repo(to)
	if to.isTrash() {
		rec.Trash++
		rec.Links--
	} else {
		rec.Trash--
		rec.Links++
	}
}

// unlink removes a blob from a repository or from its trash. If no other repository contains the blob, unlink also
// removes the blob's record, which allows the nodes to delete the file.
func (c *change) unlink(repo repoID, h hash) {
	var blob blobRecord
	c.getRecord(tableBlobs, []byte(h), &blob)

	c.endLease(linkItem(repo, h))
	c.del(tableLinks, repo.key(string(h)))
	if k := repo.live().key(string(h)); c.has(tableUploaded, k) {
		c.del(tableUploaded, k)
	}

	rec := c.repo(repo)
	rec.Bytes -= blob.Size
	if repo.isTrash() {
		rec.Trash--
	} else {
		rec.Links--
	}

	blob.Links--
	if blob.Links > 0 {
		c.putRecord(tableBlobs, []byte(h), &blob)
		return
	}

	c.retireObjectOf(h)
	c.del(tableBlobs, []byte(h))
	c.removedBlobs = append(c.removedBlobs, h)
	c.counts.Blobs--
	c.counts.Bytes -= blob.Size
}

// DeleteBlob removes a blob from a repository. The command is refused with ErrBlobUnknown if the repository doesn't
// have the blob, and with a *ReferencedError if a manifest in the repository references the blob.
type DeleteBlob struct {
	Repo   oci.Repo
	Digest digest.Digest
	// Since is the log index of the blob's latest upload, as the caller last saw it. If the blob has been uploaded
	// again since then, the command is refused with ErrConditionFailed. A value of 0 disables the check.
	Since uint64
}

func (cmd DeleteBlob) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Repo)
	h := hashOf(cmd.Digest)

	if !c.hasLink(repo, h) {
		return nil, ErrBlobUnknown
	}
	if parents := referencingManifests(c.tx, repo, h); len(parents) > 0 {
		return nil, &ReferencedError{Manifests: digests(parents)}
	}

	var blob blobRecord
	c.getRecord(tableBlobs, []byte(h), &blob)
	if cmd.Since != 0 && cmd.Since != blob.Since {
		return nil, ErrConditionFailed
	}

	switch {
	case hasParent(c.tx, repo.trash(), h):
		// A deleted manifest references the blob, and will need it if the manifest is restored.
		c.moveLink(repo, repo.trash(), h)
	case cmd.Since == 0 && c.quotas.appliesTo(cmd.Repo):
		// The file takes up disk space until the next sweep, so it must count against the quota until then.
		c.keepUntilSweep(repo, h)
	default:
		c.drop(repo, h)
	}

	return Done{}, nil
}

// drop removes a blob from a repository. While a backup is running, drop keeps the blob in the trash instead, because
// the backup may still have to copy it.
func (c *change) drop(repo repoID, h hash) {
	if isHeld(c.tx, c.hour, c.now) {
		c.keepUntilSweep(repo, h)
	} else {
		c.unlink(repo, h)
	}
}

// keepUntilSweep puts a blob in the trash with a lease that has already expired, so that the next sweep removes it.
func (c *change) keepUntilSweep(repo repoID, h hash) {
	if !repo.isTrash() {
		c.moveLink(repo, repo.trash(), h)
	}

	c.lease(linkItem(repo.trash(), h), 0)
}

// checkNames validates the repository name and the digest in a command. The proposing node has already validated them,
// but that node may be running a different version of Pier.
func checkNames(name oci.Repo, d digest.Digest) error {
	if _, err := oci.ParseRepo(string(name)); err != nil {
		return err
	}

	_, err := oci.ParseDigest(string(d))
	return err
}

// Blob returns the metadata of a blob in a repository. It returns ErrBlobUnknown if the repository doesn't have the
// blob.
func (s *State) Blob(name oci.Repo, d digest.Digest) (model.Blob, error) {
	return s.blob(d, func(tx *bolt.Tx) bool {
		return exists(tx, linkItem(findRepo(tx, name), hashOf(d)))
	})
}

// BlobByDigest returns the metadata of a blob, whichever repository it is in. It returns ErrBlobUnknown if no
// repository has the blob, not even in its trash.
func (s *State) BlobByDigest(d digest.Digest) (model.Blob, error) {
	return s.blob(d, func(*bolt.Tx) bool { return true })
}

func (s *State) blob(d digest.Digest, isLinked func(*bolt.Tx) bool) (model.Blob, error) {
	return s.query(func(tx *bolt.Tx) (model.Blob, error) {
		record := tx.Bucket(tableBlobs).Get([]byte(hashOf(d)))
		if record == nil || !isLinked(tx) {
			return model.Blob{}, fmt.Errorf("%w: %s", ErrBlobUnknown, d)
		}

		return blobOf(d, record)
	})
}

// blobOf decodes the stored blobRecord of the blob with digest d.
func blobOf(d digest.Digest, record []byte) (model.Blob, error) {
	var blob blobRecord
	err := decode(record, &blob)
	return blob.public(d), err
}

func (rec blobRecord) public(d digest.Digest) model.Blob {
	return model.Blob{Digest: d, Size: rec.Size, Origin: rec.Origin, Since: rec.Since}
}

// Blobs lists up to limit blobs from the whole registry, sorted by digest, and reports whether there are more. To get
// the next page, pass the last returned digest as after. Blobs fails only if the state can't be read.
func (s *State) Blobs(after digest.Digest, limit int) (blobs []model.Blob, more bool, err error) {
	afterKey := ""
	if after != "" {
		afterKey = string(hashOf(after))
	}

	err = s.applier.view(func(tx *bolt.Tx) error {
		var hashes []hash
		hashes, more = page[hash](tx, tableBlobs, nil, afterKey, limit)

		for _, h := range hashes {
			blob, err := blobOf(h.digest(), tx.Bucket(tableBlobs).Get([]byte(h)))
			if err != nil {
				return err
			}
			blobs = append(blobs, blob)
		}

		return nil
	})

	return blobs, more, err
}
