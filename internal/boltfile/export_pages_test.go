package boltfile

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
)

func TestExportOmitsDeletedValues(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	name := []byte("name")
	deleted := []byte("deleted")
	kept := bytes.Repeat([]byte("kept"), 5000)

	for _, noFreelist := range []bool{false, true} {
		file := filepath.Join(t.TempDir(), "db")
		db, err := bolt.Open(file, 0o600, &bolt.Options{NoSync: true, NoFreelistSync: noFreelist})
		check(err)

		for _, value := range [][]byte{bytes.Repeat(deleted, 5000), kept} {
			check(db.Update(func(tx *bolt.Tx) error {
				bucket, err := tx.CreateBucketIfNotExists(name)
				if err != nil {
					return err
				}
				return bucket.Put(name, value)
			}))
		}
		check(db.Close())

		var exported []byte
		check(Export(file, 10_000, func(chunk []byte, _ int64) error {
			exported = append(exported, chunk...)
			return nil
		}))

		if bytes.Contains(exported, deleted) || !bytes.Contains(exported, kept) {
			t.Error("the export contains the deleted value or lacks the current one, want only the current value")
		}

		check(os.WriteFile(file, exported, 0o600))
		check(Check(file, &bolt.Options{}))
	}
}
