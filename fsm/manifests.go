package fsm

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/wait"
)

// maxMissing bounds the digests in a MissingError, since the state stores it.
const maxMissing = 100

// maxTagsDeleted bounds the tags that are deleted with their manifest, since other changes wait meanwhile.
const maxTagsDeleted = 10_000

// Manifest is a stored manifest. Its body has exactly the pushed bytes.
type Manifest struct {
	ManifestInfo
	Body []byte
}

// ManifestInfo is a manifest without its body.
type ManifestInfo struct {
	Digest    digest.Digest
	MediaType string
	Size      int64
	ImageSize int64 // of the manifest and everything that it lists
	Created   time.Time
	By        string    // the user that first pushed it; empty for anonymous callers
	Pulled    time.Time // exact to ten minutes; zero if never
}

// maxImageSize is the size that is recorded for larger images. Nested indexes could overflow the number otherwise.
const maxImageSize = 1 << 60

type manifestRecord struct { // decodeSummary relies on the order of the first fields
	MediaType       string
	Size, ImageSize int64
	Created         uint64
	Subject         hash
	Needs           []hash // see Parsed
	Partial         bool   // the repository may lack what it references: it is a copy, or a sparse index
	By              string
}

var manifestCommands = numbered{1: PutManifest{}, 2: DeleteManifest{}}

// PutManifest stores a manifest of at most 4 MiB and points tags at it. The repository must have all blobs and
// manifests that it requires. The field If is a condition for the first tag. Counted is the last log index that the
// pushing node had applied before it counted the copies of the blobs. The push is refused if one of the blobs was
// deleted and uploaded again after that index, unless Counted is 0. Answer: PutManifestAnswer.
//
// Pushed is the original time of the tags in ms since 1970, or 0 for now. It only places them in TagsByTime: leases and
// the time since the last use begin now. It is never later than now, and never makes an existing tag older. Otherwise a
// caller that may only push could have a policy delete the tag.
//
// It is refused with:
//   - ErrManifestInvalid or ErrManifestTooBig if ParseManifest refuses Body
//   - ErrDigestInvalid if Body doesn't match Digest
//   - a *MissingError if the repository lacks a required blob or manifest
//   - ErrBlobReplaced if a blob is newer than Counted
//   - ErrConditionFailed if the first tag doesn't meet the condition If
//   - ErrTagImmutable or ErrQuota if a policy forbids the push
//   - ErrMediaType if the repository has the manifest with another media type
type PutManifest struct {
	Repo      Repo
	Digest    digest.Digest
	MediaType string
	Body      []byte
	Tags      []Tag
	If        Condition
	Counted   uint64
	Pushed    uint64
}

// Condition allows a change of a tag only if the tag is absent, or only if it points at Digest. The zero value allows
// every change.
type Condition struct {
	Absent bool
	Digest digest.Digest
}

// PutManifestAnswer has the manifest's digest, and its subject's digest if it has one.
type PutManifestAnswer struct {
	Digest, Subject digest.Digest
}

func (p PutManifest) apply(c *change) (Answer, error) { return p.store(c, false) }

