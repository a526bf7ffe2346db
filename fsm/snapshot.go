package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/disk"
)

// The state file itself is the newest snapshot in Raft's store, up to its applied index, so taking a snapshot copies
// nothing. For a follower that is too far behind, the leader copies the file in one read transaction, and sends a
// checksum and then the copy. The follower writes the copy beside its own state file, and Raft then restores it.

const (
	ownSnapshot = "state"
	nextSuffix  = ".received-next" // of a snapshot that this node receives
	sentSuffix  = ".sent-"         // of a copy for a follower; a UUID follows
)

// Snapshot returns a snapshot that is on disk already. A stopped state returns ErrHalted: after a snapshot, Raft would
// delete log entries that aren't applied.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if err := a.Commit(); err != nil {
		return nil, err
	}
	return ownFile{}, nil
}

type ownFile struct{}

func (ownFile) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (ownFile) Release()                             {}

// Snapshots is the state file as Raft's snapshot store.
func (a *applier) Snapshots() raft.SnapshotStore { return snapshots{a} }

type snapshots struct{ a *applier }

// Create returns a sink for a snapshot. The sink makes its file with the first byte, so this node's own snapshot needs
// no disk space. That matters on a full disk, since Raft shortens its log after a snapshot.
func (v snapshots) Create(
	version raft.SnapshotVersion, index, term uint64, cfg raft.Configuration, cfgIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	meta := raft.SnapshotMeta{
		Version: version, ID: uuid.NewString(), Index: index, Term: term, Configuration: cfg,
		ConfigurationIndex: cfgIndex,
	}
	return &sink{a: v.a, meta: meta}, nil
}

// List returns this node's own snapshot, if there is one.
func (v snapshots) List() ([]*raft.SnapshotMeta, error) {
	var own *raft.SnapshotMeta
	err := v.a.view(func(tx *bolt.Tx) (err error) {
		own, err = ownMeta(tx)
		return err
	})
	if err != nil || own == nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{own}, nil
}

// ownMeta describes the state in a transaction. It returns nil if nothing was applied yet.
func ownMeta(tx *bolt.Tx) (*raft.SnapshotMeta, error) {
	index := readNumber(tx, keyApplied)
	stored := tx.Bucket(bucketMeta).Get(keyConfiguration)
	if index == 0 || len(stored) < 8 {
		return nil, nil
	}
	return &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: ownSnapshot, Index: index, Term: readNumber(tx, keyTerm),
		ConfigurationIndex: binary.BigEndian.Uint64(stored),
		Configuration:      raft.DecodeConfiguration(bytes.Clone(stored[8:])),
		Size:               tx.Size() + sha256.Size,
	}, nil
}

// Open opens a snapshot for reading.
func (v snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if id == ownSnapshot {
		return v.a.openOwn()
	}
	meta := v.a.received.Load()
	if meta == nil || meta.ID != id {
		return nil, nil, fmt.Errorf("no snapshot %s", id)
	}
	f, err := os.Open(v.a.cfg.Path + nextSuffix)
	return meta, f, err
}

// openOwn copies the state to an unlinked file. Without the copy, the read transaction would stay open while a slow
// follower reads, and bbolt couldn't reuse freed pages.
func (a *applier) openOwn() (*raft.SnapshotMeta, io.ReadCloser, error) {
	path := a.cfg.Path + sentSuffix + uuid.NewString()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, nil, fmt.Errorf("copy the state for a follower: %w", err)
	}
	_ = os.Remove(path) // the open file stays readable
	var meta *raft.SnapshotMeta
	sum := sha256.New()
	err = a.view(func(tx *bolt.Tx) error {
		if meta, err = ownMeta(tx); err != nil {
			return err
		}
		if meta == nil {
			return errors.New("the state is empty")
		}
		to := a.budget.Writer(f, sha256.Size) // after the space for the checksum
		_, err := tx.WriteTo(io.MultiWriter(to, sum))
		return errors.Join(err, to.Wait())
	})
	if err == nil {
		_, err = f.WriteAt(sum.Sum(nil), 0)
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		_ = f.Close()
		return nil, nil, fmt.Errorf("copy the state for a follower: %w", a.freeSpaceIfFull(err))
	}
	return meta, f, nil
}

