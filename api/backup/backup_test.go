package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"

	"pier/fsm"
)

// stateSource is a cluster that has only a state.
type stateSource struct {
	Source
	db *bolt.DB
}

func (s stateSource) ReadState(_ context.Context, w io.Writer) error {
	return s.db.View(func(tx *bolt.Tx) error {
		_, err := tx.WriteTo(w)
		return err
	})
}

func TestBackupOfNewerClusterAsksToUpgradeTheCommand(t *testing.T) {
	db, err := bolt.Open(filepath.Join(t.TempDir(), "state.db"), 0o600, nil)
	must(t, err)
	defer func() { must(t, db.Close()) }()

	// No command can raise the level beyond this version's.
	must(t, db.Update(func(tx *bolt.Tx) error {
		meta, err := tx.CreateBucket([]byte("meta"))
		if err != nil {
			return err
		}
		return meta.Put([]byte("format"), binary.BigEndian.AppendUint64(nil, fsm.Level+1))
	}))

	r := &run{to: directory(t.TempDir())}
	if err := r.copy(t.Context(), stateSource{db: db}, t.TempDir(), nil); !errors.Is(err, errOldCommand) {
		t.Errorf("backup of a newer state = %v, want %q", err, errOldCommand)
	}
}
