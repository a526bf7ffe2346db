package fsm

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// hourTime estimates the wall-clock time of a cluster hour, assuming that the cluster keeps running until then. It
// returns the zero time from foreverHour on.
func hourTime(tx *bolt.Tx, hour uint32) time.Time {
	if hour >= foreverHour {
		return time.Time{}
	}

	hoursLeft := int64(hour) - int64(readNumber(tx, keyHour))
	return time.Now().Add(time.Duration(hoursLeft) * time.Hour)
}

// KeptUntil estimates the earliest time at which garbage collection may remove an unreferenced or deleted manifest. It
// returns the zero time if the manifest is pinned, referenced or kept forever, and ErrManifestUnknown if it is neither
// in the repository nor in its trash.
func (s *State) KeptUntil(name oci.Repo, d digest.Digest) (time.Time, error) {
	return s.query(func(tx *bolt.Tx) (time.Time, error) {
		repo := findRepo(tx, name)
		h := hashOf(d)

		if live := manifestItem(repo, h); exists(tx, live) {
			if isReferenced(tx, live) {
				return time.Time{}, nil
			}

			r := newRemovals(tx, repo)
			hour := max(r.hourOf(live), r.hour)
			return hourTime(tx, hour), r.err
		}

		if trashed := manifestItem(repo.trash(), h); exists(tx, trashed) {
			return leaseEnd(tx, trashed), nil
		}

		return time.Time{}, ErrManifestUnknown
	})
}

// leaseEnd estimates when an item's lease expires. It returns the zero time if the item has no lease or is pinned.
func leaseEnd(tx *bolt.Tx, it item) time.Time {
	lease := leaseOf(tx, it)
	if lease == nil || isPin(lease) {
		return time.Time{}
	}

	return hourTime(tx, expiryHour(lease))
}

// Reclaimable is an amount of blob data that garbage collection will remove from a repository at a certain time, unless
// clients use the blobs before then.
type Reclaimable struct {
	Repo oci.Repo
	// When is zero if the blobs stay until somebody deletes their images, or changes the keep-untagged rule.
	When time.Time
	// Untagged reports that the blobs belong to images that the keep-untagged rule keeps from forced sweeps.
	Untagged bool
	// Bytes is the size of the blobs that leave the registry, which frees their space.
	Bytes int64
	// Shared is the size in bytes of the blobs that remain in other repositories.
	Shared int64
}

// Reclaimable forecasts what garbage collection will remove from a repository, earliest first. The list is empty for a
// deleted repository. Reclaimable fails only if the state can't be read.
func (s *State) Reclaimable(name oci.Repo) ([]Reclaimable, error) {
	return s.query(func(tx *bolt.Tx) ([]Reclaimable, error) {
		repo := findRepo(tx, name)
		if repo == 0 {
			return nil, nil
		}

		return s.reclaimable(context.Background(), tx, []repoID{repo}, nil)
	})
}

// ReclaimableBySweep forecasts what sweeps with the given Sweep.Repo will remove, earliest first. That includes deleted
// repositories. If include isn't nil, only the repositories for which it returns true count; it must not query the
// state. ReclaimableBySweep returns ErrNameUnknown if no repository has the name, and fails if ctx ends.
func (s *State) ReclaimableBySweep(
	ctx context.Context, name oci.Repo, include func(oci.Repo) bool,
) ([]Reclaimable, error) {
	return s.query(func(tx *bolt.Tx) ([]Reclaimable, error) {
		named, err := Sweep{Repo: name}.selectRepos(tx)
		if err != nil {
			return nil, nameUnknown(name)
		}

		repos := slices.Sorted(maps.Keys(named))
		if name == "" {
			for _, k := range keysBelow[string](tx, tableRepos, nil, math.MaxInt) {
				repos = append(repos, trailingRepo(k))
			}
		}

		return s.reclaimable(ctx, tx, repos, include)
	})
}

// reclaimable combines the forecasts of repositories. A blob that several of them share is freed by the last one.
func (s *State) reclaimable(
	ctx context.Context, tx *bolt.Tx, repos []repoID, include func(oci.Repo) bool,
) ([]Reclaimable, error) {
	sum := forecastSum{amounts: make(map[removalSlot]Reclaimable), shared: make(map[hash]sharedRemoval)}

	for _, repo := range repos {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		r := newRemovals(tx, repo)
		name := r.repo(repo).Name
		if include != nil && !include(name) {
			continue
		}

		f, err := s.forecastOf(r)
		if err != nil {
			return nil, err
		}
		sum.addRepo(name, f)
	}

	return sum.list(tx)
}

