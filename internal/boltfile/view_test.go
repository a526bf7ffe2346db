package boltfile

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/test/kit/stranger"
)

// A child process that starts during View doesn't keep the file locked.
func TestViewReleasesTheFileLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(path, sampleDatabase(t), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := View(path, 0, func(*bolt.Tx) error { stranger.Inherit(t, path); return nil }); err != nil {
		t.Fatal(err)
	}
	db, err := Open(path, &bolt.Options{Timeout: time.Nanosecond})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Error(err)
	}
}
