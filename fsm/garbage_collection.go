package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// A blob or a manifest stays in a repository while a tag or another manifest refers to it. After that it stays until
// its lease ends, and then a Sweep removes it. DESIGN.md has the reasons.

// The kinds of items that have leases.
const (
	kindLink     = 'b' // a blob of a repository
	kindManifest = 'm'
	kindTag      = 't' // only in the trash
	kindRepo     = 'r' // a deleted repository
)

const (
	// uploadLease is the number of hours for which a blob stays without a manifest. A client that was told that a blob
	// exists has at least half of this time to push the manifest.
	uploadLease = 24
	// sweepSize limits roughly how many items one Sweep removes, since other commands wait meanwhile.
	sweepSize = 1000
)

// item is something that can have a lease.
type item struct {
	repo repoID
	kind byte
	name string // a hash or a tag; empty for a repository
}

func (i item) key() []byte { return i.repo.key(string(i.kind), i.name) }

func parseItem(k []byte) item {
	return item{
		repo: repoID(binary.BigEndian.Uint32(k)), kind: k[repoBytes], name: string(k[repoBytes+1:]),
	}
}

// leaseBytes is the size of an encoded lease: the hour in which it ends, and the log index of the command that gave it.
// The index keeps leases that were given together next to each other in the bucket.
const leaseBytes = 12

func expiryHour(due []byte) uint32 { return binary.BigEndian.Uint32(due) }

// leaseKey returns where an item's lease is stored. A blob's lease is the value of its link, since most blobs have one.
func (i item) leaseKey() (bucket, k []byte) {
	if i.kind == kindLink {
		return bucketLinks, i.repo.key(i.name)
	}
	return bucketLeases, i.key()
}

// leaseOf returns an item's encoded lease (see leaseBytes), or nil if it has none.
func leaseOf(tx *bolt.Tx, i item) []byte {
	bucket, k := i.leaseKey()
	if due := tx.Bucket(bucket).Get(k); len(due) > 0 {
		return due
	}
	return nil
}

// lease keeps an item for some hours from now, or longer if it has a longer lease.
func (c *change) lease(i item, hours uint32) { c.leaseUntil(i, c.hour+hours) }

func (c *change) leaseUntil(i item, hour uint32) {
	if old := leaseOf(c.tx, i); old != nil {
		if expiryHour(old) >= hour {
			return
		}
		c.del(bucketDue, append(bytes.Clone(old), i.key()...))
	}
	due := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, hour), c.index)
	bucket, k := i.leaseKey()
	c.put(bucket, k, due)
	c.put(bucketDue, append(due[:leaseBytes:leaseBytes], i.key()...), nil)
}

func (c *change) endLease(i item) {
	due := leaseOf(c.tx, i)
	if due == nil {
		return
	}
	c.del(bucketDue, append(bytes.Clone(due), i.key()...))
	if bucket, k := i.leaseKey(); i.kind == kindLink {
		c.put(bucket, k, nil)
	} else {
		c.del(bucket, k)
	}
}

// isNeeded reports whether a manifest of the repository, or of its trash, references a digest. If r is a trash, only
// manifests in the trash count.
func isNeeded(tx *bolt.Tx, r repoID, h hash) bool {
	return hasPrefix(tx, bucketNeeds, r.key(string(h))) || hasPrefix(tx, bucketNeeds, r.trash().key(string(h)))
}

// Needed returns those of the blobs that a manifest references. Deleted manifests count while they can be restored. A
// sweep removes the other blobs when their leases end. Needed looks the blobs up in each repository, so its cost grows
// with the number of repositories, and not with the number of blobs in the registry.
func (s *State) Needed(blobs []digest.Digest) ([]digest.Digest, error) {
	asked := make([]hash, len(blobs))
	for i, d := range blobs {
		asked[i] = hashOf(d)
	}
	slices.Sort(asked)

	return query(s, func(tx *bolt.Tx) ([]digest.Digest, error) {
		needed := make(map[hash]bool)
		links := tx.Bucket(bucketLinks).Cursor()

		for k, _ := links.First(); k != nil; {
			repo := repoID(binary.BigEndian.Uint32(k))
			h := hash(k[repoBytes:])

			switch next, found := slices.BinarySearch(asked, h); {
			case found:
				needed[h] = needed[h] || isNeeded(tx, repo, h)
				k, _ = links.Next()
			case next < len(asked):
				k, _ = links.Seek(repo.key(string(asked[next])))
			default:
				k, _ = links.Seek((repo + 1).key())
			}
		}

		return slices.DeleteFunc(slices.Clone(blobs), func(d digest.Digest) bool { return !needed[hashOf(d)] }), nil
	})
}

