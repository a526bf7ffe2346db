package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

const (
	// ObjectBatch is how many objects one command should carry, and how many DropObjects removes.
	ObjectBatch = 1000
	// retirementHours is how long a retired object stays in the bucket, so that older snapshots can be restored.
	retirementHours = 7 * 24
)

// Object describes an object in the bucket. Its status only moves forward: from stored to suspect, and from either to
// retired. A blob has at most one object that isn't retired.
type Object struct {
	Key  model.ObjectKey
	Size int64
	// Checksums holds a big-endian CRC-32C for every model.PieceSize bytes.
	Checksums []byte
	Status    model.ObjectStatus
	// Unchecked is true for a stored object that nobody has read since its blob was uploaded again. Only queries set it.
	Unchecked bool `msgpack:"-"`
}

// objectRecord is an Object without the part of its key that the digest determines.
type objectRecord struct {
	Suffix    string
	Size      int64
	Checksums []byte
	Status    model.ObjectStatus
}

// retiredRecord says at which log index and cluster hour an object was retired.
type retiredRecord struct {
	Size  int64
	Index uint64
	Hour  uint32
}

// readObject returns the zero value if the blob has no object.
func readObject(tx *bolt.Tx, h hash) (Object, error) {
	record, found, err := read[objectRecord](tx, tableObjects, []byte(h))
	if !found || err != nil {
		return Object{}, err
	}

	key := model.ObjectKeyOf(h.digest(), record.Suffix)
	return Object{
		Key: key, Size: record.Size, Checksums: record.Checksums, Status: record.Status, Unchecked: isUnchecked(tx, h),
	}, nil
}

// isUnrecorded reports whether a key has Pier's pattern, and the state knows nothing about it.
func isUnrecorded(tx *bolt.Tx, key model.ObjectKey) (bool, error) {
	d := key.Digest()
	if d == "" || valueOf(tx, tableRetired, []byte(key)) != nil {
		return false, nil
	}

	current, err := readObject(tx, hashOf(d))
	return err == nil && current.Key != key, err
}

func (c *change) isUnrecorded(key model.ObjectKey) bool {
	unrecorded, err := isUnrecorded(c.tx, key)
	c.noteError(err)
	return unrecorded && c.bucket().Mode != model.NoBucket
}

func (w *writer) objectOf(h hash) Object {
	object, err := readObject(w.tx, h)
	w.noteError(err)
	return object
}

func (w *BucketWork) count(object Object, delta int64) {
	if object.Status == model.ObjectStored {
		w.Stored.add(delta, object.Size)
	} else {
		w.Suspect.add(delta, object.Size)
	}
}

// recordObject stores and counts the record of a blob that has no object.
func (w *writer) recordObject(h hash, object Object) {
	record := objectRecord{object.Key.Suffix(), object.Size, object.Checksums, object.Status}
	w.putRecord(tableObjects, []byte(h), &record)
	w.updateWork(func(work *BucketWork) { work.count(object, 1) })
}

// putObject gives a blob an object, and makes the nodes compare the blob with their disks again.
func (c *change) putObject(h hash, blob blobRecord, object Object) {
	c.recordObject(h, object)

	blob.Since = c.index
	c.uploads = append(c.uploads, blob.public(h.digest()))
}

// takeObject removes and returns the record of a blob's object, if it has one.
func (w *writer) takeObject(h hash) Object {
	object := w.objectOf(h)
	if object.Status != model.NoObject {
		w.del(tableObjects, []byte(h))
		w.updateWork(func(work *BucketWork) { work.count(object, -1) })
	}
	if object.Unchecked {
		w.del(tableMeta, uncheckedKey(h))
	}
	return object
}

func (c *change) retireObjectOf(h hash) {
	if object := c.takeObject(h); object.Status != model.NoObject {
		c.retire(object)
	}
}

func (c *change) retire(object Object) {
	c.putRecord(tableRetired, []byte(object.Key), &retiredRecord{Size: object.Size, Index: c.index, Hour: c.hour})
	c.updateWork(func(work *BucketWork) { work.Retired.add(1, object.Size) })
}

// Uploaded is an object, and the last log index that its node had applied before it began the upload.
type Uploaded struct {
	Object Object
	Began  uint64
}

