package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// A blob or a manifest stays in a repository as long as a tag or another manifest references it. After that, it stays
// until its lease expires, and then a Sweep removes it, unless the keep-untagged rule applies; see gc_untagged.go.
// DESIGN.md explains the rules.

// These are the kinds of items that can have a lease.
const (
	kindLink     = 'b' // a blob in a repository
	kindManifest = 'm'
	kindTag      = 't' // a deleted tag
	kindRepo     = 'r' // a deleted repository
)

const (
	// uploadLease is how many hours a blob is kept while no manifest references it. A client that was told that a blob
	// exists has at least half of this time to push the manifest.
	uploadLease = 24
	// sweepSize is roughly how many items one Sweep removes. It is limited because a sweep blocks all other commands.
	sweepSize = 1000
)

// item identifies a blob, manifest, tag or repository for garbage collection.
type item struct {
	repo repoID
	kind byte
	name string // the hash of a blob or manifest, or the name of a tag; empty for a repository
}

func linkItem(repo repoID, h hash) item {
	return item{repo: repo, kind: kindLink, name: string(h)}
}

func manifestItem(repo repoID, h hash) item {
	return item{repo: repo, kind: kindManifest, name: string(h)}
}

func deletedTagItem(repo repoID, tag oci.Tag) item {
	return item{repo: repo.trash(), kind: kindTag, name: string(tag)}
}

func deletedRepoItem(repo repoID) item {
	return item{repo: repo.trash(), kind: kindRepo}
}

func (it item) key() []byte { return it.repo.key(string(it.kind), it.name) }

// parseItem is the inverse of item.key.
func parseItem(k []byte) item {
	return item{repo: leadingRepo(k), kind: k[repoBytes], name: string(k[repoBytes+1:])}
}

// leaseBytes is the size of an encoded lease: four bytes for the cluster hour in which it expires, and eight for the
// log index of the command that granted it. The index keeps leases that were granted together adjacent in tableDue.
const leaseBytes = 12

func expiryHour(lease []byte) uint32 { return binary.BigEndian.Uint32(lease) }
func grantIndex(lease []byte) uint64 { return binary.BigEndian.Uint64(lease[4:]) &^ pinFlag }

// leaseKey returns the table and the key under which an item's lease is stored. Most blobs have a lease, so a blob's
// lease is stored as the value of its entry in tableLinks instead of under a separate key.
func (it item) leaseKey() (table, k []byte) {
	if it.kind == kindLink {
		return tableLinks, it.repo.key(it.name)
	}

	return tableLeases, it.key()
}

// dueKey returns the key of an item's lease in tableDue, which sorts all leases by expiry.
func (it item) dueKey(lease []byte) []byte {
	return slices.Concat(lease, it.key())
}

// leaseOf returns an item's encoded lease, or nil if it has none.
func leaseOf(tx *bolt.Tx, it item) []byte {
	table, k := it.leaseKey()
	if lease := tx.Bucket(table).Get(k); len(lease) > 0 {
		return lease
	}

	return nil
}

// lease protects an item from garbage collection for the given number of hours. It never shortens an existing lease.
func (c *change) lease(it item, hours uint32) {
	c.leaseUntil(it, c.hour+hours)
}

func (c *change) leaseUntil(it item, hour uint32) {
	if old := leaseOf(c.tx, it); old == nil || expiryHour(old) < hour {
		c.replaceLease(it, hour, c.index)
	}
}

// replaceLease gives an item a lease with the given expiry hour and log index, whatever lease it had before.
func (c *change) replaceLease(it item, hour uint32, index uint64) {
	if old := leaseOf(c.tx, it); old != nil {
		c.del(tableDue, it.dueKey(old))
	}

	lease := binary.BigEndian.AppendUint32(nil, hour)
	lease = binary.BigEndian.AppendUint64(lease, index)

	table, k := it.leaseKey()
	c.put(table, k, lease)
	c.put(tableDue, it.dueKey(lease), nil)
}

// endLease removes an item's lease, if it has one. The item itself remains.
func (c *change) endLease(it item) {
	lease := leaseOf(c.tx, it)
	if lease == nil {
		return
	}

	c.del(tableDue, it.dueKey(lease))

	table, k := it.leaseKey()
	if it.kind == kindLink {
		c.put(table, k, nil)
	} else {
		c.del(table, k)
	}
}

// hasParent reports whether a manifest in a repository references h. To look at the deleted manifests instead, pass the
// ID of the trash.
func hasParent(tx *bolt.Tx, repo repoID, h hash) bool {
	return hasPrefix(tx, tableNeeds, repo.key(string(h)))
}

// hasTag reports whether a tag points directly at the manifest h.
func hasTag(tx *bolt.Tx, repo repoID, h hash) bool {
	return hasPrefix(tx, tableTagged, repo.key(string(h)))
}