// isReferenced reports whether something refers to an item of the repository, so that it needs no lease.
func isReferenced(tx *bolt.Tx, i item) bool {
	return i.kind == kindManifest && hasPrefix(tx, bucketTagged, i.repo.key(i.name)) ||
		isNeeded(tx, i.repo, hash(i.name))
}

var sweepCommands = numbered{12: Sweep{}}

// Sweep removes unreferenced items with expired leases, about a thousand at a time. Leases are counted in hours that
// the cluster has run, so that a wrong clock can't end them. Hour is the number of the current hour. A Sweep with the
// next number begins the next hour.
//
// If Before isn't 0, the sweep ignores the hours, and ends all leases that were given before the log entry Before. Repo
// limits this to the repositories of that name, deleted ones included. Trash limits it to items in the trash, and
// removes their images as Purge does. Revoked limits it to the items that a Purge has left to sweeps.
//
// A Sweep is refused with ErrConditionFailed if Before is 0 and Hour is neither the current hour nor the next. It is
// refused with ErrHeld if Before isn't 0 while a backup runs, and with ErrNameUnknown if there is no Repo.
// Answer: SweepAnswer.
type Sweep struct {
	Hour    uint32
	Before  uint64
	Repo    Repo
	Trash   bool
	Revoked bool
}

// SweepAnswer has what a sweep removed, and whether there is more to do.
type SweepAnswer struct {
	Removed int
	Freed   int64 // bytes of blobs
	More    bool
}

// apply begins the next hour if the command says so, and removes items with expired leases.
func (s Sweep) apply(c *change) (Answer, error) {
	if s.Before == 0 && s.Hour != c.hour && s.Hour != c.hour+1 {
		return nil, ErrConditionFailed
	}
	var done Collection
	c.getRecord(bucketMeta, keyCollection, &done)
	if s.Hour == c.hour+1 {
		c.hour = s.Hour
		done.Removed, done.Freed, done.Time = 0, 0, c.now
	}
	done.Time = cmp.Or(done.Time, c.now)
	var list []item
	more, err := false, error(nil)
	if held := isHeld(c.tx, c.hour, c.now); held && s.Before != 0 {
		return nil, ErrHeld
	} else if !held {
		list, more, err = c.dueItems(s)
	}
	if err != nil {
		return nil, err
	}
	before, removed := c.counts.Bytes, 0
	for n := sweepSize; len(list) > 0; list = list[1:] {
		if n <= 0 {
			more = true
			break
		}
		if due := leaseOf(c.tx, list[0]); due == nil || !s.endsLease(due, c.hour) {
			continue // this command gave it a new lease
		}
		cost, gone := c.expire(list[0], n, s.modeFor(c.tx, list[0]))
		n -= cost
		if gone {
			removed++
		} else if list[0].kind == kindRepo { // only a part of the repository was removed
			more = true
		}
	}
	freed := before - c.counts.Bytes
	done.Removed, done.TotalRemoved = done.Removed+removed, done.TotalRemoved+removed
	done.Freed, done.TotalFreed = done.Freed+freed, done.TotalFreed+freed
	c.putRecord(bucketMeta, keyCollection, &done)
	return SweepAnswer{Removed: removed, Freed: freed, More: more}, nil
}

// sweepMode says how much a sweep spares.
type sweepMode int

const (
	sweepHourly sweepMode = iota
	sweepNow              // `pier gc --now`
	sweepPurge            // the parts of a removed image get no lease
)

func (s Sweep) modeFor(tx *bolt.Tx, i item) sweepMode {
	switch {
	case s.Trash || isRevoked(tx, i):
		return sweepPurge
	case s.Before != 0:
		return sweepNow
	}
	return sweepHourly
}

// endsLease reports whether the sweep ends this encoded lease.
func (s Sweep) endsLease(due []byte, now uint32) bool {
	if s.Before != 0 {
		return binary.BigEndian.Uint64(due[4:]) < s.Before
	}
	return expiryHour(due) <= now
}

// dueItems lists items with a lease that the sweep ends, and reports whether there are more.
func (c *change) dueItems(s Sweep) (out []item, more bool, err error) {
	named := reposNamed(c.tx, s.Repo)
	if len(named) == 0 && s.Repo != "" {
		return nil, false, ErrNameUnknown
	}
	cur := c.tx.Bucket(bucketDue).Cursor()
	for k, _ := cur.First(); k != nil && (s.Before != 0 || s.endsLease(k, c.hour)); k, _ = cur.Next() {
		i := parseItem(k[leaseBytes:])
		spared := expiryHour(k) != 0 && (s.Revoked || s.Trash && i.repo == i.repo.live())
		if spared || !s.endsLease(k, c.hour) || s.Repo != "" && !named[i.repo.live()] {
			continue
		}
		if len(out) == sweepSize {
			return out, true, nil
		}
		out = append(out, i)
	}
	return out, false, nil
}

