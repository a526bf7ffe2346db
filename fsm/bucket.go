package fsm

import (
	"errors"
	"math"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// The files bucket*.go record what the registry's S3 bucket holds. images/bucket/DESIGN.md explains the numbered rules.

// BucketSettings says where the bucket is, and how it is used. The credentials are in each node's environment.
type BucketSettings struct {
	URL, Endpoint, Region, Addressing string
	// Redirect is the endpoint from which clients download large blobs, or empty if the nodes send all blobs.
	Redirect string
	// EncryptTo lists the age recipients of the snapshots.
	EncryptTo []string
}

// Bucket is the stored description of the bucket. After its removal, only ID and Since still matter.
type Bucket struct {
	Settings BucketSettings
	// ID is the content of the marker in the bucket.
	ID   string
	Mode model.BucketMode
	// Reason says why the bucket is paused.
	Reason string
	// Since is the log index of the last change to this record.
	Since uint64
	// Created is when the bucket got its ID, in Unix milliseconds.
	Created uint64
}

// BucketWork holds the bucket's totals, and the progress of the leader's work.
type BucketWork struct {
	Stored, Suspect, Retired ObjectTotal
	// MinUploadIndex is the log index before which an upload must not have begun (rule 2).
	MinUploadIndex uint64

	// Snapshot describes the newest snapshot.
	Snapshot RecordSnapshot
	// SnapshotRequestIndex is the log index of the last request for another snapshot.
	SnapshotRequestIndex uint64

	// Cleanup describes the last deletion of objects.
	Cleanup RecordCleanup
	// DeleteEarly lists the parts of the log whose retired objects skip their seven days.
	DeleteEarly []LogRange
}

// ObjectTotal is the number and the size in bytes of some objects.
type ObjectTotal struct{ Count, Bytes int64 }

func (t *ObjectTotal) add(count, size int64) {
	t.Count += count
	t.Bytes += count * size
}

// LogRange stands for the log indexes that are greater than After, and at most Through.
type LogRange struct{ After, Through uint64 }

func (w *writer) bucket() (bucket Bucket) {
	w.getRecord(tableMeta, keyBucket, &bucket)
	return bucket
}

func (w *writer) updateWork(update func(*BucketWork)) {
	var work BucketWork
	w.getRecord(tableMeta, keyBucketWork, &work)
	update(&work)
	w.putRecord(tableMeta, keyBucketWork, &work)
}

// ChangeBucket replaces the bucket's record. It is refused with ErrBucketChanged unless Bucket.Since has the stored
// value. Only DropObjects can remove the bucket.
type ChangeBucket struct {
	Bucket Bucket
}

func (cmd ChangeBucket) apply(c *change) (Result, error) {
	old := c.bucket()
	next := cmd.Bucket
	if next.Since != old.Since {
		return nil, ErrBucketChanged
	}
	if next.Mode == model.NoBucket {
		return nil, ErrCommandInvalid
	}

	next.Since = c.index
	if next.ID != old.ID {
		next.Created = c.now
	}
	c.putRecord(tableMeta, keyBucket, &next)

	// Earlier uploads and snapshots may have gone to another place.
	c.updateWork(func(work *BucketWork) {
		work.MinUploadIndex = c.index
		work.SnapshotRequestIndex = c.index
		work.Snapshot.Index = 0
	})
	return Done{}, nil
}

// pauseBucket keeps a restored state from changing a bucket that the original cluster may still use (rule 7).
func (w *writer) pauseBucket() {
	if bucket := w.bucket(); bucket.Mode != model.NoBucket {
		bucket.Mode = model.BucketPaused
		bucket.Reason = "this cluster was restored or recovered"
		w.putRecord(tableMeta, keyBucket, &bucket)
	}
}

// ForgetBucket removes the bucket's settings and records from the state of a full backup. It bypasses the log, so call
// it only while Raft isn't running. It fails if the state file can't be written.
func (m *Machine) ForgetBucket() error {
	if bucket, err := m.Bucket(); bucket.ID == "" {
		return err
	}

	return m.updateOffline(func(w *writer) {
		for _, table := range [][]byte{tableObjects, tableRetired, tableNotices} {
			for _, k := range keysBelow[string](w.tx, table, nil, math.MaxInt) {
				w.del(table, []byte(k))
			}
		}

		for _, h := range keysBelow[hash](w.tx, tableMeta, uncheckedKey(""), math.MaxInt) {
			w.del(tableMeta, uncheckedKey(h))
		}

		w.del(tableMeta, keyBucket)
		w.del(tableMeta, keyBucketWork)
	})
}

// AdoptObjects adds stored objects to the state of a snapshot, whose blobs were uploaded after the state was copied.
// Like ForgetBucket, it bypasses the log, and fails if the state file can't be written.
func (m *Machine) AdoptObjects(objects []Object) error {
	return m.updateOffline(func(w *writer) {
		for _, object := range objects {
			h := hashOf(object.Key.Digest())
			w.takeObject(h)
			w.recordObject(h, object)
		}
	})
}

// RecordNotices changes which notices in the bucket the cluster knows (rule 6).
type RecordNotices struct {
	Add, Remove []string
}

func (cmd RecordNotices) apply(c *change) (Result, error) {
	if slices.ContainsFunc(cmd.Add, func(name string) bool { return checkID(name) != nil }) {
		return nil, ErrIDInvalid
	}

	for _, name := range cmd.Add {
		c.putRecord(tableNotices, []byte(name), c.hour)
	}
	for _, name := range cmd.Remove {
		c.del(tableNotices, []byte(name))
	}
	return Done{}, nil
}

// maxEarlyRanges limits BucketWork.DeleteEarly. Beyond that number, the last range grows.
const maxEarlyRanges = 100

// HurryBucket brings the leader's work forward.
type HurryBucket struct {
	// Now asks for a snapshot at once, followed by any early deletions.
	Now bool
	// RetiredAfter, unless it is 0, hurries the deletion of the objects that were retired after this log index.
	RetiredAfter uint64
}

func (cmd HurryBucket) apply(c *change) (Result, error) {
	c.updateWork(func(work *BucketWork) {
		if cmd.Now {
			work.SnapshotRequestIndex = c.index
		}
		if cmd.RetiredAfter == 0 {
			return
		}

		early := LogRange{After: cmd.RetiredAfter, Through: c.index}
		if len(work.DeleteEarly) == maxEarlyRanges {
			early.After = min(early.After, work.DeleteEarly[maxEarlyRanges-1].After)
			work.DeleteEarly = work.DeleteEarly[:maxEarlyRanges-1]
		}
		work.DeleteEarly = append(work.DeleteEarly, early)
	})
	return Done{}, nil
}

// RecordSnapshot records that the bucket has a snapshot. It is refused with ErrBucketChanged if the bucket's record has
// changed since the snapshot began.
type RecordSnapshot struct {
	Index   uint64 // The snapshot includes at least this log entry.
	Time    uint64 // the time in the snapshot's name, in Unix milliseconds
	Took    time.Duration
	Missing int // the number of layers and manifests that images need, but that the snapshot lacks
	// Incomplete names some of those images.
	Incomplete []string `level:"4"`
}

func (cmd RecordSnapshot) apply(c *change) (Result, error) {
	if cmd.Index < c.bucket().Since {
		return nil, ErrBucketChanged
	}

	c.updateWork(func(work *BucketWork) { work.Snapshot = cmd })
	return Done{}, nil
}

// RecordCleanup records that the leader has deleted the objects that were due.
type RecordCleanup struct {
	Index uint64 // the index of the snapshot that has allowed the deletion
	// NextEarly and NextListing are the cluster hours for the next early deletion, and for the next daily one.
	NextEarly, NextListing uint32
}

func (cmd RecordCleanup) apply(c *change) (Result, error) {
	c.updateWork(func(work *BucketWork) {
		work.Cleanup = cmd
		work.DeleteEarly = slices.DeleteFunc(work.DeleteEarly, func(r LogRange) bool { return r.Through <= cmd.Index })
	})
	return Done{}, nil
}

// noteChange remembers that a snapshot is due, unless the command is routine work that even an idle registry does.
func (c *change) noteChange(cmd Command) {
	if c.has(tableMeta, keyBucketWork) && !TraitsOf(cmd).Has(routine) {
		c.putNumber(keyLastChange, c.index)
	}
}

// Bucket returns the bucket's record. It fails only if the state can't be read.
func (s *State) Bucket() (Bucket, error) {
	return s.record[Bucket](tableMeta, keyBucket)
}

// BucketProgress says how far the work on the bucket has come.
type BucketProgress struct {
	BucketWork
	// Waiting counts the blobs without a stored object.
	Waiting ObjectTotal
	// HasChanges is true if images or settings have changed since the newest snapshot.
	HasChanges bool
	// Hour is the current cluster hour.
	Hour uint32
}

// BucketProgress takes constant time, and fails only if the state can't be read.
func (s *State) BucketProgress() (BucketProgress, error) {
	return s.query(func(tx *bolt.Tx) (BucketProgress, error) {
		work, _, workErr := read[BucketWork](tx, tableMeta, keyBucketWork)
		all, _, countsErr := read[Counts](tx, tableMeta, keyCounts)

		return BucketProgress{
			BucketWork: work,
			Waiting:    ObjectTotal{Count: int64(all.Blobs) - work.Stored.Count, Bytes: all.Bytes - work.Stored.Bytes},
			HasChanges: readNumber(tx, keyLastChange) > work.Snapshot.Index,
			Hour:       readHour(tx),
		}, errors.Join(workErr, countsErr)
	})
}

// Notices maps the name of each known notice to its age in cluster hours. It fails only if the state can't be read.
func (s *State) Notices() (map[string]uint32, error) {
	return s.query(func(tx *bolt.Tx) (map[string]uint32, error) {
		ages := map[string]uint32{}

		return ages, tx.Bucket(tableNotices).ForEach(func(name, record []byte) error {
			var hour uint32
			err := decode(record, &hour)
			ages[string(name)] = readHour(tx) - hour
			return err
		})
	})
}
