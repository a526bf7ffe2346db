package fsm

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// A mirrored repository gets its content from an upstream registry; see package mirror. Content is fetched on demand,
// so a manifest can be stored before the blobs and manifests that it references. A blob is linked once it has been
// downloaded. Pushing to a mirrored repository, or renaming it, turns it into an ordinary repository that the upstream
// no longer changes. Only attachments can be added without that effect; see Attach.

// cacheLease is how many hours a pull-through cache keeps an untagged manifest: ten years.
const cacheLease = 10 * 365 * 24

// checkMirrored returns ErrNotMirrored if the upstream doesn't exist, or if the repository exists but doesn't mirror
// it.
func (c *change) checkMirrored(upstream string, name oci.Repo) error {
	if !hasUpstream(c.tx, upstream) {
		return ErrNotMirrored
	}

	repo := findRepo(c.tx, name)
	if repo != 0 && c.peekRepo(repo).Upstream != upstream {
		return ErrNotMirrored
	}

	return nil
}

// CopyManifest stores a manifest from an upstream in a mirrored repository. It works like PutManifest, with the same
// result and errors, except that the referenced content may be missing. It is also refused with ErrNotMirrored if the
// repository doesn't mirror the upstream.
type CopyManifest struct {
	Upstream string
	Put      PutManifest
	// Cached keeps the manifest even when it has no tag, unless a policy sets retention rules or an undo period.
	Cached bool
}

func (cmd CopyManifest) apply(c *change) (Result, error) {
	if err := c.checkMirrored(cmd.Upstream, cmd.Put.Repo); err != nil {
		return nil, err
	}

	c.quotas.mirroring = true
	result, err := cmd.Put.store(c, storeOptions{mirrored: true})
	if err != nil {
		return nil, err
	}

	repo := findRepo(c.tx, cmd.Put.Repo)
	c.repo(repo).Upstream = cmd.Upstream

	h := hashOf(cmd.Put.Digest)
	policy := c.policyOf(cmd.Put.Repo)
	policyLimitsLifetime := policy.Undo != 0 || policy.HasRetention()
	belongsToOtherImage := result.Subject != "" || isNeeded(c.tx, repo, h)

	if cmd.Cached && !belongsToOtherImage && !policyLimitsLifetime {
		c.lease(manifestItem(repo, h), cacheLease)
	}

	return result, nil
}

// CopyBlob adds a blob from an upstream to a mirrored repository. It works like LinkBlob, or like a MountBlob from any
// repository if Link.Origin is empty. CopyBlob fails whenever those commands would, and is also refused with
// ErrNotMirrored if the repository doesn't mirror the upstream.
type CopyBlob struct {
	Upstream string
	Link     LinkBlob
}

func (cmd CopyBlob) apply(c *change) (Result, error) {
	if err := c.checkMirrored(cmd.Upstream, cmd.Link.Repo); err != nil {
		return nil, err
	}

	var link Command = cmd.Link
	if cmd.Link.Origin == "" {
		link = MountBlob{Repo: cmd.Link.Repo, Digest: cmd.Link.Digest}
	}

	c.quotas.mirroring = true
	result, err := link.apply(c)
	if err != nil {
		return nil, err
	}

	c.repo(findRepo(c.tx, cmd.Link.Repo)).Upstream = cmd.Upstream
	return result, nil
}

// EvictBlobs removes blobs from a mirrored repository, even if its manifests reference them. The command is refused
// with ErrNotMirrored if the repository doesn't mirror the upstream.
type EvictBlobs struct {
	Upstream string
	Repo     oci.Repo
	Digests  []digest.Digest
}

func (cmd EvictBlobs) apply(c *change) (Result, error) {
	if err := c.checkMirrored(cmd.Upstream, cmd.Repo); err != nil {
		return nil, err
	}

	repo := findRepo(c.tx, cmd.Repo)
	for _, d := range cmd.Digests {
		if h := hashOf(d); c.hasLink(repo, h) {
			c.drop(repo, h)
		}
	}

	return Done{}, nil
}

// WasDeleted reports whether a tag was deleted from a mirrored repository while it pointed at d, and hasn't been set
// again. The state remembers such deletions beyond the undo period, until the repository is empty. WasDeleted fails
// only if the state can't be read.
func (s *State) WasDeleted(name oci.Repo, tag oci.Tag, d digest.Digest) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		deleted := tx.Bucket(tableUnwanted).Get(findRepo(tx, name).key(string(tag)))
		return hash(deleted) == hashOf(d), nil
	})
}

