package fsm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/oci"
	"pier/internal/wait"
)

// maxMissing limits the number of digests in the MissingError of a refused command, because the state stores that
// error.
const maxMissing = 100

// Manifest is a stored manifest. Body holds exactly the bytes that were pushed.
type Manifest struct {
	ManifestInfo
	Body []byte
}

// ManifestInfo is the metadata of a stored manifest.
type ManifestInfo struct {
	Digest    digest.Digest
	MediaType string
	Size      int64     // size of the manifest itself, in bytes
	ImageSize int64     // size of the manifest and everything that it references, in bytes
	Created   time.Time // when the manifest was stored in this repository
	By        string    // the user who first pushed the manifest; empty for anonymous callers
	Pulled    time.Time // time of the last pull, accurate to ten minutes; zero if it was never pulled
}

// maxImageSize caps the recorded size of an image. Without a cap, nested indexes could overflow an int64.
const maxImageSize = 1 << 60

// manifestRecord is the stored metadata of a manifest. decodeSummary relies on the order of the first three fields.
type manifestRecord struct {
	MediaType       string
	Size, ImageSize int64
	Created         uint64 // in Unix milliseconds
	Subject         hash
	// Needs lists the blobs and manifests that this manifest references, except for its subject.
	Needs []hash
	// Partial is true for a mirrored manifest or a sparse index, whose references may be missing from the repository.
	Partial bool
	By      string
	Role    role `level:"5"`
}

// PutManifest stores a manifest of up to 4 MiB and points tags at it. The repository must already have all blobs and
// manifests that the manifest requires. The command returns a PutManifestResult.
//
// The command is refused with:
//   - ErrManifestInvalid or ErrManifestTooBig if ParseManifest rejects Body
//   - ErrDigestInvalid if Body doesn't match Digest
//   - a *MissingError if the repository lacks a required blob or manifest
//   - ErrBlobReplaced if a blob was created after the log index Counted
//   - ErrConditionFailed if the first tag doesn't meet the precondition
//   - ErrTagImmutable or ErrQuota if a policy forbids the push
//   - ErrMediaType if the repository already has the manifest with a different media type
type PutManifest struct {
	Repo      oci.Repo
	Digest    digest.Digest
	MediaType string
	Body      []byte
	Tags      []oci.Tag
	// If is a precondition on the first tag.
	If Condition
	// Counted is the last log index that the proposing node had applied before it counted the replicas of the blobs. If a
	// blob has since been deleted and uploaded again, that count is out of date, and the push is refused. A value of 0
	// disables the check.
	Counted uint64
	// Pushed is the original push time of imported tags in Unix milliseconds, or 0 for now. It only determines the
	// tags' order in TagsByTime; leases and the time since the last use still start now. A time in the future is
	// treated as now. An existing tag's push time never moves backwards. Otherwise a caller with only the push
	// permission could make a retention policy delete the tag.
	Pushed uint64
	// Findings is set if the manifest holds a scan report with new findings. It is recorded as an EventVulnerable.
	Findings *NewFindings `level:"5"`
}

// Condition is a precondition for changing a tag. The zero value allows every change.
type Condition struct {
	// Absent requires that the tag doesn't exist yet.
	Absent bool
	// Digest, unless it is empty, requires that the tag currently points at this manifest.
	Digest digest.Digest
}

// PutManifestResult holds the digest of the stored manifest, and the digest of its subject if it has one.
type PutManifestResult struct {
	Digest, Subject digest.Digest
}

func (cmd PutManifest) apply(c *change) (Result, error) {
	return cmd.store(c, storeOptions{})
}

// storeOptions say which of a manifest's references the repository may lack.
type storeOptions struct {
	mirrored bool // all of them
	sparse   bool // all but one of the manifests that an index lists
}

