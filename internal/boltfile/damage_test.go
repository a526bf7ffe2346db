package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	bolt "go.etcd.io/bbolt"

	"pier/test/kit/tier"
)

func options() *bolt.Options {
	return &bolt.Options{NoFreelistSync: true, FreelistType: bolt.FreelistMapType}
}

// sampleDatabase returns the bytes of a valid database with branch pages, multi-page values, nested buckets of
// different sizes, and a freelist.
func sampleDatabase(t *testing.T) []byte {
	t.Helper()

	path := filepath.Join(t.TempDir(), "db")
	db, err := Open(path, options())
	if err != nil {
		t.Fatal(err)
	}

	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range []string{"a", "b", "empty"} {
			b, err := tx.CreateBucket([]byte(name))
			if err != nil {
				return err
			}
			if name == "empty" {
				continue
			}

			inner, err := b.CreateBucket([]byte("inner"))
			for i := range 200 {
				value := bytes.Repeat([]byte{byte(i)}, 20+i%40/39*9000)
				err = errors.Join(err, b.Put(fmt.Appendf(nil, "%04d", i), value),
					inner.Put(fmt.Appendf(nil, "%04d", i), value))
			}
			if err != nil {
				return err
			}
		}

		small, err := tx.CreateBucket([]byte("small"))
		if err != nil {
			return err
		}
		return errors.Join(small.Put([]byte("a"), []byte("1")), small.Put([]byte("b"), []byte("2")))
	})

	if err == nil {
		db.NoFreelistSync = false
		err = db.Update(func(tx *bolt.Tx) error { return tx.DeleteBucket([]byte("b")) })
	}
	if err = errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}

	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// openAndReadAll writes data to path, opens it as a database, and reads every key and value.
func openAndReadAll(t *testing.T, path string, data []byte) error {
	t.Helper()
	_ = os.Remove(path)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := Open(path, options())
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	return db.View(func(tx *bolt.Tx) error { return readAll(tx.Cursor().Bucket()) })
}

// readAll reads every key and value.
func readAll(b *bolt.Bucket) error {
	return b.ForEach(func(k, v []byte) error {
		if v == nil {
			return readAll(b.Bucket(k))
		}
		_, err := io.Discard.Write(bytes.Join([][]byte{k, v}, nil))
		return err
	})
}

func TestDamagedFileReturnsDamagedError(t *testing.T) {
	sound, path := sampleDatabase(t), filepath.Join(t.TempDir(), "db")
	if err := openAndReadAll(t, path, sound); err != nil {
		t.Fatal(err)
	}
	page := os.Getpagesize()
	refused := 0
	check := func(what string, data []byte) {
		var damaged *DamagedError
		switch err := openAndReadAll(t, path, data); {
		case errors.As(err, &damaged):
			refused++
		case err != nil:
			t.Errorf("reading a damaged file (%s) = %v, want a DamagedError or success", what, err)
		}
	}
	for _, size := range []int{1, 100, page, 2*page + 1, len(sound) / 2, len(sound)/2 + 17} {
		before := refused
		if check(fmt.Sprintf("%d bytes", size), sound[:size]); refused == before {
			t.Errorf("a file truncated to %d of its %d bytes wasn't reported as damaged", size, len(sound))
		}
	}

	data := make([]byte, len(sound))
	for at := 2 * page; at < len(sound); at += tier.Pick(5, 1) * page {
		copy(data, sound)
		clear(data[at : at+page])
		check(fmt.Sprintf("page %d is zero", at/page), data)
	}

	flips := tier.Pick(60, 600)
	if tier.IsLong() {
		flips = 3000
	}

	random := rand.New(rand.NewPCG(1, 2))
	for i := range flips { // Most flips hit page headers and elements.
		copy(data, sound)
		at := random.IntN(len(sound)/page)*page + random.IntN(64<<(i%4))
		data[at] ^= 1 << random.IntN(8)
		check(fmt.Sprintf("byte %d has changed", at), data)
	}
	if refused < flips/30 {
		t.Errorf("%d damaged files were refused, want at least %d", refused, flips/30)
	}
}

// A database whose freelist contains a page that is in use is refused, because bbolt would overwrite that page.
func TestFreelistWithAUsedPageIsRefused(t *testing.T) {
	data, path := sampleDatabase(t), filepath.Join(t.TempDir(), "db")
	page, found := os.Getpagesize(), 0
	changed := make([]byte, len(data))

	for at := 2 * page; at < len(data); at += page {
		if binary.NativeEndian.Uint16(data[at+8:]) != freeFlag || binary.NativeEndian.Uint16(data[at+10:]) == 0 {
			continue
		}
		for used := 2 * page; used < len(data); used += page {
			if flags := binary.NativeEndian.Uint16(data[used+8:]); flags == leafFlag && used != at {
				copy(changed, data)
				binary.NativeEndian.PutUint64(changed[at+headerSize:], uint64(used/page))
				if err := openAndReadAll(t, path, changed); err != nil {
					found++
				}
			}
		}
	}

	if found < 10 {
		t.Errorf("%d freelists with a used page were refused, want at least 10", found)
	}
}

func TestGuardTurnsMemoryFaultsIntoErrors(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(path, sampleDatabase(t), 0o600); err != nil {
		t.Fatal(err)
	}

	db, err := Open(path, options())
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Truncate(path, int64(2*os.Getpagesize())); err != nil {
		t.Fatal(err)
	}

	err = Guard(path, func() error {
		return db.View(func(tx *bolt.Tx) error {
			tx.Bucket([]byte("a")).Get([]byte("0001"))
			return nil
		})
	})
	var damaged *DamagedError
	if !errors.As(err, &damaged) || damaged.Path != path {
		t.Errorf("reading beyond the end of the file = %v, want a DamagedError with the file's path", err)
	}
}

// IsFull must recognize a full disk in bbolt's error for a file that can't grow, although that error includes its cause
// only as text.
func TestIsFullRecognizesAFailedFileResize(t *testing.T) {
	grow := &os.PathError{Op: "truncate", Path: "state.db", Err: syscall.ENOSPC}
	if !IsFull(fmt.Errorf("file resize error: %s", grow)) || IsFull(errors.New("file resize error: other")) ||
		IsFull(nil) {
		t.Error("IsFull misjudges an error, want true only for the resize error that mentions ENOSPC")
	}
}
