package fsm

import (
	"bytes"
	"math"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

const (
	// neverRemoved is the removal hour of an item that garbage collection keeps.
	neverRemoved = math.MaxUint32
	// maxRemovalDepth protects the stack. Sweeps remove one level of nested manifests a day, so content below this
	// depth stays for more than 27 years.
	maxRemovalDepth = 10_000
)

// removals predicts the cluster hours in which sweeps will remove the items of one repository, if clients leave them
// alone. It applies the sweep's rules through a change that only reads. Check its err field after use.
type removals struct {
	*change
	id    repoID
	known map[item]uint32 // the manifests that have been examined
	held  map[item]bool   // the results of isHeldByRule for manifests
	depth int
}

func newRemovals(tx *bolt.Tx, repo repoID) *removals {
	w := &writer{tx: tx}
	reader := &change{
		writer: w,
		quotas: quotas{writer: w, hasPolicies: hasPrefix(tx, tablePolicies, nil)},
		hour:   readHour(tx),
		repos:  make(map[repoID]*openRepo),
	}

	return &removals{change: reader, id: repo, known: make(map[item]uint32), held: make(map[item]bool)}
}

// hourOf returns when an existing blob or manifest will be removed. The result is revokedHour if a purge is removing
// the item, and neverRemoved if a tag or a pin keeps it. It is at least foreverHour if the item stays for any reason.
func (r *removals) hourOf(it item) uint32 {
	if it.kind == kindLink {
		return r.lastExpiry(it)
	}
	if hour, ok := r.known[it]; ok {
		return hour
	}
	if r.depth == maxRemovalDepth {
		return neverRemoved
	}

	// Manifests that wait for each other in a cycle all stay.
	r.known[it] = neverRemoved

	r.depth++
	hour := r.manifestHour(it)
	r.depth--

	r.known[it] = hour
	return hour
}

// manifestHour follows expireManifest through the renewals of a manifest's lease.
func (r *removals) manifestHour(it item) uint32 {
	if it.repo.isTrash() {
		return r.expiry(it)
	}

	hour := r.lastExpiry(it)
	if hour == neverRemoved || hour == revokedHour {
		return hour
	}

	hour = max(hour, r.protectionOf(it).until)
	if isDormant(r.tx, it) {
		hour = max(hour, r.hour+1+wakingLease) // The image is woken in the next hour at the earliest.
	}

	renewedUntil := r.sparedUntil(r.id)
	if manifest := r.attachment(it); r.staysWithSubject(r.id, manifest) {
		subjectHour := r.subjectHour(manifest.Subject)
		if subjectHour == neverRemoved || subjectHour == revokedHour {
			return subjectHour
		}

		switch {
		case hour > subjectHour || r.expiresAfter(it, manifest.Subject, subjectHour):
		case r.restsOnSubject(it, manifest):
			hour = max(subjectHour+uploadLease, r.pulledUntil(it))
		default:
			renewedUntil = max(renewedUntil, subjectHour+1)
		}
	}

	if hour < renewedUntil {
		undo := r.undoOf(r.id)
		renewals := (renewedUntil - hour + undo - 1) / undo
		hour += renewals * undo
	}

	return hour
}

// expiresAfter reports whether an attachment's lease comes after the lease that ends its subject in the given hour.
// Within an hour, sweeps end leases in the order in which they were granted.
func (r *removals) expiresAfter(attachment item, subject hash, hour uint32) bool {
	live := leaseOf(r.tx, manifestItem(r.id, subject))
	trashed := leaseOf(r.tx, manifestItem(r.id.trash(), subject))
	last := laterPosition(live, trashed)

	return last != nil && expiryHour(last) == hour && bytes.Compare(leaseOf(r.tx, attachment), last) > 0
}

// expiry returns when an item's current lease ends, or the current hour if it has none.
func (r *removals) expiry(it item) uint32 {
	lease := leaseOf(r.tx, it)

	switch {
	case lease == nil:
		return max(r.hour, revokedHour+1)
	case isPin(lease):
		return neverRemoved
	case expiryHour(lease) == revokedHour:
		return revokedHour
	default:
		return max(expiryHour(lease), r.hour)
	}
}

// lastExpiry returns when an item will have neither a reference nor a lease.
func (r *removals) lastExpiry(it item) uint32 {
	untagged, hasTags := r.tagsHour(it)
	if untagged == neverRemoved {
		return neverRemoved
	}

	released, hasParents := r.parentsHour(it)
	if released == neverRemoved {
		return neverRemoved
	}

	hour := r.expiry(it)
	isReferenced := hasTags || hasParents
	if hour == neverRemoved || !isReferenced {
		return hour
	}

	// A purge grants no leases, and a blob in the trash goes with its last manifest.
	if max(untagged, released) == revokedHour || it.repo.isTrash() {
		return released
	}

	if hasTags {
		hour = max(hour, untagged+r.undoOf(r.id))
	}
	if released >= untagged {
		hour = max(hour, released+uploadLease)
	}

	return max(hour, r.pulledUntil(it))
}

// tagsHour returns when an item will lose its last tag. Sweeps only remove the tags that dropAttachments does.
func (r *removals) tagsHour(it item) (hour uint32, found bool) {
	if it.kind != kindManifest {
		return 0, false
	}

	keyPrefix := it.repo.key(it.name)
	cursor := r.tx.Bucket(tableTagged).Cursor()

	for k, _ := cursor.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix) && hour != neverRemoved; k, _ = cursor.Next() {
		tag := oci.Tag(k[len(keyPrefix):])
		subject, ok := SubjectOfTag(tag)
		if !ok {
			return neverRemoved, true
		}

		hour = max(hour, r.subjectHour(hashOf(subject)))
		found = true
	}

	return hour, found
}

