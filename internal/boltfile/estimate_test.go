package boltfile

import (
	"fmt"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
)

func TestEstimateReadsFewPages(t *testing.T) {
	for _, keys := range []int{2000, 20_000} {
		db, err := Open(filepath.Join(t.TempDir(), "db"), &bolt.Options{NoSync: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })

		var want int64
		err = db.Update(func(tx *bolt.Tx) error {
			bucket, err := tx.CreateBucket([]byte("b"))
			for i := 0; i < keys && err == nil; i++ {
				want += int64(elementSize + 8 + i%400)
				err = bucket.Put(fmt.Appendf(nil, "%08d", i), make([]byte, i%400))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}

		_ = db.View(func(tx *bolt.Tx) error {
			s := newSampler(tx)
			if got := s.database(tx); got < want*9/10 || got > want*11/10 {
				t.Errorf("%d keys: estimated %d bytes, want about %d", keys, got, want)
			}
			if s.visited > 2*samplesPerBucket {
				t.Errorf("the estimate for %d keys read %d pages, want at most %d", keys, s.visited, 2*samplesPerBucket)
			}
			return nil
		})
	}
}
