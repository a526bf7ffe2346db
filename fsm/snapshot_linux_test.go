package fsm

import (
	"os"
	"path/filepath"
	"testing"
)

// A node with a full disk that is far behind learns only by a snapshot which images were deleted. It must not keep the
// space for that to itself.
func TestSnapshotOnAFullDisk(t *testing.T) {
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
		t.Errorf("made room %d times, %v", rooms, err)
	}
	if err := first.Cancel(); err != nil {
		t.Error(err)
	}

	if err := install(follower, snapshot); err != nil {
		t.Errorf("the next try: %v", err)
	}
}
