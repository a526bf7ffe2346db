package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// From level 5 on, each untagged image has a record of how it came to be untagged. When the image's lease ends, the
// sweep consults that record and the current policy. If the keep-untagged rule keeps the image, it becomes dormant: it
// has no lease, so no sweep reads it again. WakeUntagged gives it a new lease shortly before the rule's time is over.
// DESIGN.md gives the reasons.

// Cause says how an image came to be untagged. The values are stored, so they never change.
type Cause uint8

const (
	// Replaced means that the image's last tag has moved to another image.
	Replaced Cause = iota + 1
	// PushedByDigest means that the image was pushed or restored without a tag.
	PushedByDigest
	// TagDeleted means that a person or a retention policy has deleted the image's last tag.
	TagDeleted
	// IndexRemoved means that the image was a platform of an index that is gone.
	IndexRemoved
)

// untaggedRecord is stored for a manifest that has lost its last tag, or never had one. Tags that mark an attachment
// don't count, and attachments have no record. A platform has one only if a push has replaced a tag of its own.
type untaggedRecord struct {
	Cause Cause
	Tag   oci.Tag // the last tag, if there was one
	// IsCovered reports whether the keep-untagged rule applies, unless the repository is mirrored.
	IsCovered bool

	// These fields say when the manifest became untagged.
	Time  uint64 // in Unix milliseconds
	Hour  uint32 // the cluster hour
	Index uint64 // the log index

	// IsDormant reports whether tableDormant lists the manifest. It does so under the cluster hour Used.
	IsDormant bool
	Used      uint32

	// IsProvisional reports whether the image owes its protection only to a push by digest of the user By.
	IsProvisional bool
	By            string
}

// positionBytes is the length of the part of a key in tableUntaggedOrder that precedes the hash.
const positionBytes = 12

func (r untaggedRecord) orderKey(it item) []byte {
	position := append(binary.BigEndian.AppendUint32(nil, ^r.Hour), number(^r.Index)...)
	return it.repo.key(string(position), it.name)
}

func (r untaggedRecord) dormantKey(it item) []byte {
	return slices.Concat(binary.BigEndian.AppendUint32(it.repo.key(), r.Used), []byte(it.name))
}

// role marks the manifests that tools replace routinely, and that nobody deploys. The values never change.
type role uint8

const (
	roleImage role = iota
	roleBuildCache
	// roleStatement is a signature or an attestation that names no subject. Only a tag or an index ties it to its image.
	roleStatement
)

// roleOf classifies a manifest. Commands store the result, so it must never change.
func roleOf(parsed oci.Parsed) role {
	isCacheConfig := func(d oci.Descriptor) bool { return d.MediaType == oci.TypeBuildCacheConfig }
	isOtherLayer := func(d oci.Descriptor) bool { return !oci.IsStatementType(d.MediaType) }

	switch {
	case len(parsed.Manifests) > 0 || parsed.Subject != "":
		return roleImage
	case slices.ContainsFunc(parsed.Others, isCacheConfig), len(parsed.Blobs) > 0 && isCacheConfig(parsed.Blobs[0]):
		return roleBuildCache
	case len(parsed.Blobs) > 1 && !slices.ContainsFunc(parsed.Blobs[1:], isOtherLayer):
		return roleStatement
	}
	return roleImage
}

// marksAttachment reports whether a tag ties the manifest h to another image. Some tools name an image's tag after the
// image's own digest.
func marksAttachment(tag oci.Tag, h hash) bool {
	subject, ok := SubjectOfTag(tag)
	return ok && hashOf(subject) != h
}

// maxExamined limits how many tags or indexes of a manifest a command reads to decide on its record.
const maxExamined = 10

// hasOwnTag reports whether a manifest has a tag that doesn't mark an attachment. It examines only the first few tags,
// which is safe, because a surplus record can only keep an image.
func hasOwnTag(tx *bolt.Tx, it item) bool {
	tags := keysBelow[oci.Tag](tx, tableTagged, it.repo.key(it.name), maxExamined)
	return slices.ContainsFunc(tags, func(tag oci.Tag) bool { return !marksAttachment(tag, hash(it.name)) })
}

// untaggedRecord returns the record of a manifest, and reports whether it has one.
func (c *change) untaggedRecord(it item) (rec untaggedRecord, found bool) {
	found = it.kind == kindManifest && c.getRecord(tableUntagged, it.repo.key(it.name), &rec)
	return rec, found
}