// isNeeded reports whether a manifest in a repository or in its trash references h. If repo is the ID of a trash, only
// the deleted manifests count.
func isNeeded(tx *bolt.Tx, repo repoID, h hash) bool {
	return hasParent(tx, repo, h) || hasParent(tx, repo.trash(), h)
}

// Needed filters a list of blobs down to those that a manifest references. Deleted manifests count as long as they can
// be restored. The other blobs will be garbage collected when their leases expire.
//
// The cost of the query grows with the number of repositories, but not with the number of blobs in the registry. Needed
// fails only if the state can't be read.
func (s *State) Needed(blobs []digest.Digest) ([]digest.Digest, error) {
	candidates := make([]hash, len(blobs))
	for i, d := range blobs {
		candidates[i] = hashOf(d)
	}
	slices.Sort(candidates)

	return s.query(func(tx *bolt.Tx) ([]digest.Digest, error) {
		needed := make(map[hash]bool)
		links := tx.Bucket(tableLinks).Cursor()

		// Links are sorted by repository and hash, so the cursor can skip to the next candidate or the next repository.
		for k, _ := links.First(); k != nil; {
			repo := leadingRepo(k)
			h := hash(k[repoBytes:])

			next, found := slices.BinarySearch(candidates, h)
			switch {
			case found:
				needed[h] = needed[h] || isNeeded(tx, repo, h)
				k, _ = links.Next()
			case next < len(candidates):
				k, _ = links.Seek(repo.key(string(candidates[next])))
			default:
				k, _ = links.Seek((repo + 1).key())
			}
		}

		isUnneeded := func(d digest.Digest) bool { return !needed[hashOf(d)] }
		return slices.DeleteFunc(slices.Clone(blobs), isUnneeded), nil
	})
}

// isReferenced reports whether a tag or a manifest references an item, in which case the item needs no lease.
func isReferenced(tx *bolt.Tx, it item) bool {
	if it.kind == kindManifest && hasTag(tx, it.repo, hash(it.name)) {
		return true
	}

	return isNeeded(tx, it.repo, hash(it.name))
}

// Sweep describes one step of garbage collection, which removes unreferenced items whose leases have expired. Leases
// are measured in cluster hours, the hours that the cluster has been running, so that a wrong clock can't make them
// expire. Nodes propose it inside a SweepBatch. As a command by itself, it occurs only in old logs, and returns a
// SweepResult; see legacy_sweep.go.
//
// The command is refused with:
//   - ErrConditionFailed if Before is 0 and Hour is neither the current nor the next cluster hour
//   - ErrHeld if Before is set while a backup is running
//   - ErrNameUnknown if Repo is set and no repository has that name
type Sweep struct {
	// Hour is the current cluster hour. Passing the next hour advances the cluster to it.
	Hour uint32
	// Before is a log index. If it isn't 0, the sweep ends all leases that were granted before that index, even if they
	// haven't expired. Pinned manifests stay, and so do those that the keep-untagged rule keeps beyond the undo period.
	Before uint64
	// Repo, unless it is empty, limits the sweep to the repositories with this name, including deleted ones.
	Repo oci.Repo
	// Trash limits the sweep to the items in the trash, and removes their images completely, as Purge does.
	Trash bool
	// Revoked limits the sweep to the items whose leases a purge has revoked.
	Revoked bool
	// Untagged makes a sweep with Before ignore the keep-untagged rule. Wake the dormant images first.
	Untagged bool `level:"5"`
}

// SweepResult reports what a Sweep has removed.
type SweepResult struct {
	Removed int   // number of removed items
	Freed   int64 // total size of the blobs that left the registry, in bytes
	More    bool  // whether another Sweep is needed to finish the work
}

// run advances the cluster hour, calls remove unless a backup is running, and updates the statistics.
func (s Sweep) run(c *change, remove func(*change) (SweepResult, error)) (Result, error) {
	isForced := s.Before != 0
	startsNextHour := s.Hour == c.hour+1
	if !isForced && s.Hour != c.hour && !startsNextHour {
		return nil, ErrConditionFailed
	}

	var stats GCStats
	c.getRecord(tableMeta, keyCollection, &stats)

	if startsNextHour {
		c.hour = s.Hour
		stats.Removed = 0
		stats.Freed = 0
	}
	if startsNextHour || stats.Time == 0 {
		stats.Time = c.now
	}

	backupRunning := isHeld(c.tx, c.hour, c.now)
	if backupRunning && isForced {
		return nil, ErrHeld
	}

	var result SweepResult
	if !backupRunning {
		var err error
		result, err = remove(c)
		if err != nil {
			return nil, err
		}
	}

	stats.Removed += result.Removed
	stats.TotalRemoved += result.Removed
	stats.Freed += result.Freed
	stats.TotalFreed += result.Freed
	c.putRecord(tableMeta, keyCollection, &stats)

	return result, nil
}