// DeletedImage returns the image that a tag of a mirrored repository had when the tag or the whole repository was
// deleted, or "" if the state doesn't remember one. It fails only if the state can't be read.
func (s *State) DeletedImage(name oci.Repo, tag oci.Tag) (digest.Digest, error) {
	return s.query(func(tx *bolt.Tx) (digest.Digest, error) {
		// A repository that was created later has a higher ID.
		for _, repo := range slices.Backward(slices.Sorted(maps.Keys(reposNamed(tx, name)))) {
			rec, err := repoOf(tx, repo)
			if err != nil {
				return "", err
			}
			if rec.Upstream == "" {
				continue
			}

			if deleted := tx.Bucket(tableUnwanted).Get(repo.key(string(tag))); deleted != nil {
				return hash(deleted).digest(), nil
			}
			if _, h := readTag(tx, repo, tag); h != "" {
				return h.digest(), nil
			}
		}

		return "", nil
	})
}

// HasFromUpstream reports whether any repository that mirrors the upstream has a blob that no client has uploaded
// there. It searches the repositories whose names start with namePrefix, and fails only if the state can't be read.
func (s *State) HasFromUpstream(upstream, namePrefix string, d digest.Digest) (bool, error) {
	h := hashOf(d)
	keyPrefix := []byte(namePrefix)

	return s.query(func(tx *bolt.Tx) (bool, error) {
		cursor := tx.Bucket(tableNames).Cursor()
		for k, v := cursor.Seek(keyPrefix); k != nil && bytes.HasPrefix(k, keyPrefix); k, v = cursor.Next() {
			repo := leadingRepo(v)
			if !exists(tx, linkItem(repo, h)) {
				continue
			}

			rec, err := repoOf(tx, repo)
			if err != nil {
				return false, err
			}
			if rec.Upstream == upstream && !hasPrefix(tx, tableUploaded, repo.key(string(h))) {
				return true, nil
			}
		}

		return false, nil
	})
}

// IsComplete reports whether a repository has everything that a client needs to pull an image: the manifest and all its
// blobs. For an index, one complete image among those that it lists is enough, but an attestation isn't. IsComplete
// returns false if the state can't be read.
func (s *State) IsComplete(name oci.Repo, d digest.Digest) bool {
	whole, _ := s.query(func(tx *bolt.Tx) (bool, error) {
		return isComplete(tx, name, d, new(completeBudget)), nil
	})

	return whole
}

// completeBudget is enough for the largest index and the largest image.
const completeBudget int64 = 2 * oci.MaxManifest

// isComplete implements State.IsComplete. The budget limits the bytes of manifests that it parses, because indexes can
// list the same manifests a huge number of times.
func isComplete(tx *bolt.Tx, name oci.Repo, d digest.Digest, budget *int64) bool {
	if *budget < 0 {
		return false
	}

	repo := findRepo(tx, name)
	manifest, found, err := read[manifestRecord](tx, tableManifests, repo.key(string(hashOf(d))))
	*budget -= manifest.Size
	if !found || err != nil || *budget < 0 {
		return false
	}

	body, err := manifestBody(tx, name, d)
	if err != nil {
		return false
	}

	parsed, err := oci.ParseManifest(manifest.MediaType, body)
	if err != nil {
		return false
	}

	withoutChildren := oci.Parsed{Blobs: parsed.Blobs, Others: parsed.Others}
	if len(missingReferences(tx, repo, withoutChildren, false)) > 0 {
		return false
	}
	if len(parsed.Manifests) == 0 {
		return true
	}

	return slices.ContainsFunc(withoutAttestations(parsed.Manifests, body), func(child oci.Descriptor) bool {
		return isComplete(tx, name, child.Digest, budget)
	})
}

// withoutAttestations returns the entries of an index apart from BuildKit's attestations, unless it has no others. It
// reads the body, because oci.ParseManifest drops the annotations of entries.
func withoutAttestations(entries []oci.Descriptor, body []byte) []oci.Descriptor {
	var index struct {
		Manifests []struct {
			Digest      digest.Digest
			Annotations struct {
				Attests string `json:"vnd.docker.reference.digest"`
			}
		}
	}
	_ = json.Unmarshal(body, &index) // An entry with malformed annotations counts as an image.

	isAttestation := make(map[digest.Digest]bool)
	for _, entry := range index.Manifests {
		isAttestation[entry.Digest] = entry.Annotations.Attests != ""
	}

	images := slices.DeleteFunc(slices.Clone(entries), func(d oci.Descriptor) bool { return isAttestation[d.Digest] })
	if len(images) == 0 {
		return entries
	}
	return images
}