// noteNewTag removes the record of a manifest that has been tagged. The tag of an attachment usually leaves the record,
// or anyone who may push could have an image removed by replacing that tag.
func (c *change) noteNewTag(it item, tag oci.Tag) {
	if !marksAttachment(tag, hash(it.name)) || c.isPartOfThisPush(it) {
		c.forgetUntagged(it)
	}
}

// isPartOfThisPush reports whether a manifest is protected only because the current user has pushed it by digest within
// the last hour. That user may still say that the manifest is only a part of something else.
func (c *change) isPartOfThisPush(it item) bool {
	rec, _ := c.untaggedRecord(it)
	return rec.IsProvisional && rec.By == c.by && c.now < rec.Time+uint64(time.Hour.Milliseconds())
}

// noteLostTag records that a manifest has lost a tag, if that was its last one.
func (c *change) noteLostTag(it item, tag oci.Tag, cause Cause) {
	if marksAttachment(tag, hash(it.name)) || hasOwnTag(c.tx, it) {
		return
	}

	if cause == TagDeleted && isNeeded(c.tx, it.repo, hash(it.name)) {
		c.forgetUntagged(it) // From now on, the manifest is only a platform.
		return
	}
	c.noteUntagged(it, cause, tag)
}

// noteStored updates the records after a manifest has been pushed or restored with the given tags.
func (c *change) noteStored(it item, tags []oci.Tag) {
	if storedLevel(c.tx) < levelUntagged {
		return
	}

	if len(tags) == 0 && !hasOwnTag(c.tx, it) {
		old, _ := c.untaggedRecord(it)

		switch {
		case old.Cause == Replaced:
			c.noteUntagged(it, Replaced, old.Tag)
		case !c.hasLastingParent(it):
			rec := untaggedRecord{Cause: PushedByDigest, Tag: old.Tag}
			if old.Tag == "" && (!old.IsCovered || c.isPartOfThisPush(it)) {
				rec.IsProvisional = true
				rec.By = c.by
			}
			c.storeUntagged(it, rec)
		}
	}

	c.takeOverPlatforms(it)
}

// hasLastingParent reports whether a manifest is a platform of an image that has a tag, or whose tag has moved on. Such
// an image has already taken the manifest over. hasLastingParent examines only the first few indexes, which is safe for
// the same reason as in hasOwnTag.
func (c *change) hasLastingParent(it item) bool {
	// A mirror stores an index before its platforms, so that index has no chance to take them over.
	if strings.HasPrefix(c.by, ByUpstream) {
		return hasParent(c.tx, it.repo, hash(it.name))
	}

	keys := keysBelow[string](c.tx, tableNeeds, it.repo.key(it.name), maxExamined)

	return slices.ContainsFunc(keys, func(k string) bool {
		parent := manifestItem(it.repo, hash(k[createdBytes:]))
		if rec, _ := c.untaggedRecord(parent); rec.Cause != Replaced && !hasOwnTag(c.tx, parent) {
			return false
		}

		var manifest manifestRecord
		c.getRecord(tableManifests, parent.repo.key(parent.name), &manifest)
		return isImageIndex(manifest)
	})
}

// takeOverPlatforms removes the records of the manifests that an index lists. Clients push the platforms by digest
// before the index, so it turns out only now that they are no images of their own. Only an index with a tag of its
// own takes over protected images from other pushes. Any other index may lose its protection without a deletion, so
// anyone who may push could have images removed along with it.
func (c *change) takeOverPlatforms(index item) {
	summary, err := decodeSummary(c.get(tableManifests, index.repo.key(index.name)))
	c.noteError(err)
	if !isIndex(summary) {
		return
	}

	var manifest manifestRecord
	c.getRecord(tableManifests, index.repo.key(index.name), &manifest)

	own, _ := c.untaggedRecord(index)
	isImage := isImageIndex(manifest)
	isTaggedImage := isImage && hasOwnTag(c.tx, index)

	for _, h := range manifest.Needs {
		platform := manifestItem(index.repo, h)

		rec, found := c.untaggedRecord(platform)
		if !found || rec.Cause == Replaced {
			continue
		}

		isRescued := isImage && own.IsCovered && !rec.IsCovered
		if isTaggedImage || isRescued || c.isPartOfThisPush(platform) {
			c.forgetUntagged(platform)
		}
	}
}