// store stores the manifest. A copy requires nothing that it references.
func (p PutManifest) store(c *change, isCopy bool) (none PutManifestAnswer, err error) {
	if err := checkNames(p.Repo, "", p.Digest); err != nil {
		return none, err
	}
	for _, t := range p.Tags {
		if _, err := ParseTag(string(t)); err != nil {
			return none, err
		}
	}
	if p.Digest.Algorithm().FromBytes(p.Body) != p.Digest {
		return none, ErrDigestInvalid
	}
	parsed, err := ParseManifest(p.MediaType, p.Body)
	if err != nil {
		return none, err
	}
	r, h := findRepo(c.tx, p.Repo), hashOf(p.Digest)
	rules := c.policyOf(p.Repo)
	if missing := missingReferences(c.tx, r, required(parsed, rules), false); len(missing) > 0 && !isCopy {
		return none, &MissingError{Digests: missing[:min(len(missing), maxMissing)]}
	}
	if p.Counted > 0 && c.anyBlobNewer(r, parsed.Needs, p.Counted) {
		return none, ErrBlobReplaced
	}
	if err := c.checkCondition(r, p); err != nil {
		return none, err
	}
	if err := c.checkTagsMovable(r, h, p.Tags); err != nil {
		return none, err
	}
	if err := c.quotas.checkNewTags(p.Repo, r, p.Tags); err != nil {
		return none, err
	}
	var old manifestRecord
	if !c.getRecord(bucketManifests, r.key(string(h)), &old) {
		err = checkQuotas(c.tx, p.Repo, parsed.Size+entrySize)
	} else if old.MediaType != parsed.MediaType { // a push must not change how clients read an existing image
		err = ErrMediaType
	}
	if err != nil {
		return none, err
	}
	r = c.addRepo(p.Repo)
	c.repo(r).Upstream = ""
	c.putManifest(r, h, parsed, p.Body, isCopy || rules.SparseIndexes && len(parsed.Manifests) > 0)
	if p.Pushed == 0 || len(p.Tags) == 0 {
		c.tagOrLease(r, h, p.Tags, c.now)
	} else {
		c.setOldTags(r, h, p.Tags, p.Pushed)
	}
	c.notePush(r)
	return PutManifestAnswer{Digest: p.Digest, Subject: parsed.Subject}, nil
}

// anyBlobNewer reports whether the repository has one of the blobs in needs that was created after the log index:
// uploaded for the first time, or uploaded again after it was deleted from all repositories.
func (c *change) anyBlobNewer(r repoID, needs []digest.Digest, index uint64) bool {
	return readNumber(c.tx, keyLastBlob) > index && slices.ContainsFunc(needs, func(d digest.Digest) bool {
		var rec blobRecord
		h := hashOf(d)
		return c.has(bucketLinks, r.key(string(h))) && c.getRecord(bucketBlobs, []byte(h), &rec) && rec.First > index
	})
}

func (c *change) checkCondition(r repoID, p PutManifest) error {
	if p.If == (Condition{}) || len(p.Tags) == 0 {
		return nil
	}
	_, current := c.tag(r, p.Tags[0])
	if p.If.Absent && current != "" || p.If.Digest != "" && current != hashOf(p.If.Digest) {
		return ErrConditionFailed
	}
	return nil
}

// tagOrLease points tags at a manifest. Without tags it gives the manifest a lease, since it may be unreferenced.
func (c *change) tagOrLease(r repoID, h hash, tags []Tag, pushed uint64) {
	for _, t := range tags {
		c.moveTag(r, t, h, pushed)
	}
	if len(tags) == 0 {
		c.lease(item{r, kindManifest, string(h)}, c.policyOf(c.repo(r).Name).untagged())
	}
}

// setOldTags points tags at a manifest with their original time. A tag that points there already stays as it is.
func (c *change) setOldTags(r repoID, h hash, tags []Tag, pushed uint64) {
	for _, t := range tags {
		if at, old := c.tag(r, t); old != h {
			c.moveTag(r, t, h, min(max(pushed, at.time()), c.now))
		}
	}
}

// putManifest stores a manifest in a repository, unless it is there.
func (c *change) putManifest(r repoID, h hash, p Parsed, body []byte, partial bool) {
	if c.has(bucketManifests, r.key(string(h))) {
		return
	}
	rec := manifestRecord{
		MediaType: p.MediaType, Size: p.Size, ImageSize: p.Size, Created: c.now, Partial: partial, By: c.by,
	}
	if p.Subject != "" {
		rec.Subject = hashOf(p.Subject)
	}
	for _, d := range p.Needs {
		rec.Needs = append(rec.Needs, hashOf(d))
	}
	add := func(size int64) { rec.ImageSize = min(rec.ImageSize+min(size, maxImageSize), maxImageSize) }
	for _, d := range p.Blobs {
		add(d.Size)
	}
	for _, d := range p.Manifests {
		add(c.imageSize(r, hashOf(d.Digest)))
	}
	c.storeManifest(r, h, rec, body)
	if p.Subject != "" {
		c.addReferrer(r, h, p)
		c.addEvent(EventAttached, eventRecord{
			Repo: c.repo(r).Name, Digest: h, MediaType: p.MediaType, Size: rec.ImageSize, Subject: rec.Subject,
			ArtifactType: p.ArtifactType,
		})
	}
}