// store validates the command, stores the manifest and moves the tags.
func (cmd PutManifest) store(c *change, o storeOptions) (PutManifestResult, error) {
	parsed, err := cmd.parse()
	if err != nil {
		return PutManifestResult{}, err
	}

	repo := findRepo(c.tx, cmd.Repo)
	h := hashOf(cmd.Digest)
	policy := c.policyOf(cmd.Repo)

	isPresent := func(child oci.Descriptor) bool { return exists(c.tx, manifestItem(repo, hashOf(child.Digest))) }
	if o.sparse && slices.ContainsFunc(parsed.Manifests, isPresent) {
		policy.SparseIndexes = true
	}

	missing := missingReferences(c.tx, repo, required(parsed, policy), false)
	if len(missing) > 0 && !o.mirrored {
		return PutManifestResult{}, &MissingError{Digests: missing[:min(len(missing), maxMissing)]}
	}
	if err := cmd.checkAllowed(c, repo, h, parsed); err != nil {
		return PutManifestResult{}, err
	}

	repo = c.addRepo(cmd.Repo)

	// A push turns a mirrored repository into an ordinary one. CopyManifest sets the upstream again afterwards.
	c.repo(repo).Upstream = ""

	if cmd.Findings != nil {
		c.addEvent(EventVulnerable, eventRecord{Repo: cmd.Repo, Findings: cmd.Findings})
	}

	mayBeSparse := policy.SparseIndexes && len(parsed.Manifests) > 0
	c.putManifest(repo, h, parsed, cmd.Body, o.mirrored || mayBeSparse)

	if cmd.Pushed == 0 || len(cmd.Tags) == 0 {
		c.tagOrLease(repo, h, cmd.Tags, c.now)
	} else {
		c.setOldTags(repo, h, cmd.Tags, cmd.Pushed)
	}
	c.noteStored(manifestItem(repo, h), cmd.Tags)
	c.notePush(repo)

	return PutManifestResult{Digest: cmd.Digest, Subject: parsed.Subject}, nil
}

// parse runs the checks that don't depend on the state, and returns the parsed manifest.
func (cmd PutManifest) parse() (oci.Parsed, error) {
	if err := checkNames(cmd.Repo, cmd.Digest); err != nil {
		return oci.Parsed{}, err
	}

	for _, tag := range cmd.Tags {
		if _, err := oci.ParseTag(string(tag)); err != nil {
			return oci.Parsed{}, err
		}
	}

	if !oci.MatchesDigest(cmd.Body, cmd.Digest) {
		return oci.Parsed{}, oci.ErrDigestInvalid
	}

	return oci.ParseManifest(cmd.MediaType, cmd.Body)
}

// checkAllowed checks the push against its preconditions, the repository's policies, and any earlier push of the same
// manifest. repo is 0 if the repository doesn't exist yet.
func (cmd PutManifest) checkAllowed(c *change, repo repoID, h hash, parsed oci.Parsed) error {
	if cmd.Counted > 0 && c.anyBlobNewer(repo, parsed.Needs, cmd.Counted) {
		return ErrBlobReplaced
	}
	if err := c.checkCondition(repo, cmd); err != nil {
		return err
	}

	if err := c.checkTagsMovable(repo, h, cmd.Tags); err != nil {
		return err
	}
	if err := c.quotas.checkNewTags(cmd.Repo, repo, cmd.Tags); err != nil {
		return err
	}

	var existing manifestRecord
	if !c.getRecord(tableManifests, repo.key(string(h)), &existing) {
		return c.quotas.check(cmd.Repo, parsed.Size+EntrySize)
	}

	// A push must not change how clients interpret an existing image.
	if existing.MediaType != parsed.MediaType {
		return ErrMediaType
	}

	return nil
}

// anyBlobNewer reports whether any of the given blobs in a repository was created after a log index. A blob is created
// by its first upload, and again if it is uploaded after it was removed from all repositories.
func (c *change) anyBlobNewer(repo repoID, blobs []digest.Digest, index uint64) bool {
	if readNumber(c.tx, keyLastBlob) <= index {
		return false
	}

	return slices.ContainsFunc(blobs, func(d digest.Digest) bool {
		h := hashOf(d)
		if !c.hasLink(repo, h) {
			return false
		}

		var blob blobRecord
		found := c.getRecord(tableBlobs, []byte(h), &blob)
		return found && blob.First > index
	})
}

