package boltfile

import bolt "go.etcd.io/bbolt"

// copyFill is how full Copy makes each page. If pages were completely full, the next few insertions would split them
// all, and double the size of the file.
const copyFill = 0.9

// Copy writes all buckets that source sees into the empty database target. Unlike bolt.Compact, it lets the caller pace
// and interrupt the work: after about pieceSize bytes, and at the end, it calls commit with the target's transaction
// and the number of bytes in it. Copy returns the first error from commit or from bbolt.
func Copy(target *bolt.DB, source *bolt.Tx, pieceSize int64, commit func(tx *bolt.Tx, size int64) error) error {
	tx, err := target.Begin(true)
	if err != nil {
		return err
	}

	c := &copier{target: target, tx: tx, pieceSize: pieceSize, commit: commit}
	defer func() { _ = c.tx.Rollback() }()

	if err := c.copyBucket(source.Cursor().Bucket(), nil); err != nil {
		return err
	}

	return commit(c.tx, c.size)
}

type copier struct {
	target    *bolt.DB
	pieceSize int64
	commit    func(*bolt.Tx, int64) error

	tx   *bolt.Tx
	size int64 // the bytes written in tx
}

// copyBucket copies the contents of source to the target's bucket at path, which must exist.
func (c *copier) copyBucket(source *bolt.Bucket, path [][]byte) error {
	return source.ForEach(func(key, value []byte) error {
		if err := c.commitIfFull(); err != nil {
			return err
		}
		c.size += int64(elementSize + len(key) + len(value))

		if value != nil {
			return c.bucket(path).Put(key, value)
		}

		if _, err := c.bucket(path).CreateBucket(key); err != nil {
			return err
		}
		return c.copyBucket(source.Bucket(key), append(path, key))
	})
}

func (c *copier) bucket(path [][]byte) *bolt.Bucket {
	bucket := c.tx.Cursor().Bucket()
	for _, name := range path {
		bucket = bucket.Bucket(name)
		bucket.FillPercent = copyFill
	}

	return bucket
}

func (c *copier) commitIfFull() error {
	if c.size < c.pieceSize {
		return nil
	}

	if err := c.commit(c.tx, c.size); err != nil {
		return err
	}

	tx, err := c.target.Begin(true)
	if err != nil {
		return err
	}

	c.tx = tx
	c.size = 0
	return nil
}