// StoreObjects records finished uploads, and skips the keys that already have a record. It retires a key instead if its
// blob is gone or has a stored object, or if the bucket isn't active. It also does so if the key may have been deleted
// and forgotten since its upload began (rule 2).
type StoreObjects struct {
	Uploads []Uploaded
}

func (cmd StoreObjects) apply(c *change) (Result, error) {
	var work BucketWork
	c.getRecord(tableMeta, keyBucketWork, &work)
	isActive := c.bucket().Mode == model.BucketActive

	for _, upload := range cmd.Uploads {
		object := upload.Object
		if !c.isUnrecorded(object.Key) {
			continue
		}

		var blob blobRecord
		h := hashOf(object.Key.Digest())
		isWanted := c.getRecord(tableBlobs, []byte(h), &blob) && c.objectOf(h).Status != model.ObjectStored
		if !isWanted || !isActive || upload.Began < work.MinUploadIndex || blob.Size != object.Size {
			c.retire(object)
			continue
		}

		object.Status = model.ObjectStored
		c.retireObjectOf(h)
		c.putObject(h, blob, object)
	}
	return Done{}, nil
}

// SuspectObjects records that objects may be missing or damaged. It skips the keys that aren't stored.
type SuspectObjects struct {
	Keys []model.ObjectKey
}

func (cmd SuspectObjects) apply(c *change) (Result, error) {
	for _, key := range cmd.Keys {
		h := hashOf(key.Digest())
		if current := c.objectOf(h); current.Key != key || current.Status != model.ObjectStored {
			continue
		}

		// A push that has counted the object must count again (rule 4).
		var blob blobRecord
		c.getRecord(tableBlobs, []byte(h), &blob)
		blob.First = c.index
		c.putRecord(tableBlobs, []byte(h), &blob)
		c.putNumber(keyLastBlob, c.index)

		object := c.takeObject(h)
		object.Status = model.ObjectSuspect
		c.putObject(h, blob, object)
	}
	return Done{}, nil
}

// RetireObjects records orphans for deletion. It skips the keys that have a record, or don't have Pier's pattern.
type RetireObjects struct {
	Objects []Object
}

func (cmd RetireObjects) apply(c *change) (Result, error) {
	for _, object := range cmd.Objects {
		if c.isUnrecorded(object.Key) {
			c.retire(object)
		}
	}
	return Done{}, nil
}

// ForgetObjects removes the records of retired objects that the leader has deleted.
type ForgetObjects struct {
	Keys []model.ObjectKey
}

func (cmd ForgetObjects) apply(c *change) (Result, error) {
	c.updateWork(func(work *BucketWork) {
		for _, key := range cmd.Keys {
			var retired retiredRecord
			if c.getRecord(tableRetired, []byte(key), &retired) {
				c.del(tableRetired, []byte(key))
				work.Retired.add(-1, retired.Size)
				work.MinUploadIndex = c.index
			}
		}
	})
	return Done{}, nil
}

// DropObjects removes a batch of records once all blobs are back on the disks, and then the bucket itself. It is
// refused with ErrBucketChanged unless the bucket has been leaving since the given log index.
type DropObjects struct {
	Since uint64
}

func (cmd DropObjects) apply(c *change) (Result, error) {
	bucket := c.bucket()
	if bucket.Since != cmd.Since || bucket.Mode != model.BucketLeaving {
		return nil, ErrBucketChanged
	}

	if retired := keysBelow[model.ObjectKey](c.tx, tableRetired, nil, ObjectBatch); len(retired) > 0 {
		return ForgetObjects{Keys: retired}.apply(c)
	}

	hashes, more := page[hash](c.tx, tableObjects, nil, "", ObjectBatch)
	for _, h := range hashes {
		c.takeObject(h)
	}

	if !more {
		c.putRecord(tableMeta, keyBucket, &Bucket{ID: bucket.ID, Since: c.index})
		c.del(tableMeta, keyBucketWork)
	}
	return Done{}, nil
}