func (c *change) checkCondition(repo repoID, cmd PutManifest) error {
	if cmd.If == (Condition{}) || len(cmd.Tags) == 0 {
		return nil
	}

	_, current := c.tag(repo, cmd.Tags[0])
	if cmd.If.Absent && current != "" {
		return ErrConditionFailed
	}
	if cmd.If.Digest != "" && current != hashOf(cmd.If.Digest) {
		return ErrConditionFailed
	}

	return nil
}

// tagOrLease points tags at a manifest. If there are no tags, the manifest may be unreferenced, so it gets a lease.
func (c *change) tagOrLease(repo repoID, h hash, tags []oci.Tag, pushed uint64) {
	if len(tags) == 0 {
		policy := c.policyOf(c.repo(repo).Name)
		c.lease(manifestItem(repo, h), policy.untagged())
		return
	}

	for _, tag := range tags {
		c.moveTag(repo, tag, h, pushed)
	}
}

// setOldTags points tags at a manifest and backdates them to their original push time, but never to before a tag's
// previous push. It skips tags that already point at the manifest.
func (c *change) setOldTags(repo repoID, h hash, tags []oci.Tag, pushed uint64) {
	for _, tag := range tags {
		position, current := c.tag(repo, tag)
		if current == h {
			continue
		}

		backdated := max(pushed, position.time())
		c.moveTag(repo, tag, h, min(backdated, c.now))
	}
}

// putManifest adds a manifest to a repository, and registers it as a referrer if it has a subject. It does nothing if
// the repository already has the manifest.
func (c *change) putManifest(repo repoID, h hash, parsed oci.Parsed, body []byte, partial bool) {
	if exists(c.tx, manifestItem(repo, h)) {
		return
	}

	manifest := manifestRecord{
		MediaType: parsed.MediaType,
		Size:      parsed.Size,
		ImageSize: c.totalSize(repo, parsed),
		Created:   c.now,
		Partial:   partial,
		By:        c.by,
	}
	if parsed.Subject != "" {
		manifest.Subject = hashOf(parsed.Subject)
		if c.copying && storedLevel(c.tx) >= levelAccounting {
			manifest.By = cmp.Or(c.by, SubjectAnonymous) + byCopy
		}
	}
	if storedLevel(c.tx) >= levelUntagged {
		manifest.Role = roleOf(parsed)
	}
	for _, d := range parsed.Needs {
		manifest.Needs = append(manifest.Needs, hashOf(d))
	}

	c.storeManifest(repo, h, manifest, body)

	if parsed.Subject != "" {
		c.addReferrer(repo, h, parsed)
	}
	if parsed.Subject != "" && !c.unchanged {
		c.addEvent(EventAttached, eventRecord{
			Repo:         c.repo(repo).Name,
			Digest:       h,
			MediaType:    parsed.MediaType,
			Size:         manifest.ImageSize,
			Subject:      manifest.Subject,
			ArtifactType: parsed.ArtifactType,
		})
	}
}

// totalSize adds up the sizes of a manifest, its blobs and the images that it lists, up to maxImageSize.
func (c *change) totalSize(repo repoID, parsed oci.Parsed) int64 {
	total := parsed.Size
	add := func(size int64) {
		total = min(total+min(size, maxImageSize), maxImageSize)
	}

	for _, blob := range parsed.Blobs {
		add(blob.Size)
	}
	for _, child := range parsed.Manifests {
		add(c.imageSize(repo, hashOf(child.Digest)))
	}

	return total
}

// imageSize returns the recorded ImageSize of a manifest, or 0 if the repository doesn't have the manifest.
func (c *change) imageSize(repo repoID, h hash) int64 {
	record := c.get(tableManifests, repo.key(string(h)))
	if record == nil {
		return 0
	}

	summary, err := decodeSummary(record)
	c.noteError(err)
	return summary.ImageSize
}