// sweepMode says how aggressively a sweep removes an item.
type sweepMode int

const (
	// sweepHourly is routine garbage collection.
	sweepHourly sweepMode = iota
	// sweepNow is used by `pier storage gc --now`. It doesn't spare the manifests of a recently restored repository.
	sweepNow
	// sweepUntagged also ignores the keep-untagged rule.
	sweepUntagged
	// sweepPurge also revokes the leases of everything that only the removed item referenced.
	sweepPurge
)

func (s Sweep) modeFor(tx *bolt.Tx, it item) sweepMode {
	switch {
	case s.Trash || isRevoked(tx, it):
		return sweepPurge
	case s.Before != 0 && s.Untagged:
		return sweepUntagged
	case s.Before != 0:
		return sweepNow
	default:
		return sweepHourly
	}
}

// endsLease reports whether the sweep treats an encoded lease as expired in the given cluster hour.
func (s Sweep) endsLease(lease []byte, hour uint32) bool {
	if s.Before != 0 {
		return grantIndex(lease) < s.Before && !isPin(lease)
	}

	return expiryHour(lease) <= hour
}

// spares reports whether the sweep's Revoked or Trash option excludes an item. An item whose lease has been revoked is
// never excluded.
func (s Sweep) spares(it item, lease []byte) bool {
	if expiryHour(lease) == revokedHour {
		return false
	}

	return s.Revoked || (s.Trash && !it.repo.isTrash())
}

// selectRepos returns the repositories that the sweep's Repo option names, or ErrNameUnknown if there are none.
func (s Sweep) selectRepos(tx *bolt.Tx) (map[repoID]bool, error) {
	repos := reposNamed(tx, s.Repo)
	if s.Repo != "" && len(repos) == 0 {
		return nil, ErrNameUnknown
	}

	return repos, nil
}

// selects reports whether the sweep ends an item's lease. repos is the result of selectRepos.
func (s Sweep) selects(it item, lease []byte, hour uint32, repos map[repoID]bool) bool {
	inOtherRepo := s.Repo != "" && !repos[it.repo.live()]
	return s.endsLease(lease, hour) && !inOtherRepo && !s.spares(it, lease)
}

// stopsAt reports whether the sweep selects neither this lease nor any that follows it in tableDue.
func (s Sweep) stopsAt(lease []byte, hour uint32) bool {
	if s.Revoked {
		return expiryHour(lease) != revokedHour
	}

	return s.Before == 0 && !s.endsLease(lease, hour)
}

// expire ends an item's lease, and removes the item unless it is still referenced. It returns roughly how many records
// it removed, and whether the item is gone. A repository with more records than the budget allows is only partly
// removed, and keeps its lease so that the next sweep continues the work.
func (c *change) expire(it item, budget int, mode sweepMode) (cost int, gone bool) {
	if it.kind == kindRepo {
		cost, gone = c.removeContent(it.repo, budget)
		if gone {
			c.endLease(it)
		}
		return cost + 1, gone
	}

	c.endLease(it)

	switch it.kind {
	case kindTag:
		if mode == sweepPurge {
			_, manifest := c.tag(it.repo, oci.Tag(it.name))
			c.revoke(manifestItem(it.repo.live(), manifest))
		}
		return 1, c.expireTag(it.repo, oci.Tag(it.name))

	case kindLink:
		if !c.hasLink(it.repo, hash(it.name)) || isReferenced(c.tx, it) {
			return 1, false
		}
		c.unlink(it.repo, hash(it.name))
		return 1, true

	default:
		return c.expireManifest(it, mode)
	}
}

// expireManifest removes a manifest whose lease has ended, unless it is referenced or entitled to a new lease.
func (c *change) expireManifest(it item, mode sweepMode) (cost int, gone bool) {
	repo := it.repo.live()
	h := hash(it.name)

	var manifest manifestRecord
	if !c.getRecord(tableManifests, it.repo.key(it.name), &manifest) {
		return 1, false
	}

	if !it.repo.isTrash() {
		if isReferenced(c.tx, it) || c.keepByRule(it, mode) {
			return 1, false
		}
		if mode != sweepPurge && c.restsOnSubject(it, manifest) {
			return 1, false
		}
		if c.getsNewLease(repo, manifest, mode) {
			c.lease(it, c.undoOf(repo))
			return 1, false
		}
	}

	c.removeManifest(it.repo, h, manifest)
	c.release(repo, manifest.Needs)

	// A manifest can be in the repository and in the trash at once. Its attachments remain until both are gone.
	if !c.hasManifest(repo, h) {
		c.dropAttachments(repo, h, mode)
	}
	if mode == sweepPurge {
		c.revokeParts(repo, h, manifest)
	}

	return 1 + len(manifest.Needs), true
}