func isIndex(manifest manifestRecord) bool {
	return manifest.MediaType == oci.TypeOCIIndex || manifest.MediaType == oci.TypeDockerList
}

// isImageIndex reports whether a manifest is an index that is neither a referrer nor a build cache.
func isImageIndex(manifest manifestRecord) bool {
	return isIndex(manifest) && manifest.Subject == "" && manifest.Role == roleImage
}

// isAttachment reports whether a manifest lives as long as its subject. If it also lists that subject as a child, it
// doesn't, because the two would keep each other alive forever.
func isAttachment(manifest manifestRecord) bool {
	return manifest.Subject != "" && !slices.Contains(manifest.Needs, manifest.Subject)
}

// noteUntagged records that a manifest has become untagged just now.
func (c *change) noteUntagged(it item, cause Cause, tag oci.Tag) {
	if storedLevel(c.tx) >= levelUntagged {
		c.storeUntagged(it, untaggedRecord{Cause: cause, Tag: tag})
	}
}

// storeUntagged completes a new record, and lets it replace the manifest's previous one.
func (c *change) storeUntagged(it item, rec untaggedRecord) {
	rec.Time = c.now
	rec.Hour = c.hour
	rec.Index = c.index

	if rec, ok := c.classify(it, rec); ok {
		c.forgetUntagged(it)
		c.putRecord(tableUntagged, it.repo.key(it.name), &rec)
		c.put(tableUntaggedOrder, rec.orderKey(it), nil)
	}
}

// classify fills in the IsCovered field of a new record. It returns false if the manifest gets no record.
func (c *change) classify(it item, rec untaggedRecord) (untaggedRecord, bool) {
	var manifest manifestRecord
	if !c.getRecord(tableManifests, it.repo.key(it.name), &manifest) || isAttachment(manifest) {
		return rec, false
	}

	// Whatever has had a tag of its own is no attachment, even if it looks like one.
	if rec.Tag == "" && (manifest.Role == roleStatement || c.listsOnlyReferrers(it.repo, manifest)) {
		return rec, false
	}

	rec.IsCovered = (rec.Cause == Replaced || rec.Cause == PushedByDigest) && manifest.Role != roleBuildCache
	return rec, true
}

// listsOnlyReferrers recognizes the index that clients without the referrers API replace for each new attachment.
func (c *change) listsOnlyReferrers(repo repoID, index manifestRecord) bool {
	lacksSubject := func(h hash) bool { return c.subjectOf(manifestItem(repo, h)) == "" }
	return isIndex(index) && len(index.Needs) > 0 && !slices.ContainsFunc(index.Needs, lacksSubject)
}

// subjectOf returns a manifest's subject, if the manifest exists and has one. It doesn't decode the references, which
// can be thousands.
func (c *change) subjectOf(it item) hash {
	record := c.get(tableManifests, it.repo.key(it.name))
	if record == nil {
		return ""
	}

	decoder := msgpack.GetDecoder()
	defer msgpack.PutDecoder(decoder)
	decoder.Reset(bytes.NewReader(record))

	_, err := decoder.DecodeArrayLen()
	c.noteError(err)

	var m manifestRecord
	c.noteError(decoder.DecodeMulti(&m.MediaType, &m.Size, &m.ImageSize, &m.Created, &m.Subject))
	return m.Subject
}

// forgetUntagged removes the record of a manifest. If there is none, it writes nothing, as below level 5. The caller
// must make sure that the manifest has a reference or a lease.
func (c *change) forgetUntagged(it item) {
	rec, found := c.untaggedRecord(it)
	if !found {
		return
	}

	c.del(tableUntagged, it.repo.key(it.name))
	c.del(tableUntaggedOrder, rec.orderKey(it))
	if rec.IsDormant {
		c.del(tableDormant, rec.dormantKey(it))
	}
}

// foreverHour stands for the end of a rule that has none. No cluster reaches it, and sums of hours don't overflow.
const foreverHour = 1 << 31

// protection says how long the keep-untagged rule keeps a manifest. In the zero value, the rule doesn't apply.
type protection struct {
	// used is the cluster hour in which the manifest became untagged, or in which it was last pulled since.
	used uint32
	// until is the first cluster hour in which a routine sweep may remove the manifest. It includes the undo period.
	until uint32
	// beyondUndo reports whether the rule's own time is still running, so that skipping the undo period isn't enough to
	// remove the manifest.
	beyondUndo bool
}