// imageSize returns the ImageSize of a manifest, or 0 if there is no such manifest.
func (c *change) imageSize(r repoID, h hash) int64 {
	record := c.get(bucketManifests, r.key(string(h)))
	if record == nil {
		return 0
	}
	rec, err := decodeSummary(record)
	c.noteError(err)
	return rec.ImageSize
}

// decodeSummary decodes only the media type and the sizes of a record, for speed: an index has thousands of references,
// and another index can list thousands of such indexes.
func decodeSummary(record []byte) (rec manifestRecord, err error) {
	dec := msgpack.GetDecoder()
	defer msgpack.PutDecoder(dec)
	dec.Reset(bytes.NewReader(record))
	if _, err = dec.DecodeArrayLen(); err == nil {
		err = dec.DecodeMulti(&rec.MediaType, &rec.Size, &rec.ImageSize)
	}
	if err != nil {
		err = fmt.Errorf("decode the record of a manifest: %w", err)
	}
	return rec, err
}

// storeManifest stores a manifest in a repository or in its trash.
func (c *change) storeManifest(r repoID, h hash, rec manifestRecord, body []byte) {
	k := r.key(string(h))
	var old manifestRecord
	if c.getRecord(bucketManifests, k, &old) { // a copy in the trash may have another media type and other references
		c.dropReferences(r, h, old)
		c.del(bucketManifests, k)
	} else {
		c.putLarge(bucketBodies, k, body)
		c.repo(r).Bytes += rec.Size
		if r == r.live() {
			c.countManifests(r, 1)
		} else {
			c.repo(r).Trash++
		}
	}
	for _, need := range rec.Needs {
		c.put(bucketNeeds, needKey(r, need, rec.Created, h), nil)
	}
	c.putLargeRecord(bucketManifests, k, &rec)
	c.release(r.live(), old.Needs)
}

// dropReferences removes the records of a manifest's references.
func (c *change) dropReferences(r repoID, h hash, rec manifestRecord) {
	for _, need := range rec.Needs {
		c.del(bucketNeeds, needKey(r, need, rec.Created, h))
	}
	if rec.Subject != "" {
		c.dropReferrer(r, rec.Subject, h)
	}
}

// removeManifest removes a manifest without tags from a repository or from its trash.
func (c *change) removeManifest(r repoID, h hash, rec manifestRecord) {
	k := r.key(string(h))
	c.dropReferences(r, h, rec)
	c.del(bucketManifests, k)
	c.del(bucketBodies, k)
	c.del(bucketPulls, k)
	c.endLease(item{r, kindManifest, string(h)})
	c.repo(r).Bytes -= rec.Size
	if r == r.live() {
		c.countManifests(r, -1)
	} else {
		c.repo(r).Trash--
	}
}

// DeleteManifest moves a manifest and its tags to the trash. It is refused with ErrManifestUnknown if the repository
// lacks the manifest, and with ErrTooManyTags if it has more than 10,000 tags. It is refused with a *ReferencedError
// while an index lists the manifest. If the manifest has a subject, only indexes that also list the subject count.
// Without Force, it is refused with ErrDeletesImmutable if one of the tags is immutable.
type DeleteManifest struct {
	Repo   Repo
	Digest digest.Digest
	Force  bool
}

// apply moves a manifest to the trash, with its tags. The blobs and manifests that it references stay in the repository
// until a sweep removes the manifest from the trash.
func (d DeleteManifest) apply(c *change) (Answer, error) {
	r, h := findRepo(c.tx, d.Repo), hashOf(d.Digest)
	var rec manifestRecord
	if !c.getRecord(bucketManifests, r.key(string(h)), &rec) {
		return nil, ErrManifestUnknown
	}
	parents := referencingManifests(c.tx, r, h)
	if rec.Subject != "" {
		parents = indexesOfBoth(c.tx, r, h, rec.Subject)
	}
	if len(parents) > 0 {
		return nil, &ReferencedError{Manifests: digests(parents)}
	}
	tags := keysBelow[Tag](c.tx, bucketTagged, r.key(string(h)), maxTagsDeleted+1)
	if len(tags) > maxTagsDeleted {
		return nil, ErrTooManyTags
	}
	if !d.Force && c.anyImmutable(r, tags) {
		return nil, ErrDeletesImmutable
	}
	for _, t := range tags {
		c.deleteTag(r, t)
	}
	body := c.copyBody(r, h, rec)
	c.removeManifest(r, h, rec)
	c.storeManifest(r.trash(), h, rec, body)
	c.lease(item{r.trash(), kindManifest, string(h)}, c.undoOf(r))
	return Done{}, nil
}