// decodeSummary decodes only the media type and the sizes of a manifestRecord. Decoding everything would be too slow:
// an index can have thousands of references, and another index can list thousands of such indexes.
func decodeSummary(record []byte) (manifestRecord, error) {
	decoder := msgpack.GetDecoder()
	defer msgpack.PutDecoder(decoder)
	decoder.Reset(bytes.NewReader(record))

	var summary manifestRecord
	if _, err := decoder.DecodeArrayLen(); err != nil {
		return summary, fmt.Errorf("decode the record of a manifest: %w", err)
	}
	if err := decoder.DecodeMulti(&summary.MediaType, &summary.Size, &summary.ImageSize); err != nil {
		return summary, fmt.Errorf("decode the record of a manifest: %w", err)
	}

	return summary, nil
}

// storeManifest writes a manifest's record, body and references to a repository or to its trash.
func (c *change) storeManifest(repo repoID, h hash, manifest manifestRecord, body []byte) {
	k := repo.key(string(h))

	var replaced manifestRecord
	if c.getRecord(tableManifests, k, &replaced) {
		// The trash already has the same body, but possibly with another media type, and thus with other references.
		c.dropReferences(repo, h, replaced)
		c.del(tableManifests, k)
	} else {
		c.putLarge(tableBodies, k, body)
		c.repo(repo).Bytes += manifest.Size
		if repo.isTrash() {
			c.repo(repo).Trash++
		} else {
			c.countManifests(repo, 1)
		}
	}

	for _, referenced := range manifest.Needs {
		c.put(tableNeeds, needKey(repo, referenced, manifest.Created, h), nil)
	}
	c.putLargeRecord(tableManifests, k, &manifest)

	c.release(repo.live(), replaced.Needs)
}

// dropReferences removes a manifest from the index of references, and from the referrers of its subject.
func (c *change) dropReferences(repo repoID, h hash, manifest manifestRecord) {
	for _, referenced := range manifest.Needs {
		c.del(tableNeeds, needKey(repo, referenced, manifest.Created, h))
	}

	if manifest.Subject != "" {
		c.dropReferrer(repo, manifest.Subject, h)
	}
}

// removeManifest removes a manifest from a repository or from its trash. The caller is responsible for its tags.
func (c *change) removeManifest(repo repoID, h hash, manifest manifestRecord) {
	c.dropReferences(repo, h, manifest)

	k := repo.key(string(h))
	c.del(tableManifests, k)
	c.del(tableBodies, k)
	c.del(tablePulls, k)
	c.endLease(manifestItem(repo, h))
	c.forgetUntagged(manifestItem(repo, h))

	c.repo(repo).Bytes -= manifest.Size
	if repo.isTrash() {
		c.repo(repo).Trash--
	} else {
		c.countManifests(repo, -1)
	}
}

// DeleteManifest moves a manifest and its tags to the trash. The blobs and manifests that it references stay in the
// repository until a sweep removes the manifest from the trash.
//
// The command is refused with:
//   - ErrManifestUnknown if the repository doesn't have the manifest
//   - a *ReferencedError if an index lists the manifest; for a referrer, only indexes that also list its subject count
//   - ErrTooManyTags if the manifest has more than 10,000 tags
//   - ErrDeletesImmutable if one of the tags is immutable and Force is false
type DeleteManifest struct {
	Repo   oci.Repo
	Digest digest.Digest
	Force  bool
}

