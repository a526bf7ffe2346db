package fsm

import (
	"bytes"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// hourTime estimates the wall-clock time of a cluster hour, assuming that the cluster keeps running until then.
func hourTime(tx *bolt.Tx, hour uint32) time.Time {
	hoursLeft := int64(hour) - int64(readNumber(tx, keyHour))
	return time.Now().Add(time.Duration(hoursLeft) * time.Hour)
}

// KeptUntil estimates the earliest time at which garbage collection may remove an unreferenced or deleted manifest. It
// returns the zero time if the manifest is pinned or still referenced, and ErrManifestUnknown if it is neither in the
// repository nor in its trash.
func (s *State) KeptUntil(name Repo, d digest.Digest) (time.Time, error) {
	return query(s, func(tx *bolt.Tx) (time.Time, error) {
		repo := findRepo(tx, name)
		h := hashOf(d)

		if live := manifestItem(repo, h); exists(tx, live) {
			if isReferenced(tx, live) {
				return time.Time{}, nil
			}
			return leaseEnd(tx, live), nil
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

// Reclaimable is an amount of blob data that garbage collection will remove by a certain time, unless clients use the
// blobs before then.
type Reclaimable struct {
	When  time.Time
	Bytes int64
}

// Reclaimable forecasts how much blob data garbage collection will remove from a repository, grouped by day, earliest
// first. The list is empty for a deleted repository. Reclaimable fails only if the state can't be read.
func (s *State) Reclaimable(name Repo) ([]Reclaimable, error) {
	return query(s, func(tx *bolt.Tx) ([]Reclaimable, error) {
		repo := findRepo(tx, name)
		if repo == 0 {
			return nil, nil
		}

		bytesByDay, err := newForecast(tx, repo).bytesByDay()
		if err != nil {
			return nil, err
		}

		var days []Reclaimable
		for day, size := range bytesByDay {
			days = append(days, Reclaimable{When: hourTime(tx, 24*day), Bytes: size})
		}
		slices.SortFunc(days, func(a, b Reclaimable) int { return a.When.Compare(b.When) })

		return days, nil
	})
}

// maxForecast limits how many manifests a forecast holds in memory. If more are going to expire, the forecast may be
// too low.
const maxForecast = 100_000

// forecast predicts what garbage collection will remove from a repository and its trash.
type forecast struct {
	tx   *bolt.Tx
	repo repoID
	// expiring maps each manifest that is going to be removed to the cluster hour of its removal.
	expiring map[hash]uint32
}

func newForecast(tx *bolt.Tx, repo repoID) forecast {
	f := forecast{tx: tx, repo: repo, expiring: make(map[hash]uint32)}

	// A manifest is only removed after the indexes that list it, so each level of nesting may take another round.
	for range maxNested {
		known := len(f.expiring)
		f.addExpiringManifests(repo)
		f.addExpiringManifests(repo.trash())

		if len(f.expiring) == known {
			break
		}
	}

	return f
}

// addExpiringManifests adds a manifest to f.expiring if it has a lease and is referenced by nothing except other
// expiring manifests. location is the ID of the repository or of its trash.
func (f forecast) addExpiringManifests(location repoID) {
	keyPrefix := location.key(string(kindManifest))

	cursor := f.tx.Bucket(bucketLeases).Cursor()
	for k, lease := cursor.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, lease = cursor.Next() {
		if len(f.expiring) >= maxForecast {
			return
		}

		h := hash(k[len(keyPrefix):])
		if _, known := f.expiring[h]; known || isPinned(f.tx, manifestItem(f.repo, h)) {
			continue
		}
		if !location.isTrash() && hasTag(f.tx, location, h) {
			continue
		}

		if hour, ok := f.earliestRemoval(h); ok {
			f.expiring[h] = max(hour, expiryHour(lease))
		}
	}
}

// earliestRemoval returns the earliest cluster hour in which h can be removed, given when the manifests that reference
// h will expire. It returns false if one of those manifests isn't known to expire.
func (f forecast) earliestRemoval(h hash) (hour uint32, ok bool) {
	for _, location := range []repoID{f.repo, f.repo.trash()} {
		keyPrefix := location.key(string(h))

		cursor := f.tx.Bucket(bucketNeeds).Cursor()
		for k, _ := cursor.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Next() {
			parentRemoval, expires := f.expiring[hash(k[len(keyPrefix)+createdBytes:])]
			if !expires {
				return 0, false
			}
			hour = max(hour, parentRemoval+uploadLease)
		}
	}

	return hour, true
}

// bytesByDay adds up the sizes of the blobs that will be removed. The keys are cluster hours divided by 24, rounded up.
func (f forecast) bytesByDay() (map[uint32]int64, error) {
	sizes := make(map[uint32]int64)

	for _, location := range []repoID{f.repo, f.repo.trash()} {
		keyPrefix := location.key()

		cursor := f.tx.Bucket(bucketLinks).Cursor()
		for k, lease := cursor.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, lease = cursor.Next() {
			// A blob without a lease is referenced by a manifest, so it stays if no manifest expires.
			if len(lease) == 0 && len(f.expiring) == 0 {
				continue
			}

			h := hash(k[repoBytes:])
			hour, ok := f.earliestRemoval(h)
			if !ok {
				continue
			}
			if len(lease) > 0 {
				hour = max(hour, expiryHour(lease))
			}

			var blob blobRecord
			if err := decode(f.tx.Bucket(bucketBlobs).Get([]byte(h)), &blob); err != nil {
				return nil, err
			}
			sizes[(hour+23)/24] += blob.Size
		}
	}

	return sizes, nil
}
