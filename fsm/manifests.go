package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/vmihailenco/msgpack/v5"

	"pier/internal/oci"
)

// maxMissing limits the number of digests in the MissingError of a refused command, because the state stores that
// error.
const maxMissing = 100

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
	// Restored says that the tags come from a backup. If Pushed is set, those that change count as restored.
	Restored bool `level:"6"`
	// TeamFindings is recorded in the same event, and needs Findings.
	TeamFindings []TeamFindings `level:"6"`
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
		c.addEvent(EventVulnerable, eventRecord{Repo: cmd.Repo, Findings: cmd.Findings, TeamFindings: cmd.TeamFindings})
	}

	mayBeSparse := policy.SparseIndexes && len(parsed.Manifests) > 0
	c.putManifest(repo, h, parsed, cmd.Body, o.mirrored || mayBeSparse)

	if cmd.Pushed == 0 || len(cmd.Tags) == 0 {
		c.tagOrLease(repo, h, cmd.Tags, c.now)
	} else {
		cmd.setOldTags(c, repo, h)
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
func (cmd PutManifest) setOldTags(c *change, repo repoID, h hash) {
	for _, tag := range cmd.Tags {
		position, current := c.tag(repo, tag)
		if current == h {
			continue
		}

		backdated := max(cmd.Pushed, position.time())
		c.moveTag(repo, tag, h, min(backdated, c.now))

		if cmd.Restored {
			c.markRestored(repo, tag)
		}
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

// createdBytes is the length of the timestamp in a needKey. Six bytes of milliseconds last beyond the year 10,000.
const createdBytes = 6

// needKey returns the key in tableNeeds that records a manifest's reference to a digest. The key includes the
// manifest's creation time, so that new images with the same base layer all write to the same page of the file.
func needKey(repo repoID, referenced hash, created uint64, manifest hash) []byte {
	timestamp := number(created)[8-createdBytes:]
	return repo.key(string(referenced), string(timestamp), string(manifest))
}