// getsNewLease reports whether a sweep renews the lease of an unreferenced manifest instead of removing the manifest.
func (c *change) getsNewLease(repo repoID, manifest manifestRecord, mode sweepMode) bool {
	if c.isRestorable(repo) {
		return true
	}
	if mode == sweepHourly && c.hour < c.sparedUntil(repo) {
		return true
	}

	return mode != sweepPurge && c.staysWithSubject(repo, manifest)
}

// hasManifest reports whether a manifest is in a repository or in its trash.
func (c *change) hasManifest(repo repoID, h hash) bool {
	return c.has(tableManifests, repo.live().key(string(h))) || c.has(tableManifests, repo.trash().key(string(h)))
}

// release takes care of the blobs and manifests that a removed manifest referenced. Those that are now unreferenced get
// a lease, except for blobs that are already in the trash, which are dropped.
func (c *change) release(repo repoID, references []hash) {
	for _, h := range references {
		if c.hasLink(repo.trash(), h) && !hasParent(c.tx, repo.trash(), h) {
			c.drop(repo.trash(), h)
		}

		for _, it := range []item{linkItem(repo, h), manifestItem(repo, h)} {
			if !exists(c.tx, it) || isReferenced(c.tx, it) {
				continue
			}

			c.leaseAfterUse(it, uploadLease)
			if it.kind == kindManifest && !c.has(tableUntagged, repo.key(it.name)) {
				c.noteUntagged(it, IndexRemoved, "")
			}
		}
	}
}

// exists reports whether the state contains an item, which must be a blob or a manifest.
func exists(tx *bolt.Tx, it item) bool {
	table := tableManifests
	if it.kind == kindLink {
		table = tableLinks
	}

	return tx.Bucket(table).Get(it.repo.key(it.name)) != nil
}

// Hour returns the cluster hour: the number of hours that the cluster has been running. Garbage collection measures
// time in cluster hours. Hour fails only if the state can't be read.
func (s *State) Hour() (uint32, error) {
	return s.query(func(tx *bolt.Tx) (uint32, error) {
		return readHour(tx), nil
	})
}

func readHour(tx *bolt.Tx) uint32 {
	return uint32(readNumber(tx, keyHour))
}

// GCStats holds the statistics of garbage collection.
type GCStats struct {
	// Time is when the current cluster hour began, in Unix milliseconds.
	Time uint64
	// Removed counts the blobs, manifests and tags that were removed in this hour. TotalRemoved is the all-time total.
	Removed, TotalRemoved int
	// Freed is the size in bytes of the blobs that were removed in this hour. TotalFreed is the all-time total.
	Freed, TotalFreed int64
}

// GCStats returns the statistics of garbage collection. It fails only if the state can't be read.
func (s *State) GCStats() (GCStats, error) {
	return s.record[GCStats](tableMeta, keyCollection)
}

// SweepRemoves reports whether a routine sweep in the given cluster hour would remove anything, rather than only end
// leases. It fails only if the state can't be read.
func (s *State) SweepRemoves(hour uint32) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		r := newRemovals(tx, 0)
		r.hour = hour

		cursor := tx.Bucket(tableDue).Cursor()
		for k, _ := cursor.First(); k != nil && expiryHour(k) <= hour; k, _ = cursor.Next() {
			if !r.outlastsLease(parseItem(k[leaseBytes:])) {
				return true, r.err
			}
		}
		return false, r.err
	})
}

// outlastsLease reports whether a routine sweep keeps an item whose lease has ended. In doubt, it returns false.
func (c *change) outlastsLease(it item) bool {
	switch {
	case it.repo.isTrash() || isRevoked(c.tx, it):
		return false
	case isReferenced(c.tx, it) || c.hour < c.protectionOf(it).until:
		return true
	}

	var manifest manifestRecord
	isManifest := it.kind == kindManifest && c.getRecord(tableManifests, it.repo.key(it.name), &manifest)
	return isManifest && c.getsNewLease(it.repo, manifest, sweepHourly)
}

// IsSweepDue reports whether garbage collection has work to do: a lease has expired, and no backup is running. It fails
// only if the state can't be read.
func (s *State) IsSweepDue() (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		earliest, _ := tx.Bucket(tableDue).Cursor().First()
		if earliest == nil {
			return false, nil
		}

		hour := readHour(tx)
		backupRunning := isHeld(tx, hour, readNumber(tx, keyTime))
		return !backupRunning && expiryHour(earliest) <= hour, nil
	})
}