// IncompleteImages lists the images in a repository that are missing content, as defined by IsComplete. It returns up
// to limit tagged images as NAME:TAG, and up to limit untagged ones as NAME@DIGEST. The untagged manifests of an index
// aren't listed separately. IncompleteImages fails only if the state can't be read.
func (s *State) IncompleteImages(name oci.Repo, limit int) (tagged, untagged []string, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)

		for _, h := range keysBelow[hash](tx, tableManifests, repo.key(), math.MaxInt) {
			k := repo.key(string(h))
			manifest, _, err := read[manifestRecord](tx, tableManifests, k)
			if err != nil {
				return err
			}
			if !manifest.Partial || isComplete(tx, name, h.digest(), new(completeBudget)) {
				continue
			}

			for _, tag := range keysBelow[oci.Tag](tx, tableTagged, k, limit-len(tagged)) {
				tagged = append(tagged, string(name)+":"+string(tag))
			}

			standsAlone := !hasTag(tx, repo, h) && !hasParent(tx, repo, h)
			if standsAlone && len(untagged) < limit {
				untagged = append(untagged, string(name)+"@"+h.digest().String())
			}
		}

		return nil
	})

	return tagged, untagged, err
}

// StoredImage describes a top-level manifest (one that no index lists), together with the blobs of that image that are
// present in the repository.
type StoredImage struct {
	Digest digest.Digest
	Tags   []oci.Tag
	Blobs  []model.Blob
	// Stored is the last time that one of the image's manifests was stored.
	Stored time.Time
	// Used is the last time that one of the image's manifests was stored or pulled.
	Used time.Time
	// Local is true for an attachment that a client has pushed, which no upstream could supply again.
	Local bool
}

// StoredImages returns the images in a repository. A blob can appear in several of them. The last element has no
// digest, and holds the blobs that no manifest references. StoredImages fails only if the state can't be read.
func (s *State) StoredImages(name oci.Repo) ([]StoredImage, error) {
	return s.query(func(tx *bolt.Tx) ([]StoredImage, error) {
		repo := findRepo(tx, name)

		var images []StoredImage
		for _, h := range keysBelow[hash](tx, tableManifests, repo.key(), math.MaxInt) {
			if hasParent(tx, repo, h) {
				continue
			}

			img := StoredImage{
				Digest: h.digest(),
				Tags:   keysBelow[oci.Tag](tx, tableTagged, repo.key(string(h)), math.MaxInt),
				Local:  isLocalAttachment(tx, repo, h),
			}
			if err := img.add(tx, repo, h, map[hash]bool{}); err != nil {
				return nil, err
			}
			images = append(images, img)
		}

		// The images are still useful to the caller if the record of an unreferenced blob is damaged.
		var unreferenced StoredImage
		var firstErr error
		for _, h := range keysBelow[hash](tx, tableLinks, repo.key(), math.MaxInt) {
			if hasParent(tx, repo, h) {
				continue
			}

			err := unreferenced.add(tx, repo, h, map[hash]bool{})
			firstErr = cmp.Or(firstErr, err)
		}

		return append(images, unreferenced), firstErr
	})
}

// add adds a blob to the image. If h is a manifest instead, add updates the image's times and adds everything that h
// references.
func (img *StoredImage) add(tx *bolt.Tx, repo repoID, h hash, seen map[hash]bool) error {
	if seen[h] {
		return nil
	}
	seen[h] = true

	if exists(tx, linkItem(repo, h)) {
		blob, err := blobOf(h.digest(), tx.Bucket(tableBlobs).Get([]byte(h)))
		img.Blobs = append(img.Blobs, blob)
		return err
	}

	manifest, _, err := read[manifestRecord](tx, tableManifests, repo.key(string(h)))
	if err != nil {
		return err
	}

	if stored := FromMillis(manifest.Created); stored.After(img.Stored) {
		img.Stored = stored
	}

	lastUse := manifest.Created
	if lastPull := tx.Bucket(tablePulls).Get(repo.key(string(h))); lastPull != nil {
		lastUse = max(lastUse, pullTime(lastPull))
	}
	if used := FromMillis(lastUse); used.After(img.Used) {
		img.Used = used
	}

	for _, referenced := range manifest.Needs {
		if err := img.add(tx, repo, referenced, seen); err != nil {
			return err
		}
	}

	return nil
}

// Upstreams returns the documents of all upstreams, and the version of the access rules to which they belong. Label a
// cached result with that version, because AccessVersion may be ahead of it. Upstreams fails only if the state can't be
// read.
func (s *State) Upstreams() (documents []Document, version uint64, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		version = readNumber(tx, keyAccess)
		documents, err = recordsOf[Document](tx, tableDocuments, prefix(KindUpstream))
		return err
	})

	return documents, version, err
}