// copyBody returns a copy of a manifest's body, or zeros if the disk can't read it. An error would stop this node each
// time that it applies the deletion.
func (c *change) copyBody(r repoID, h hash, rec manifestRecord) (body []byte) {
	stored := c.get(bucketBodies, r.key(string(h)))
	err := boltfile.Guard(c.tx.DB().Path(), func() error { body = bytes.Clone(stored); return nil })
	if err != nil {
		return make([]byte, rec.Size)
	}
	return body
}

// referencingManifests lists at most 10 manifests of the repository that reference a digest.
func referencingManifests(tx *bolt.Tx, r repoID, h hash) []hash {
	manifests := keysBelow[hash](tx, bucketNeeds, r.key(string(h)), 10)
	for i, k := range manifests {
		manifests[i] = k[createdBytes:]
	}
	return manifests
}

// maxIndexes bounds the indexes of a referrer that a deletion examines, since other changes wait meanwhile.
const maxIndexes = 10_000

// indexesOfBoth lists at most 10 indexes that list a referrer and its subject. Only these prevent the deletion of the
// referrer. Indexes beyond maxIndexes count as such.
func indexesOfBoth(tx *bolt.Tx, r repoID, referrer, subject hash) (indexes []hash) {
	needs := tx.Bucket(bucketNeeds)
	for i, k := range keysBelow[string](tx, bucketNeeds, r.key(string(referrer)), maxIndexes+1) {
		if len(indexes) < 10 && (i == maxIndexes || needs.Get(r.key(string(subject), k)) != nil) {
			indexes = append(indexes, hash(k[createdBytes:]))
		}
	}
	return indexes
}

// createdBytes is the length of the time in a needKey. That is enough until the year 10,000.
const createdBytes = 6

// needKey returns the key which records that a manifest references a digest. It contains the manifest's time, so that
// new images with the same base layer change the same page of the file.
func needKey(r repoID, need hash, created uint64, manifest hash) []byte {
	return r.key(string(need), string(number(created)[8-createdBytes:]), string(manifest))
}

// Manifest returns a manifest with its body. It returns ErrManifestUnknown if the repository lacks the manifest, and a
// *DamagedManifestError if the body no longer matches the digest.
func (s *State) Manifest(r Repo, d digest.Digest) (Manifest, error) {
	return query(s, func(tx *bolt.Tx) (Manifest, error) {
		info, err := manifestInfo(tx, r, d)
		if err != nil {
			return Manifest{}, err
		}
		body, err := manifestBody(tx, r, d)
		return Manifest{ManifestInfo: info, Body: bytes.Clone(body)}, err
	})
}

// ManifestBody is like Manifest, but returns only the body.
func (s *State) ManifestBody(r Repo, d digest.Digest) ([]byte, error) {
	return query(s, func(tx *bolt.Tx) ([]byte, error) {
		body, err := manifestBody(tx, r, d)
		if err != nil { // a deleted manifest isn't a damaged one
			_, unknown := manifestInfo(tx, r, d)
			return nil, cmp.Or(unknown, err)
		}
		return bytes.Clone(body), nil
	})
}

func manifestBody(tx *bolt.Tx, r Repo, d digest.Digest) ([]byte, error) {
	return checkedBody(tx, findRepo(tx, r), r, d)
}

// checkedBody returns a body from part, which is the repository r or its trash.
func checkedBody(tx *bolt.Tx, part repoID, r Repo, d digest.Digest) ([]byte, error) {
	body := valueOf(tx, bucketBodies, part.key(string(hashOf(d))))
	damaged := &DamagedManifestError{Repo: r, Digest: d}
	err := boltfile.Guard(tx.DB().Path(), func() error {
		if d.Algorithm().FromBytes(body) != d {
			return damaged
		}
		return nil
	})
	if err != nil { // also if the disk can't read a part of the body
		return nil, damaged
	}
	return body, nil
}

