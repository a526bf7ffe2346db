package fsm

import (
	"bytes"

	bolt "go.etcd.io/bbolt"
)

// bbolt rewrites a page when one of its keys changes, and a page has at least two keys, whatever their size. Storing a
// tiny manifest next to one of 4 MiB would write megabytes. So each large value has pages of its own: it is in a bucket
// below bucketLarge, and its original key holds only largeMark.

// largeSize is the size above which a value is large.
const largeSize = 8 << 10

var (
	largeMark = []byte("\x00large") // no other value begins with 0
	largeKey  = []byte("value")     // the only key in the bucket of a large value
)

// valueOf returns the value of a key, or nil if there is none.
func valueOf(tx *bolt.Tx, bucket, k []byte) []byte {
	v := tx.Bucket(bucket).Get(k)
	if !bytes.Equal(v, largeMark) {
		return v
	}
	if b := tx.Bucket(bucketLarge).Bucket(largeName(bucket, k)); b != nil {
		return b.Get(largeKey)
	}
	return largeMark // the file is damaged, and decoding this fails
}

// putLarge stores a value that may be large. To replace a large value by a small one, delete the key first.
func putLarge(tx *bolt.Tx, bucket, k, v []byte) error {
	if len(v) <= largeSize {
		return tx.Bucket(bucket).Put(k, v)
	}
	b, err := tx.Bucket(bucketLarge).CreateBucketIfNotExists(largeName(bucket, k))
	if err != nil {
		return err
	}
	if err := b.Put(largeKey, v); err != nil {
		return err
	}
	return tx.Bucket(bucket).Put(k, largeMark)
}

// deleteValue deletes a key with its value.
func deleteValue(tx *bolt.Tx, bucket, k []byte) error {
	if bytes.Equal(tx.Bucket(bucket).Get(k), largeMark) {
		if err := tx.Bucket(bucketLarge).DeleteBucket(largeName(bucket, k)); err != nil {
			return err
		}
	}
	return tx.Bucket(bucket).Delete(k)
}

func largeName(bucket, k []byte) []byte { return bytes.Join([][]byte{bucket, k}, []byte(separator)) }