func (cmd DeleteManifest) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Repo)
	h := hashOf(cmd.Digest)

	var manifest manifestRecord
	if !c.getRecord(tableManifests, repo.key(string(h)), &manifest) {
		return nil, ErrManifestUnknown
	}

	parents := referencingManifests(c.tx, repo, h)
	if manifest.Subject != "" {
		parents = indexesOfBoth(c.tx, repo, h, manifest.Subject)
	}
	if len(parents) > 0 {
		return nil, &ReferencedError{Manifests: digests(parents)}
	}

	tags := keysBelow[oci.Tag](c.tx, tableTagged, repo.key(string(h)), maxTagsDeleted+1)
	if len(tags) > maxTagsDeleted {
		return nil, ErrTooManyTags
	}
	if !cmd.Force && c.anyImmutable(repo, tags) {
		return nil, ErrDeletesImmutable
	}

	for _, tag := range tags {
		c.deleteTag(repo, tag)
	}

	// Marks are admitted beyond the quota, so they could otherwise fill the trash without limit.
	if storedLevel(c.tx) >= levelAccounting && len(tags) == 0 && c.isStoredMark(repo, h) && c.isQuotaFull(repo) {
		c.discardAttachment(repo, h, manifest)
		return Done{}, nil
	}

	wasPinned := isPinned(c.tx, manifestItem(repo, h))
	body := c.copyBody(repo, h, manifest)
	c.removeManifest(repo, h, manifest)
	c.storeManifest(repo.trash(), h, manifest, body)

	trashed := manifestItem(repo.trash(), h)
	c.lease(trashed, c.undoOf(repo))
	if wasPinned {
		c.rememberPin(trashed)
	}

	return Done{}, nil
}

// copyBody returns a copy of a manifest's body. If the disk can't read the body, copyBody returns zeros instead of an
// error, because an error would stop this node every time it tries to apply the manifest's deletion.
func (c *change) copyBody(repo repoID, h hash, manifest manifestRecord) []byte {
	stored := c.get(tableBodies, repo.key(string(h)))

	var body []byte
	err := boltfile.Catch(func() error {
		body = bytes.Clone(stored)
		return nil
	})
	if err != nil {
		return make([]byte, manifest.Size)
	}

	return body
}

// maxParents limits how many of the manifests that reference an item are listed, for example in a ReferencedError.
const maxParents = 10

// referencingManifests lists up to maxParents manifests in a repository that reference h.
func referencingManifests(tx *bolt.Tx, repo repoID, h hash) []hash {
	manifests := keysBelow[hash](tx, tableNeeds, repo.key(string(h)), maxParents)
	for i, k := range manifests {
		manifests[i] = k[createdBytes:]
	}

	return manifests
}

// maxIndexes limits how many indexes are examined when a referrer is deleted, because the search blocks all other
// commands.
const maxIndexes = 10_000

// indexesOfBoth returns up to maxParents indexes that list both a referrer and its subject. Only such indexes prevent
// the referrer from being deleted. If there are too many indexes to examine, indexesOfBoth assumes, to be safe, that
// the first unexamined index lists the subject.
func indexesOfBoth(tx *bolt.Tx, repo repoID, referrer, subject hash) []hash {
	references := tx.Bucket(tableNeeds)

	var indexes []hash
	for i, k := range keysBelow[string](tx, tableNeeds, repo.key(string(referrer)), maxIndexes+1) {
		if len(indexes) == maxParents {
			break
		}

		if i == maxIndexes || references.Get(repo.key(string(subject), k)) != nil {
			indexes = append(indexes, hash(k[createdBytes:]))
		}
	}

	return indexes
}

// createdBytes is the length of the timestamp in a needKey. Six bytes of milliseconds last beyond the year 10,000.
const createdBytes = 6

// needKey returns the key in tableNeeds that records a manifest's reference to a digest. The key includes the
// manifest's creation time, so that new images with the same base layer all write to the same page of the file.
func needKey(repo repoID, referenced hash, created uint64, manifest hash) []byte {
	timestamp := number(created)[8-createdBytes:]
	return repo.key(string(referenced), string(timestamp), string(manifest))
}