// freeSpaceIfFull calls Config.MakeRoom if err says that the disk is full. It returns err. Raft copies a snapshot again
// after a failure.
func (a *applier) freeSpaceIfFull(err error) error {
	if boltfile.IsFull(err) {
		a.cfg.MakeRoom(false)
	}
	return err
}

// sink writes a received snapshot to a file, which Restore renames to the state file. If Raft writes no bytes, the
// snapshot is this node's own, and sink makes no file.
type sink struct {
	a    *applier
	f    *os.File // nil before the first byte
	to   *disk.Writer
	sum  []byte // the checksum in front of the snapshot
	meta raft.SnapshotMeta
}

func (k *sink) ID() string { return k.meta.ID }

func (k *sink) Write(p []byte) (int, error) {
	if k.f == nil {
		f, err := disk.Create(k.a.cfg.Path + nextSuffix)
		if err != nil {
			return 0, fmt.Errorf("make a file for a snapshot: %w", err)
		}
		k.f, k.to = f, k.a.budget.Writer(f, 0)
		k.to.Urgent = true // Raft answers no other message meanwhile
	}
	n := min(len(p), sha256.Size-len(k.sum))
	k.sum = append(k.sum, p[:n]...)
	written, err := k.to.Write(p[n:])
	k.meta.Size += int64(written)
	return n + written, k.a.freeSpaceIfFull(err)
}

func (k *sink) Cancel() error {
	if k.f == nil {
		return nil
	}
	_ = k.to.Wait()
	return errors.Join(k.f.Close(), os.Remove(k.f.Name()))
}

// Close checks and syncs the snapshot.
func (k *sink) Close() error {
	if k.f == nil {
		return nil
	}
	if err := k.check(); err != nil {
		return errors.Join(err, k.Cancel())
	}
	k.a.received.Store(&k.meta)
	return k.f.Close()
}

func (k *sink) check() error {
	if err := k.to.Wait(); err != nil {
		return err
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(k.f, 0, k.meta.Size)); err != nil {
		return fmt.Errorf("read the snapshot: %w", err)
	}
	if !bytes.Equal(sum.Sum(nil), k.sum) {
		return errors.New("the received snapshot is damaged")
	}
	return k.f.Sync()
}

// Restore replaces the state file by the snapshot that the last sink has received. It renames the file, since the disk
// may have no space for a copy. Running queries finish on the old file. The state stops if the snapshot is from a newer
// version (ErrNewerState), or ends before the last applied entry (ErrOverwritten).
func (a *applier) Restore(io.ReadCloser) error {
	if err := a.Commit(); err != nil {
		return err
	}
	next := a.cfg.Path + nextSuffix
	db, index, access, err := openFile(next)
	if err == nil {
		if applied := a.AppliedIndex(); index < applied {
			err = fmt.Errorf("the snapshot ends at entry %d, but %d is applied: %w", index, applied, ErrOverwritten)
		} else {
			err = os.Rename(next, a.cfg.Path)
		}
		if err != nil {
			_ = db.Close()
		}
	}
	if errors.Is(err, ErrNewerState) || errors.Is(err, ErrOverwritten) {
		a.stop(err) // otherwise Raft sends the same snapshot again and again
	}
	if err != nil {
		return fmt.Errorf("install the snapshot: %w", errors.Join(a.freeSpaceIfFull(err), os.Remove(next)))
	}
	if err := disk.SyncDir(filepath.Dir(a.cfg.Path)); err != nil {
		a.stop(err) // after a restart, either file may be there
		return errors.Join(err, db.Close())
	}
	a.accessVersion.Store(access) // before queries read the new file: see AccessVersion
	old := a.replaceFile(db)
	a.install(index)
	return old.Close()
}

// removeLeftovers removes files of snapshots that a crash interrupted.
func removeLeftovers(path string) error {
	dir, state := filepath.Dir(path), filepath.Base(path)
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		id, sent := strings.CutPrefix(e.Name(), state+sentSuffix)
		if e.Name() == state+nextSuffix || sent && uuid.Validate(id) == nil {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// compactBytes is the size of a transaction of Compact, which it holds in memory.
const compactBytes = 16 << 20

// Compact copies the state to a new file. The copy has no free pages, which may contain removed manifests.
func (s *State) Compact(path string) error {
	to, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true, NoGrowSync: true})
	if err != nil {
		return err
	}
	err = boltfile.Guard(s.cfg.Path, func() error { return bolt.Compact(to, s.db, compactBytes) })
	return errors.Join(err, to.Close())
}
