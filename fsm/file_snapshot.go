package fsm

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"uuid"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/disk"
)

// The state file doubles as the newest Raft snapshot, so taking a snapshot copies nothing. When a follower is too far
// behind, the leader copies the file in one read transaction, and sends a SHA-256 checksum followed by the copy. The
// follower writes the copy next to its own state file, and Raft then calls Restore to install it.

const (
	// ownSnapshot is the snapshot ID that stands for this node's state file.
	ownSnapshot = "state"
	// nextSuffix is appended to the state file's path to name a snapshot that this node is receiving.
	nextSuffix = ".received-next"
	// sentSuffix and a UUID are appended to the state file's path to name a temporary copy for a follower.
	sentSuffix = ".sent-"
)

// Snapshot implements raft.FSM. It only has to commit the open transaction, because the state file is the snapshot. It
// returns ErrHalted if the state has stopped, because otherwise Raft would go on to delete log entries that were never
// applied.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if err := a.Commit(); err != nil {
		return nil, err
	}

	return ownFile{}, nil
}

// ownFile is a raft.FSMSnapshot that writes nothing, because the state file is already on disk.
type ownFile struct{}

func (ownFile) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (ownFile) Release()                             {}

// Snapshots returns a Raft snapshot store that is backed by the state file.
func (a *applier) Snapshots() raft.SnapshotStore { return snapshots{a} }

type snapshots struct{ state *applier }

// Create returns a sink for a new snapshot, and never fails. The sink doesn't create a file until it is written to, so
// a local snapshot needs no disk space. That matters on a full disk, because Raft only truncates its log after a
// snapshot.
func (s snapshots) Create(
	version raft.SnapshotVersion, index, term uint64, cfg raft.Configuration, cfgIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	meta := raft.SnapshotMeta{
		Version:            version,
		ID:                 uuid.New().String(),
		Index:              index,
		Term:               term,
		Configuration:      cfg,
		ConfigurationIndex: cfgIndex,
	}

	return &sink{state: s.state, meta: meta}, nil
}

// List describes the state file as the only snapshot. The list is empty if no entry has been applied yet.
func (s snapshots) List() ([]*raft.SnapshotMeta, error) {
	var meta *raft.SnapshotMeta
	err := s.state.view(func(tx *bolt.Tx) error {
		meta = ownMeta(tx)
		return nil
	})
	if err != nil || meta == nil {
		return nil, err
	}

	return []*raft.SnapshotMeta{meta}, nil
}

// ownMeta returns the snapshot metadata for the state that tx sees, or nil if no entry has been applied yet.
func ownMeta(tx *bolt.Tx) *raft.SnapshotMeta {
	index := readNumber(tx, keyApplied)

	// The stored Raft configuration is preceded by its log index, in eight bytes.
	stored := tx.Bucket(tableMeta).Get(keyConfiguration)
	if index == 0 || len(stored) < 8 {
		return nil
	}

	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 ownSnapshot,
		Index:              index,
		Term:               readNumber(tx, keyTerm),
		ConfigurationIndex: binary.BigEndian.Uint64(stored),
		Configuration:      raft.DecodeConfiguration(bytes.Clone(stored[8:])),
		Size:               tx.Size() + sha256.Size,
	}
}

// Open opens this node's own snapshot, or the last one that it received from a leader. It fails for any other ID.
func (s snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if id == ownSnapshot {
		return s.state.openOwn(sha256.New())
	}

	meta := s.state.received.Load()
	if meta == nil || meta.ID != id {
		return nil, nil, fmt.Errorf("this node has no snapshot with the ID %s", id)
	}

	file, err := os.Open(s.state.cfg.Path + nextSuffix)
	return meta, file, err
}

// openOwn copies the state to a temporary file and returns that file. Without the copy, a read transaction would stay
// open for as long as a slow follower takes to download the snapshot, and bbolt couldn't reuse freed pages during that
// time.
func (a *applier) openOwn(checksum Checksum) (*raft.SnapshotMeta, io.ReadCloser, error) {
	// Damage must not spread to other nodes or into a backup.
	checkErr := a.check.finish()
	if err := cmp.Or(checkErr, a.damageError(), a.disputeError()); err != nil {
		return nil, nil, err
	}

	path := a.cfg.Path + sentSuffix + uuid.New().String()
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, nil, fmt.Errorf("copy the state for a follower: %w", err)
	}

	// An unlinked file remains usable while it is open, and disappears when it is closed.
	_ = os.Remove(path)

	meta, err := a.writeSnapshot(file, checksum)
	if err != nil {
		_ = file.Close()
		a.freeSpaceIfFull(err)
		return nil, nil, fmt.Errorf("copy the state for a follower: %w", err)
	}

	return meta, file, nil
}

// writeSnapshot writes a checksum and a copy of the state to file, and then rewinds the file.
func (a *applier) writeSnapshot(file *os.File, checksum Checksum) (*raft.SnapshotMeta, error) {
	var meta *raft.SnapshotMeta

	err := a.viewVerified(context.Background(), func(tx *bolt.Tx) error {
		meta = ownMeta(tx)
		if meta == nil {
			return errors.New("the state is empty")
		}

		// Leave space for the checksum at the start of the file.
		w := a.budget.Writer(file, int64(checksum.Size()))
		_, err := tx.WriteTo(io.MultiWriter(w, checksum))
		return errors.Join(err, w.Wait())
	})
	if err != nil {
		return nil, err
	}

	if _, err := file.WriteAt(checksum.Sum(nil), 0); err != nil {
		return nil, err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}

	return meta, nil
}

// freeSpaceIfFull tries to free up disk space if err says that the disk is full. It doesn't wait for space, because
// Raft retries a failed snapshot transfer by itself.
func (a *applier) freeSpaceIfFull(err error) {
	if boltfile.IsFull(err) {
		a.cfg.MakeRoom(false)
	}
}