// Manifest returns a manifest with its body. It returns ErrManifestUnknown if the repository doesn't have the manifest,
// and a *DamagedManifestError if the stored body no longer matches the digest.
func (s *State) Manifest(name oci.Repo, d digest.Digest) (Manifest, error) {
	return s.query(func(tx *bolt.Tx) (Manifest, error) {
		info, err := manifestInfo(tx, name, d)
		if err != nil {
			return Manifest{}, err
		}

		body, err := manifestBody(tx, name, d)
		return Manifest{ManifestInfo: info, Body: bytes.Clone(body)}, err
	})
}

// ManifestBody returns only the body of a manifest. It returns the same errors as Manifest.
func (s *State) ManifestBody(name oci.Repo, d digest.Digest) ([]byte, error) {
	return s.query(func(tx *bolt.Tx) ([]byte, error) {
		body, err := manifestBody(tx, name, d)
		if err != nil {
			// A missing body looks like a damaged one, so check whether the manifest exists at all.
			if _, infoErr := manifestInfo(tx, name, d); infoErr != nil {
				return nil, infoErr
			}
			return nil, err
		}

		return bytes.Clone(body), nil
	})
}

func manifestBody(tx *bolt.Tx, name oci.Repo, d digest.Digest) ([]byte, error) {
	return checkedBody(tx, findRepo(tx, name), name, d)
}

// checkedBody reads a manifest's body from location, which is the named repository or its trash. It returns a
// *DamagedManifestError if the body doesn't match the digest, or if the disk can't read it. The bytes are only valid
// during the transaction.
func checkedBody(tx *bolt.Tx, location repoID, name oci.Repo, d digest.Digest) ([]byte, error) {
	body := valueOf(tx, tableBodies, location.key(string(hashOf(d))))

	intact := false
	err := boltfile.Catch(func() error {
		intact = oci.MatchesDigest(body, d)
		return nil
	})
	if err != nil || !intact {
		return nil, &DamagedManifestError{Repo: name, Digest: d}
	}

	return body, nil
}

// locationsOf lists the repositories and trashes that store a manifest, including those of deleted repositories.
func locationsOf(tx *bolt.Tx, d digest.Digest) []repoID {
	var locations []repoID
	for _, k := range keysBelow[string](tx, tableRepos, nil, math.MaxInt) {
		repo := leadingRepo([]byte(k))
		locations = append(locations, repo, repo.trash())
	}

	h := string(hashOf(d))
	return slices.DeleteFunc(locations, func(id repoID) bool { return !hasPrefix(tx, tableBodies, id.key(h)) })
}

// IntactManifest searches all repositories and the trash for the body of a manifest, so that another node can repair
// its own copy. It returns ErrManifestUnknown if there is no intact body.
func (s *State) IntactManifest(d digest.Digest) ([]byte, error) {
	return s.query(func(tx *bolt.Tx) ([]byte, error) {
		for _, location := range locationsOf(tx, d) {
			if body, err := checkedBody(tx, location, "", d); err == nil {
				return bytes.Clone(body), nil
			}
		}

		return nil, ErrManifestUnknown
	})
}