// repoForecast lists the blobs that will leave one repository. It doesn't change once it is cached.
type repoForecast struct {
	basis forecastBasis
	index uint64 // log index of the state from which the forecast was computed

	exclusive []blobFingerprint     // the blobs that no other repository has
	bytes     map[blobRemoval]int64 // their total size
	// shared holds the other blobs. Each query checks again who else has them.
	shared map[hash]blobRemoval
}

// blobRemoval says when a blob will leave a repository, and whether the keep-untagged rule holds it until then.
type blobRemoval struct {
	hour     uint32
	untagged bool
}

// memory estimates the size of the forecast in bytes.
func (f *repoForecast) memory() int {
	return 400 + 8*cap(f.exclusive) + 32*len(f.bytes) + 96*len(f.shared)
}

// forecastOf returns the forecast of a repository, from the cache if possible.
func (s *State) forecastOf(r *removals) (*repoForecast, error) {
	repo := r.repo(r.id)
	policy := r.policyOf(repo.Name)
	basis := forecastBasis{
		file:         r.tx.DB(),
		hour:         r.hour,
		undo:         policy.undo(),
		keepUntagged: policy.KeepUntagged,
		isMirrored:   hasUpstream(r.tx, repo.Upstream),
	}

	index := readNumber(r.tx, keyApplied)
	if cached := s.applier.forecasts.get(r.id, basis, index); cached != nil {
		return cached, r.err
	}

	hourOf := r.hourOf
	mayBeHeld := repo.Deleted == 0 && hasPrefix(r.tx, tableUntagged, r.id.key())
	if repo.Deleted != 0 {
		expiry := r.expiry(deletedRepoItem(r.id))
		hourOf = func(item) uint32 { return expiry }
	}

	f := &repoForecast{basis: basis, index: index, bytes: make(map[blobRemoval]int64), shared: make(map[hash]blobRemoval)}
	cursor := r.tx.Bucket(tableLinks).Cursor()

	for k, _ := cursor.Seek(r.id.key()); k != nil && leadingRepo(k).live() == r.id; k, _ = cursor.Next() {
		h := hash(k[repoBytes:])
		it := linkItem(leadingRepo(k), h)

		hour := max(hourOf(it), r.hour)
		if hour == neverRemoved {
			continue
		}
		when := blobRemoval{hour: min(hour, foreverHour), untagged: mayBeHeld && r.isHeldByRule(it)}

		var blob blobRecord
		r.getRecord(tableBlobs, []byte(h), &blob)
		if blob.Links > 1 {
			f.shared[h] = when
			continue
		}

		f.exclusive = append(f.exclusive, h.fingerprint())
		f.bytes[when] += blob.Size
	}
	if r.err != nil {
		return nil, r.err
	}

	s.applier.forecasts.put(r.id, f)
	return f, nil
}

// forecastSum adds up the forecasts of several repositories.
type forecastSum struct {
	amounts map[removalSlot]Reclaimable
	shared  map[hash]sharedRemoval
}

type removalSlot struct {
	repo oci.Repo
	blobRemoval
}

// sharedRemoval says how many repositories will lose a blob, and which of them is the last.
type sharedRemoval struct {
	links uint64
	last  removalSlot
}

func (s forecastSum) add(slot removalSlot, freed, shared int64) {
	amount := s.amounts[slot]
	amount.Bytes += freed
	amount.Shared += shared
	s.amounts[slot] = amount
}

func (s forecastSum) addRepo(name oci.Repo, f *repoForecast) {
	for when, size := range f.bytes {
		s.add(removalSlot{repo: name, blobRemoval: when}, size, 0)
	}

	for h, when := range f.shared {
		shared := s.shared[h]
		shared.links++

		isHeld := when.untagged || shared.last.untagged
		if when.hour >= shared.last.hour {
			shared.last = removalSlot{repo: name, blobRemoval: when}
		}
		shared.last.untagged = isHeld
		s.shared[h] = shared
	}
}

// list decides which shared blobs will be freed, and returns the amounts, earliest first.
func (s forecastSum) list(tx *bolt.Tx) ([]Reclaimable, error) {
	for h, shared := range s.shared {
		blob, _, err := read[blobRecord](tx, tableBlobs, []byte(h))
		if err != nil {
			return nil, err
		}

		if shared.links == blob.Links {
			s.add(shared.last, blob.Size, 0)
		} else {
			s.add(shared.last, 0, blob.Size)
		}
	}

	byHour := func(a, b removalSlot) int { return cmp.Compare(a.hour, b.hour) }

	var list []Reclaimable
	for _, slot := range slices.SortedFunc(maps.Keys(s.amounts), byHour) {
		amount := s.amounts[slot]
		amount.Repo = slot.repo
		amount.When = hourTime(tx, slot.hour)
		amount.Untagged = slot.untagged
		list = append(list, amount)
	}

	return list, nil
}
