package fsm

import (
	"bytes"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// hourTime estimates when the cluster will have run for a number of hours, if it runs without a pause until then.
func hourTime(tx *bolt.Tx, hour uint32) time.Time {
	left := int64(hour) - int64(readNumber(tx, keyHour))
	return time.Now().Add(time.Duration(left) * time.Hour)
}

// KeptUntil returns the earliest time at which an unreferenced manifest may be removed, or a zero time if the manifest
// is referenced. The manifest may be in the trash. It returns ErrManifestUnknown if there is no such manifest.
func (s *State) KeptUntil(r Repo, d digest.Digest) (time.Time, error) {
	return query(s, func(tx *bolt.Tx) (time.Time, error) {
		repo, h := findRepo(tx, r), string(hashOf(d))
		for _, i := range []item{{repo, kindManifest, h}, {repo.trash(), kindManifest, h}} {
			if tx.Bucket(bucketManifests).Get(i.repo.key(h)) == nil {
				continue
			}
			due := leaseOf(tx, i)
			if due == nil || i.repo == repo && isReferenced(tx, i) {
				return time.Time{}, nil
			}
			return hourTime(tx, expiryHour(due)), nil
		}
		return time.Time{}, ErrManifestUnknown
	})
}

// leaseEnd returns when the lease of an item ends, or a zero time if it has none.
func leaseEnd(tx *bolt.Tx, i item) time.Time {
	if due := leaseOf(tx, i); due != nil {
		return hourTime(tx, expiryHour(due))
	}
	return time.Time{}
}

// Reclaimable says how many bytes of blobs will be removed at the time When, unless clients use the blobs before.
type Reclaimable struct {
	When  time.Time
	Bytes int64
}

// Reclaimable returns the size of a repository's blobs that will be removed when leases end, grouped by the day of
// removal. It returns nothing for a deleted repository.
func (s *State) Reclaimable(r Repo) ([]Reclaimable, error) {
	return query(s, func(tx *bolt.Tx) ([]Reclaimable, error) {
		days := make(map[uint32]int64)
		if repo := findRepo(tx, r); repo != 0 {
			if err := reclaimable(tx, repo, days); err != nil {
				return nil, err
			}
		}
		var out []Reclaimable
		for day, sum := range days {
			out = append(out, Reclaimable{When: hourTime(tx, 24*day), Bytes: sum})
		}
		slices.SortFunc(out, func(a, b Reclaimable) int { return a.When.Compare(b.When) })
		return out, nil
	})
}

// maxForecast is how many manifests of a repository reclaimable takes into account, since it holds them in memory. If
// there are more, the result may be too low.
const maxForecast = 100_000

// reclaimable adds the size of each blob that will be removed to days, under the day of its removal.
func reclaimable(tx *bolt.Tx, r repoID, days map[uint32]int64) error {
	leased := make(map[hash]uint32) // manifests that will be removed → hour of the removal
	removal := func(h hash) (hour uint32, ok bool) {
		for _, part := range []repoID{r, r.trash()} {
			cur := tx.Bucket(bucketNeeds).Cursor()
			p := part.key(string(h))
			for k, _ := cur.Seek(p); k != nil && bytes.HasPrefix(k, p); k, _ = cur.Next() {
				end, ok := leased[hash(k[len(p)+createdBytes:])]
				if !ok {
					return 0, false
				}
				hour = max(hour, end+uploadLease)
			}
		}
		return hour, true
	}
	// An index is removed before its manifests.
	for pass, added := 0, true; added && pass < maxNested && len(leased) < maxForecast; pass++ {
		added = false
		for _, part := range []repoID{r, r.trash()} {
			p := part.key(string(kindManifest))
			cur := tx.Bucket(bucketLeases).Cursor()
			for k, due := cur.Seek(p); len(leased) < maxForecast && k != nil && bytes.HasPrefix(k, p); k, due = cur.Next() {
				h := hash(k[len(p):])
				if _, known := leased[h]; known || part == r && hasPrefix(tx, bucketTagged, r.key(string(h))) {
					continue
				}
				if hour, ok := removal(h); ok {
					leased[h], added = max(hour, expiryHour(due)), true
				}
			}
		}
	}
	for _, part := range []repoID{r, r.trash()} {
		cur := tx.Bucket(bucketLinks).Cursor()
		for k, due := cur.Seek(part.key()); k != nil && bytes.HasPrefix(k, part.key()); k, due = cur.Next() {
			if len(due) == 0 && len(leased) == 0 {
				continue // the blob is referenced by a manifest that stays
			}
			h := hash(k[repoBytes:])
			hour, ok := removal(h)
			if !ok {
				continue
			}
			if len(due) > 0 {
				hour = max(hour, expiryHour(due))
			}
			var rec blobRecord
			if err := decode(tx.Bucket(bucketBlobs).Get([]byte(h)), &rec); err != nil {
				return err
			}
			days[(hour+23)/24] += rec.Size
		}
	}
	return nil
}