// sink writes a snapshot from the leader to a file, which Restore later renames to the state file. For a local snapshot
// Raft writes no bytes, and the sink creates no file.
type sink struct {
	state    *applier
	file     *os.File // nil until the first Write
	writer   *disk.Writer
	checksum []byte // the SHA-256 checksum that the leader sent ahead of the snapshot
	meta     raft.SnapshotMeta
}

func (s *sink) ID() string { return s.meta.ID }

func (s *sink) Write(p []byte) (int, error) {
	if s.file == nil {
		file, err := disk.Create(s.state.cfg.Path + nextSuffix)
		if err != nil {
			return 0, fmt.Errorf("create a file for the incoming snapshot: %w", err)
		}

		s.file = file
		s.writer = s.state.budget.Writer(file, 0)
		// The writes are urgent because Raft handles no other messages while it receives a snapshot.
		s.writer.Urgent = true
	}

	checksumBytes := min(len(p), sha256.Size-len(s.checksum))
	s.checksum = append(s.checksum, p[:checksumBytes]...)

	written, err := s.writer.Write(p[checksumBytes:])
	s.meta.Size += int64(written)
	s.state.freeSpaceIfFull(err)

	return checksumBytes + written, err
}

func (s *sink) Cancel() error {
	if s.file == nil {
		return nil
	}

	_ = s.writer.Wait()
	return errors.Join(s.file.Close(), os.Remove(s.file.Name()))
}

// Close verifies the snapshot's checksum and syncs the file. If either fails, it removes the file.
func (s *sink) Close() error {
	if s.file == nil {
		return nil
	}

	if err := s.verifyAndSync(); err != nil {
		return errors.Join(err, s.Cancel())
	}

	s.state.received.Store(&s.meta)
	return s.file.Close()
}

func (s *sink) verifyAndSync() error {
	if err := s.writer.Wait(); err != nil {
		return err
	}

	actual := sha256.New()
	if _, err := io.Copy(actual, io.NewSectionReader(s.file, 0, s.meta.Size)); err != nil {
		return fmt.Errorf("read the snapshot: %w", err)
	}
	if !bytes.Equal(actual.Sum(nil), s.checksum) {
		return errors.New("the received snapshot is damaged")
	}

	return s.file.Sync()
}

// Restore replaces the state file with the snapshot that was received last. It ignores the reader and renames the
// snapshot's file, because the disk may not have space for another copy. Running queries finish on the old file.
//
// Restore returns ErrNewerState if a newer version of Pier wrote the snapshot, and ErrOverwritten if the snapshot ends
// before the last applied entry. Both errors stop the state.
func (a *applier) Restore(io.ReadCloser) error {
	// A deferred check must end first, so that its result isn't attributed to the new file.
	if err := a.check.finish(); err != nil {
		return err
	}

	a.compaction.suspend(errCopyOutdated)
	defer a.compaction.resume()

	if err := a.Commit(); err != nil {
		return err
	}

	path := a.cfg.Path + nextSuffix
	db, index, accessVersion, err := openFile(path, false)
	if err != nil {
		return a.discardSnapshot(path, err)
	}

	if err := a.renameSnapshot(path, index); err != nil {
		_ = db.Close()
		return a.discardSnapshot(path, err)
	}

	if err := disk.SyncDir(filepath.Dir(a.cfg.Path)); err != nil {
		// The rename may not be durable, so a restart could find either the old or the new state.
		a.stop(err)
		return errors.Join(err, db.Close())
	}

	// AccessVersion promises to change before queries can see the new permissions.
	a.accessVersion.Store(accessVersion)
	old := a.replaceFile(db)
	a.recordChecksum()
	a.install(index)

	return old.Close()
}

// renameSnapshot makes the snapshot at path the new state file, unless that would undo entries that this node has
// applied. index is the snapshot's last log index.
func (a *applier) renameSnapshot(path string, index uint64) error {
	if applied := a.appliedIndex(); index < applied {
		return fmt.Errorf("the snapshot ends at log entry %d, but this node has already applied entry %d: %w",
			index, applied, ErrOverwritten)
	}

	return a.tracked.ReplaceWith(path)
}

// discardSnapshot removes a snapshot that couldn't be installed, and returns the error to report to Raft.
func (a *applier) discardSnapshot(path string, cause error) error {
	if errors.Is(cause, ErrNewerState) || errors.Is(cause, ErrOverwritten) {
		// These errors are permanent. Unless the node stops, the leader keeps sending the same snapshot.
		a.stop(cause)
	}

	a.freeSpaceIfFull(cause)
	removeErr := os.Remove(path)

	return fmt.Errorf("install the snapshot: %w", errors.Join(cause, removeErr))
}

// removeLeftovers removes the temporary files that a crash has left next to the state file.
func removeLeftovers(statePath string) error {
	dir := filepath.Dir(statePath)
	stateName := filepath.Base(statePath)

	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		id, hasSentPrefix := strings.CutPrefix(entry.Name(), stateName+sentSuffix)
		_, uuidErr := uuid.Parse(id)
		isOutgoing := hasSentPrefix && uuidErr == nil
		isIncoming := entry.Name() == stateName+nextSuffix
		isCompacting := entry.Name() == stateName+compactingSuffix

		// A node installs its repair before it opens the state. After a rejoin or a recovery, the repair would be wrong.
		isUnusedRepair := entry.Name() == stateName+repairedSuffix

		if isIncoming || isOutgoing || isCompacting || isUnusedRepair {
			err = errors.Join(err, os.Remove(filepath.Join(dir, entry.Name())))
		}
	}

	return err
}
