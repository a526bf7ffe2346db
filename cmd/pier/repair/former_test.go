package repair

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// stateWith makes a state file, and applies commands to it.
func stateWith(t *testing.T, path string, commands ...fsm.Command) *fsm.Machine {
	t.Helper()
	state, err := fsm.Open(fsm.Config{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	for i, cmd := range commands {
		data, err := fsm.Encode(fsm.CommandID{}, cmd)
		if err != nil {
			t.Fatal(err)
		}
		state.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: data})
	}
	return state
}

// A former state file with images is deleted only if the node has rejoined the same cluster. Two clusters without an ID
// don't count as the same.
func TestFormerStateIsDroppedOnlyInTheSameCluster(t *testing.T) {
	blob := fsm.LinkBlob{Repo: "a", Digest: digest.FromString("a"), Size: 1}
	named := func(id string) []fsm.Command {
		if id == "" {
			return nil
		}
		return []fsm.Command{fsm.SetSetting{Key: fsm.SettingClusterID, Value: id}}
	}

	for ids, want := range map[[2]string]error{
		{"one", "one"}: nil, {"one", "other"}: cluster.ErrNewCluster, {"one", ""}: cluster.ErrNewCluster,
		{"", ""}: cluster.ErrNewCluster,
	} {
		dir := t.TempDir()
		former := stateWith(t, filepath.Join(dir, datadir.FormerFile), append(named(ids[0]), blob)...)
		latest := stateWith(t, filepath.Join(dir, datadir.StateFile), named(ids[1])...)

		err := errors.Join(former.Close(), DropFormer(dir, latest.State), latest.Close())
		if !errors.Is(err, want) || datadir.HasFormer(dir) != (want != nil) {
			t.Errorf("DropFormer with the cluster IDs %q = %v, want %v; the file was kept: %v",
				ids, err, want, datadir.HasFormer(dir))
		}
	}
}

func TestUnreadableFormerStateIsKeptInAnEmptyCluster(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, datadir.FormerFile), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}

	empty, err := fsm.Open(fsm.Config{Path: filepath.Join(dir, datadir.StateFile)})
	if err != nil {
		t.Fatal(err)
	}

	err = errors.Join(DropFormer(dir, empty.State), empty.Close())
	if !errors.Is(err, cluster.ErrNewCluster) || !datadir.HasFormer(dir) {
		t.Errorf("DropFormer = %v, want ErrNewCluster and the file to be kept", err)
	}
}
