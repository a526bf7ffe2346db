package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/cmd/pier/datadir"
)

func TestOnlyTargetsOnPersistentVolumesAreAccepted(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(root)

	for _, dir := range []string{"volume/memory", "volume2", "my disk", "covered"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Symlink("volume", "in"), os.Symlink("../volume2", "volume/out")); err != nil {
		t.Fatal(err)
	}

	mounts := strings.ReplaceAll(`/dev/sda / ext4 rw 0 0
/dev/sda ROOT/volume ext4 rw 0 0
shm ROOT/volume/memory tmpfs rw 0 0
nas:/pier ROOT/my\040disk nfs4 rw 0 0
/dev/sda ROOT/covered ext4 rw 0 0
tmpfs ROOT/covered tmpfs rw 0 0
`, "ROOT", root)

	for target, want := range map[string]bool{
		root + "/volume":    true,
		"volume/new/folder": true,
		"in/new":            true,
		"my disk":           true,
		"/":                 false,
		"new":               false,
		"volume2":           false,
		"volume/../new":     false,
		"volume/out/new":    false,
		"volume/memory/new": false,
		"covered":           false,
	} {
		if err := checkMounted(mounts, target); (err == nil) != want {
			t.Errorf("check of the target %s = %v, want it accepted: %t", target, err, want)
		}
	}
}

func TestTargetsOnTheDisksOfANodeAreRecognized(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(root)

	data, blobs := filepath.Join(root, "data"), filepath.Join(root, "blobs")
	if err := errors.Join(datadir.Claim(data), os.Symlink(data, "in"), os.Symlink("/dev", "out")); err != nil {
		t.Fatal(err)
	}
	if _, err := datadir.ClaimBlobDir(data, blobs); err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct{ target, dataDir, want string }{
		{"new/folder", data, data},
		{"in/new", ".", data},
		{"blobs/new", ".", blobs},
		{"new", ".", ""},
		{"out/new", data, ""},
		{"s3://bucket/pier", data, ""},
	} {
		if got := sharesDiskWith(test.target, test.dataDir); got != test.want {
			t.Errorf("sharesDiskWith(%q, %q) = %q, want %q", test.target, test.dataDir, got, test.want)
		}
	}
}
