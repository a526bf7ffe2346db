package fsm

import (
	"bytes"

	bolt "go.etcd.io/bbolt"
)

// bbolt rewrites a whole page when one of its keys changes, and a page holds at least two keys, however large their
// values are. Storing a tiny manifest next to a 4 MiB manifest would therefore write megabytes. To avoid that, each
// large value is stored in its own nested bucket in bucketLarge, and its original key holds only a placeholder.

// largeSize is the size in bytes above which a value gets its own bucket.
const largeSize = 8 << 10

var (
	// largeMark is the placeholder for a large value. No record or manifest starts with a zero byte.
	largeMark = []byte("\x00large")
	// largeKey is the only key in the nested bucket of a large value.
	largeKey = []byte("value")
)

// valueOf returns the value of a key, whether it is small or large, or nil if the key doesn't exist. The bytes are only
// valid during the transaction.
func valueOf(tx *bolt.Tx, bucket, k []byte) []byte {
	value := tx.Bucket(bucket).Get(k)
	if !bytes.Equal(value, largeMark) {
		return value
	}

	nested := tx.Bucket(bucketLarge).Bucket(largeName(bucket, k))
	if nested == nil {
		// The file is damaged. The caller will notice when it fails to decode the placeholder.
		return largeMark
	}

	return nested.Get(largeKey)
}

// putLarge stores a value that may be large. To replace a large value with a small one, delete the key first.
func putLarge(tx *bolt.Tx, bucket, k, value []byte) error {
	if len(value) <= largeSize {
		return tx.Bucket(bucket).Put(k, value)
	}

	nested, err := tx.Bucket(bucketLarge).CreateBucketIfNotExists(largeName(bucket, k))
	if err != nil {
		return err
	}
	if err := nested.Put(largeKey, value); err != nil {
		return err
	}

	return tx.Bucket(bucket).Put(k, largeMark)
}

// deleteValue deletes a key. If the value is large, it also deletes the nested bucket that holds it.
func deleteValue(tx *bolt.Tx, bucket, k []byte) error {
	if bytes.Equal(tx.Bucket(bucket).Get(k), largeMark) {
		if err := tx.Bucket(bucketLarge).DeleteBucket(largeName(bucket, k)); err != nil {
			return err
		}
	}

	return tx.Bucket(bucket).Delete(k)
}

func largeName(bucket, k []byte) []byte {
	return bytes.Join([][]byte{bucket, k}, []byte(separator))
}