// protectionOf applies the current policy to a manifest.
func (c *change) protectionOf(it item) protection {
	rec, _ := c.untaggedRecord(it)
	if !c.isCovered(it, rec) {
		return protection{}
	}

	used := c.lastUse(it, rec)
	policy := c.policyOf(c.repo(it.repo).Name)
	if policy.KeepsUntaggedForever() {
		return protection{used: used, until: foreverHour, beyondUndo: true}
	}

	return protection{
		used:       used,
		until:      max(used+policy.keepUntagged(), c.pulledUntil(it)),
		beyondUndo: policy.KeepUntagged > MinKeepUntagged && c.hour <= used+policy.KeepUntagged,
	}
}

// isCovered reports whether the rule applies to a manifest. A repository stops being mirrored when its upstream is
// removed. If that upstream is added again, the images that the rule has kept in between remain covered.
func (c *change) isCovered(it item, rec untaggedRecord) bool {
	return rec.IsCovered && (rec.IsDormant || !hasUpstream(c.tx, c.repo(it.repo).Upstream))
}

func (c *change) lastUse(it item, rec untaggedRecord) uint32 {
	if lastPull := c.get(tablePulls, it.repo.key(it.name)); lastPull != nil {
		return max(rec.Hour, pullHour(lastPull))
	}
	return rec.Hour
}

// keepByRule reports whether the rule keeps a manifest whose lease a sweep has just ended. If so, it gives the manifest
// a lease for the rest of its time, or makes it dormant.
func (c *change) keepByRule(it item, mode sweepMode) bool {
	p := c.protectionOf(it)

	isKept := (mode == sweepHourly && c.hour < p.until) || (mode == sweepNow && p.beyondUndo)
	if !isKept {
		return false
	}

	if p.until <= c.hour+wakingLease {
		c.leaseUntil(it, p.until)
	} else {
		c.setDormant(it, true, p.used)
	}
	return true
}

// setDormant updates a manifest's record and its entry in tableDormant. A client can give a dormant manifest a lease or
// a reference, in which case the entry remains, and does no harm.
func (c *change) setDormant(it item, isDormant bool, used uint32) {
	rec, _ := c.untaggedRecord(it)
	if rec.IsDormant {
		c.del(tableDormant, rec.dormantKey(it))
	}

	rec.IsDormant = isDormant
	rec.Used = used
	c.putRecord(tableUntagged, it.repo.key(it.name), &rec)

	if isDormant {
		c.put(tableDormant, rec.dormantKey(it), nil)
	}
}

// isDormant reports whether only the keep-untagged rule keeps an item.
func isDormant(tx *bolt.Tx, it item) bool {
	hasRecord := it.kind == kindManifest && tx.Bucket(tableUntagged).Get(it.repo.key(it.name)) != nil
	return hasRecord && leaseOf(tx, it) == nil && !isReferenced(tx, it)
}

const (
	// wakingLease is the length of the lease that WakeUntagged grants, in hours. A client that was told that a dormant
	// manifest exists therefore has time to push an index, even if the rule is shortened right afterwards.
	wakingLease = uploadLease
	// wakingBatch is how many manifests one WakeUntagged handles.
	wakingBatch = 250
)

// WakeUntagged gives a lease of 24 hours to up to 250 dormant images of a repository, beginning with those that have
// been unused for longest. It is safe at any time, because the sweep that ends such a lease applies the rule again. The
// command does nothing if the repository doesn't exist.
type WakeUntagged struct {
	Repo oci.Repo
	// UsedBefore is a cluster hour. Images that became untagged or were pulled in that hour or later stay dormant.
	UsedBefore uint32
}

func (cmd WakeUntagged) apply(c *change) (Result, error) {
	for _, it := range cmd.selected(c.tx, wakingBatch) {
		c.setDormant(it, false, 0)
		if !isReferenced(c.tx, it) {
			c.lease(it, wakingLease)
		}
	}

	return Done{}, nil
}

// selected returns up to limit of the manifests that the command wakes.
func (cmd WakeUntagged) selected(tx *bolt.Tx, limit int) []item {
	const hourBytes = 4
	repo := findRepo(tx, cmd.Repo)

	var items []item
	for _, k := range keysBelow[string](tx, tableDormant, repo.key(), limit) {
		if binary.BigEndian.Uint32([]byte(k)) >= cmd.UsedBefore {
			break
		}
		items = append(items, manifestItem(repo, hash(k[hourBytes:])))
	}
	return items
}
