package fsm

import (
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A node that is far behind learns only from a snapshot which images were deleted. If its disk is full, it must release
// its reserved space to receive that snapshot.
func TestReceivingASnapshotOnAFullDiskReleasesReservedSpace(t *testing.T) {
	dir := t.TempDir()
	leader := open(t, filepath.Join(dir, "l"))
	configure(leader)
	_, snapshot := snapshotOf(t, leader)

	path, rooms := filepath.Join(dir, "f"), 0
	follower, err := Open(Config{Path: path, MakeRoom: func(bool) bool { rooms++; return true }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = follower.Close() }()

	if err := os.Symlink("/dev/full", path+nextSuffix); err != nil {
		t.Fatal(err)
	}
	full, err := os.OpenFile(path+nextSuffix, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	first := &sink{state: follower.applier, file: full, writer: follower.budget.Writer(full, 0)}
	if _, err := first.Write(snapshot); err == nil || rooms != 1 {
		t.Errorf("writing to a full disk called MakeRoom %d times and returned %v, want one call and an error", rooms, err)
	}
	if err := first.Cancel(); err != nil {
		t.Error(err)
	}

	if err := install(follower, snapshot); err != nil {
		t.Errorf("second attempt to install the snapshot = %v, want success", err)
	}
}

// Raft deletes a follower's log once the snapshot is installed, so the snapshot must be on the disk by then. On Linux,
// /dev/null reads like an empty file, but refuses a sync with EINVAL.
func TestReceivedSnapshotIsRefusedUnlessItIsSynced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	follower := open(t, path)

	// The sink removes its file after a failure, so it must know the device only by the name of a link.
	if err := os.Symlink(os.DevNull, path+nextSuffix); err != nil {
		t.Fatal(err)
	}
	unsyncable, err := os.OpenFile(path+nextSuffix, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}

	incoming := &sink{state: follower.applier, file: unsyncable, writer: follower.budget.Writer(unsyncable, 0)}
	checksum := sha256.Sum256(nil)
	if _, err := incoming.Write(checksum[:]); err != nil {
		t.Fatal(err)
	}

	if err := incoming.Close(); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("closing a snapshot that can't be synced = %v, want the error of the sync", err)
	}
}