// expire ends an item's lease, and removes the item unless something refers to it. It removes at most about n records,
// and cost is their approximate number. gone reports whether the whole item was removed.
func (c *change) expire(i item, n int, mode sweepMode) (cost int, gone bool) {
	if i.kind == kindRepo {
		if cost, gone = c.removeContent(i.repo, n); gone {
			c.endLease(i)
		}
		return cost + 1, gone
	}
	c.endLease(i)
	switch i.kind {
	case kindTag:
		if _, h := c.tag(i.repo, Tag(i.name)); mode == sweepPurge {
			c.revoke(item{i.repo.live(), kindManifest, string(h)})
		}
		return 1, c.expireTag(i.repo, Tag(i.name))
	case kindLink:
		if !c.has(bucketLinks, i.repo.key(i.name)) || isReferenced(c.tx, i) {
			return 1, false
		}
		c.unlink(i.repo, hash(i.name))
		return 1, true
	}
	return c.expireManifest(i, mode)
}

// expireManifest removes a manifest after the end of its lease, unless it has another reason to stay.
func (c *change) expireManifest(i item, mode sweepMode) (cost int, gone bool) {
	h, r := hash(i.name), i.repo.live()
	var rec manifestRecord
	if !c.getRecord(bucketManifests, i.repo.key(i.name), &rec) {
		return 1, false
	}
	if i.repo == r {
		if isReferenced(c.tx, i) {
			return 1, false
		}
		if c.isRestorable(r) || mode == sweepHourly && c.wasRestored(r) || mode != sweepPurge && c.staysWithSubject(r, rec) {
			c.lease(i, c.undoOf(r))
			return 1, false
		}
	}
	c.removeManifest(i.repo, h, rec)
	c.release(r, rec.Needs)
	if !c.hasManifest(r, h) {
		c.dropAttachments(r, h, mode)
	}
	if mode == sweepPurge {
		c.revokeParts(r, h, rec)
	}
	return 1 + len(rec.Needs), true
}

// hasManifest reports whether a manifest is in a repository or in its trash.
func (c *change) hasManifest(r repoID, h hash) bool {
	return c.has(bucketManifests, r.live().key(string(h))) || c.has(bucketManifests, r.trash().key(string(h)))
}

// release gives a lease to the blobs and manifests that a removed manifest referenced, unless something else refers to
// them. It drops blobs in the trash that no other deleted manifest needs.
func (c *change) release(r repoID, needs []hash) {
	for _, h := range needs {
		if c.has(bucketLinks, r.trash().key(string(h))) && !hasPrefix(c.tx, bucketNeeds, r.trash().key(string(h))) {
			c.drop(r.trash(), h)
		}
		for _, i := range []item{{r, kindLink, string(h)}, {r, kindManifest, string(h)}} {
			if exists(c.tx, i) && !isReferenced(c.tx, i) {
				c.leaseAfterUse(i, uploadLease)
			}
		}
	}
}

func exists(tx *bolt.Tx, i item) bool {
	bucket := bucketManifests
	if i.kind == kindLink {
		bucket = bucketLinks
	}
	return tx.Bucket(bucket).Get(i.repo.key(i.name)) != nil
}

// Hour returns the number of hours that the cluster has run: see Sweep.
func (s *State) Hour() (uint32, error) {
	return query(s, func(tx *bolt.Tx) (uint32, error) { return uint32(readNumber(tx, keyHour)), nil })
}

// Collection says what sweeps have removed.
type Collection struct {
	Time                  uint64 // when the current hour began, ms since 1970
	Removed, TotalRemoved int    // blobs, manifests and tags; in this hour and in total
	Freed, TotalFreed     int64  // bytes of blobs
}

// Collection returns what sweeps have removed.
func (s *State) Collection() (Collection, error) {
	return query(s, func(tx *bolt.Tx) (Collection, error) {
		out, _, err := read[Collection](tx, bucketMeta, keyCollection)
		return out, err
	})
}

// IsSweepDue reports whether a lease has ended, so that there is something to sweep. It returns false during a backup.
func (s *State) IsSweepDue() (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		k, _ := tx.Bucket(bucketDue).Cursor().First()
		hour := uint32(readNumber(tx, keyHour))
		return k != nil && !isHeld(tx, hour, readNumber(tx, keyTime)) && expiryHour(k) <= hour, nil
	})
}