// parentsHour returns when the last manifest that references an item will be removed.
func (r *removals) parentsHour(it item) (hour uint32, found bool) {
	cursor := r.tx.Bucket(tableNeeds).Cursor()

	for location := it.repo; location <= it.repo.trash(); location++ {
		keyPrefix := location.key(it.name)

		for k, _ := cursor.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Next() {
			parent := manifestItem(location, hash(k[len(keyPrefix)+createdBytes:]))
			hour = max(hour, r.hourOf(parent))
			if hour == neverRemoved {
				return neverRemoved, true
			}
			found = true
		}
	}

	return hour, found
}

// subjectHour returns when a manifest will have left both the repository and its trash, which releases its attachments.
// That never happens to a manifest that isn't there.
func (r *removals) subjectHour(h hash) uint32 {
	if !r.hasManifest(r.id, h) {
		return neverRemoved
	}

	var hour uint32
	for _, it := range []item{manifestItem(r.id, h), manifestItem(r.id.trash(), h)} {
		if exists(r.tx, it) {
			hour = max(hour, r.hourOf(it))
		}
	}

	return hour
}

// attachment returns a manifest's record if it has a subject. Otherwise it doesn't decode the references, which can be
// thousands.
func (r *removals) attachment(it item) manifestRecord {
	if r.subjectOf(it) == "" {
		return manifestRecord{}
	}
	return r.manifest(hash(it.name))
}

// isHeldByRule reports whether an item belongs to an image that the keep-untagged rule keeps from forced sweeps. Call
// it only if hourOf isn't neverRemoved.
func (r *removals) isHeldByRule(it item) bool {
	if it.repo.isTrash() || r.depth == maxRemovalDepth {
		return false
	}
	if it.kind == kindLink {
		return r.hasHeldOwner(it)
	}
	if isHeld, ok := r.held[it]; ok {
		return isHeld
	}

	r.held[it] = false // This ends a cycle.
	r.depth++
	r.held[it] = r.protectionOf(it).beyondUndo || r.hasHeldOwner(it)
	r.depth--

	return r.held[it]
}

// hasHeldOwner applies isHeldByRule to the manifests that reference an item, and to those that it is attached to.
func (r *removals) hasHeldOwner(it item) bool {
	isHeld := func(h hash) bool {
		owner := manifestItem(r.id, h)
		return exists(r.tx, owner) && r.isHeldByRule(owner)
	}
	keyPrefix := r.id.key(it.name)

	parents := r.tx.Bucket(tableNeeds).Cursor()
	for k, _ := parents.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, _ = parents.Next() {
		if isHeld(hash(k[len(keyPrefix)+createdBytes:])) {
			return true
		}
	}
	if it.kind != kindManifest {
		return false
	}

	for _, tag := range keysBelow[oci.Tag](r.tx, tableTagged, keyPrefix, maxParents) {
		if subject, ok := SubjectOfTag(tag); ok && isHeld(hashOf(subject)) {
			return true
		}
	}
	return isHeld(r.subjectOf(it))
}