// RepairManifest replaces a damaged manifest in this node's file. The bytes must match the digest, so the replicated
// state stays the same. It returns ErrDigestInvalid if they don't match, and ErrManifestUnknown if the repository lacks
// the manifest.
func (s *State) RepairManifest(r Repo, d digest.Digest, body []byte) error {
	if d.Algorithm().FromBytes(body) != d {
		return ErrDigestInvalid
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	s.commit() // bbolt allows one transaction that writes
	s.swap.RLock()
	defer s.swap.RUnlock()
	return boltfile.Guard(s.cfg.Path, func() error {
		return s.db.Update(func(tx *bolt.Tx) error {
			if _, err := manifestInfo(tx, r, d); err != nil {
				return err
			}
			return putLarge(tx, bucketBodies, findRepo(tx, r).key(string(hashOf(d))), body)
		})
	})
}

// DamagedManifests reads all manifests of this node's file except deleted ones, and calls found for each damaged one.
// If it can't read the list of manifests, it returns an error, and the node continues. If pause is true, it waits after
// each manifest for as long as the read took, to leave disk bandwidth for clients.
func (s *State) DamagedManifests(ctx context.Context, pause bool, found func(*DamagedManifestError) error) error {
	for next := []byte{0}; next != nil; {
		start := time.Now()
		err := s.tryView(func(tx *bolt.Tx) (err error) {
			next, err = checkManifest(tx, next)
			return err
		})
		if pause {
			_ = wait.Sleep(ctx, time.Since(start))
		}
		if damaged, ok := errors.AsType[*DamagedManifestError](err); ok {
			err = found(damaged)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// checkManifest checks the first manifest at or after a key of bucketBodies. It returns the key to continue at, or nil
// if there are no more manifests.
func checkManifest(tx *bolt.Tx, from []byte) (next []byte, err error) {
	k, _ := tx.Bucket(bucketBodies).Cursor().Seek(from)
	if k == nil {
		return nil, nil
	}
	next = append(bytes.Clone(k), 0)
	r := repoID(binary.BigEndian.Uint32(k))
	rec, err := repoOf(tx, r.live())
	if err == nil && r == r.live() && rec.Deleted == 0 {
		_, err = manifestBody(tx, rec.Name, hash(k[repoBytes:]).digest())
	}
	return next, err
}

// Manifests lists at most n manifests of a repository, in the order of their digests, and reports whether there are
// more. If after isn't empty, the list begins after that digest.
func (s *State) Manifests(r Repo, after digest.Digest, n int) (out []digest.Digest, more bool, err error) {
	from := ""
	if after != "" {
		from = string(hashOf(after))
	}
	err = s.view(func(tx *bolt.Tx) error {
		var found []hash
		found, more = page[hash](tx, bucketManifests, findRepo(tx, r).key(), from, n)
		out = digests(found)
		return nil
	})
	return out, more, err
}

// StatManifest returns a manifest without its body, or ErrManifestUnknown.
func (s *State) StatManifest(r Repo, d digest.Digest) (ManifestInfo, error) {
	return query(s, func(tx *bolt.Tx) (ManifestInfo, error) { return manifestInfo(tx, r, d) })
}

func manifestInfo(tx *bolt.Tx, r Repo, d digest.Digest) (ManifestInfo, error) {
	k := findRepo(tx, r).key(string(hashOf(d)))
	rec, found, err := read[manifestRecord](tx, bucketManifests, k)
	if !found {
		err = fmt.Errorf("%w: %s in %s", ErrManifestUnknown, d, r)
	}
	if err != nil {
		return ManifestInfo{}, err
	}
	out := ManifestInfo{
		Digest: d, MediaType: rec.MediaType, Size: rec.Size, ImageSize: rec.ImageSize, Created: FromMillis(rec.Created),
		By: rec.By,
	}
	if pulled := tx.Bucket(bucketPulls).Get(k); pulled != nil {
		out.Pulled = FromMillis(binary.BigEndian.Uint64(pulled))
	}
	return out, nil
}