// RepairManifest overwrites the body of a manifest wherever this node's state file stores it. It bypasses the Raft log,
// which is safe because the new body must match the digest. It returns ErrDigestInvalid if the body doesn't match, and
// the error of Damage if the whole state is damaged.
func (s *State) RepairManifest(d digest.Digest, body []byte) error {
	if err := s.Damage(); err != nil {
		return err
	}
	if !oci.MatchesDigest(body, d) {
		return oci.ErrDigestInvalid
	}

	s.applier.writing.Lock()
	defer s.applier.writing.Unlock()

	// bbolt allows only one write transaction at a time, so finish the open one first.
	s.applier.commit()

	// A compaction replays only the log, so its copy would keep the damaged body.
	defer s.applier.compaction.abandon(errCopyOutdated)

	s.applier.swap.RLock()
	defer s.applier.swap.RUnlock()

	return boltfile.Catch(func() error {
		return s.applier.db.Update(func(tx *bolt.Tx) error {
			for _, location := range locationsOf(tx, d) {
				if err := putLarge(tx, tableBodies, location.key(string(hashOf(d))), body); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// DamagedManifests verifies all manifests in this node's state file, including deleted ones, and calls found for each
// damaged one. If throttle is true, the scan sleeps after each batch for as long as the read took, to leave disk
// bandwidth for clients.
//
// DamagedManifests fails if found returns an error, if ctx is done, or if the manifests can't be listed.
func (s *State) DamagedManifests(ctx context.Context, throttle bool, found func(*DamagedManifestError) error) error {
	next := []byte{0}
	for next != nil {
		start := time.Now()
		err := s.applier.view(func(tx *bolt.Tx) (err error) {
			next, err = checkManifests(tx, next)
			return err
		})

		if throttle {
			_ = wait.Sleep(ctx, time.Since(start))
		}

		if damaged, ok := errors.AsType[*DamagedManifestError](err); ok {
			err = found(damaged)
		}
		if err != nil {
			return err
		}

		if err := ctx.Err(); err != nil {
			return err
		}
	}

	return nil
}

// checkManifests verifies about a megabyte of manifests, from the given key in tableBodies up to the first damaged
// one. It returns the key at which to continue, even if it also returns an error. That key is nil if there are no more
// manifests.
func checkManifests(tx *bolt.Tx, from []byte) (next []byte, err error) {
	remainingBytes := 1 << 20

	cursor := tx.Bucket(tableBodies).Cursor()
	for k, _ := cursor.Seek(from); k != nil; k, _ = cursor.Next() {
		if remainingBytes <= 0 {
			return bytes.Clone(k), nil
		}

		repo := leadingRepo(k)
		d := hash(k[repoBytes:]).digest()
		if body, err := checkedBody(tx, repo, "", d); err == nil {
			remainingBytes -= len(body)
			continue
		}

		rec, err := repoOf(tx, repo.live())
		if err != nil {
			return nil, err
		}

		isDeleted := repo.isTrash() || rec.Deleted != 0
		return append(bytes.Clone(k), 0), &DamagedManifestError{Repo: rec.Name, Digest: d, Deleted: isDeleted}
	}

	return nil, nil
}

// Manifests lists the digests of up to limit manifests in a repository, in sorted order, and reports whether there are
// more. To get the next page, pass the last returned digest as after. Manifests fails only if the state can't be read.
func (s *State) Manifests(name oci.Repo, after digest.Digest, limit int) (list []digest.Digest, more bool, err error) {
	afterKey := ""
	if after != "" {
		afterKey = string(hashOf(after))
	}

	err = s.applier.view(func(tx *bolt.Tx) error {
		var hashes []hash
		hashes, more = page[hash](tx, tableManifests, findRepo(tx, name).key(), afterKey, limit)
		list = digests(hashes)
		return nil
	})

	return list, more, err
}

// StatManifest returns the metadata of a manifest without reading its body. It returns ErrManifestUnknown if the
// repository doesn't have the manifest.
func (s *State) StatManifest(name oci.Repo, d digest.Digest) (ManifestInfo, error) {
	return s.query(func(tx *bolt.Tx) (ManifestInfo, error) {
		return manifestInfo(tx, name, d)
	})
}

func manifestInfo(tx *bolt.Tx, name oci.Repo, d digest.Digest) (ManifestInfo, error) {
	k := findRepo(tx, name).key(string(hashOf(d)))

	manifest, found, err := read[manifestRecord](tx, tableManifests, k)
	if err != nil {
		return ManifestInfo{}, err
	}
	if !found {
		return ManifestInfo{}, fmt.Errorf("%w: %s in %s", ErrManifestUnknown, d, name)
	}

	info := ManifestInfo{
		Digest:    d,
		MediaType: manifest.MediaType,
		Size:      manifest.Size,
		ImageSize: manifest.ImageSize,
		Created:   FromMillis(manifest.Created),
		By:        manifest.By,
	}
	if lastPull := tx.Bucket(tablePulls).Get(k); lastPull != nil {
		info.Pulled = FromMillis(pullTime(lastPull))
	}

	return info, nil
}