// Object returns the bucket's record together with a blob's object, whose status is model.NoObject if there is none. It
// fails only if the state can't be read.
func (s *State) Object(d digest.Digest) (bucket Bucket, object Object, err error) {
	err = s.applier.view(func(tx *bolt.Tx) (err error) {
		bucket, _, err = read[Bucket](tx, tableMeta, keyBucket)
		if err == nil && bucket.Mode != model.NoBucket {
			object, err = readObject(tx, hashOf(d))
		}
		return err
	})
	return bucket, object, err
}

// IsOrphan reports whether a key has Pier's pattern, but no record. It fails only if the state can't be read.
func (s *State) IsOrphan(key model.ObjectKey) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) { return isUnrecorded(tx, key) })
}

// selectFrom iterates over a table in short transactions, and yields the values that convert selects.
func selectFrom[T any](
	s *State, table []byte, start string, convert func(tx *bolt.Tx, k string) (T, bool, error),
) iter.Seq2[T, error] {
	return s.queryPages(start, func(tx *bolt.Tx, after string) ([]T, string, error) {
		keys, more := page[string](tx, table, nil, after, ObjectBatch)

		var values []T
		for _, k := range keys {
			value, isSelected, err := convert(tx, k)
			if err != nil {
				return nil, "", err
			}
			if isSelected {
				values = append(values, value)
			}
		}
		return values, lastIfMore(keys, more), nil
	})
}

// AllObjects iterates over the stored and suspect objects. It yields an error if the state can't be read.
func (s *State) AllObjects() iter.Seq2[Object, error] {
	return selectFrom(s, tableObjects, "", func(tx *bolt.Tx, k string) (Object, bool, error) {
		object, err := readObject(tx, hash(k))
		return object, true, err
	})
}

// BlobsOutsideBucket iterates over the blobs whose object is absent, suspect or unchecked, sorted by digest, beginning
// after the given one. It yields an error if the state can't be read.
func (s *State) BlobsOutsideBucket(after digest.Digest) iter.Seq2[model.Blob, error] {
	var start hash
	if after != "" {
		start = hashOf(after)
	}

	return selectFrom(s, tableBlobs, string(start), func(tx *bolt.Tx, k string) (model.Blob, bool, error) {
		object, _, err := read[objectRecord](tx, tableObjects, []byte(k))
		isReliable := object.Status == model.ObjectStored && !isUnchecked(tx, hash(k))
		if err != nil || isReliable {
			return model.Blob{}, false, err
		}

		blob, err := blobOf(hash(k).digest(), valueOf(tx, tableBlobs, []byte(k)))
		return blob, true, err
	})
}

// DueObjects iterates over the retired keys that may be deleted: their time is up or was cut short, and the newest
// snapshot shows them as retired (rule 5). It yields an error if the state can't be read.
func (s *State) DueObjects(now BucketProgress) iter.Seq2[model.ObjectKey, error] {
	return selectFrom(s, tableRetired, "", func(tx *bolt.Tx, k string) (model.ObjectKey, bool, error) {
		retired, _, err := read[retiredRecord](tx, tableRetired, []byte(k))

		includesIt := func(r LogRange) bool { return r.After < retired.Index && retired.Index <= r.Through }
		isDue := now.Hour > retired.Hour+retirementHours || slices.ContainsFunc(now.DeleteEarly, includesIt)
		return model.ObjectKey(k), isDue && retired.Index <= now.Snapshot.Index, err
	})
}

// objects checks that each object belongs to a blob and isn't retired, and that the totals are right.
func (c *checker) objects() error {
	work, _, err := read[BucketWork](c.tx, tableMeta, keyBucketWork)
	if err != nil {
		return err
	}

	err = c.tx.Bucket(tableObjects).ForEach(func(k, _ []byte) error {
		object, err := readObject(c.tx, hash(k))
		if valueOf(c.tx, tableBlobs, k) == nil || valueOf(c.tx, tableRetired, []byte(object.Key)) != nil {
			return fmt.Errorf("the object %s has no blob, or is retired", object.Key)
		}

		work.count(object, -1)
		return err
	})

	var zero ObjectTotal
	if work.Stored != zero || work.Suspect != zero || work.Retired.Count != int64(c.keyCount(tableRetired)) {
		return cmp.Or(err, errors.New("the totals of the bucket's objects are wrong"))
	}
	return err
}
