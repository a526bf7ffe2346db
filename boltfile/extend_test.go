package boltfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
)

func TestExtendStaysAheadOfBolt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file.db")
	db, err := Open(path, &bolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	size := func() int64 {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		return info.Size()
	}
	var used int64
	for i := 0; used < 10*maxExtension; i++ {
		if err := Extend(path); err != nil {
			t.Fatal(err)
		}
		before := size()
		err := db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucket(fmt.Append(nil, i))
			if used = tx.Size(); err != nil {
				return err
			}
			return b.Put([]byte("key"), make([]byte, 10<<10))
		})
		if err != nil {
			t.Fatal(err)
		}
		if used > maxExtension && (size() != before || before > used+2*maxExtension) {
			t.Fatalf("with %d bytes in use, bbolt found %d and left %d", used, before, size())
		}
	}
	if err := errors.Join(db.Close(), Check(path, &bolt.Options{})); err != nil {
		t.Error(err)
	}
}
