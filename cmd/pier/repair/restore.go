package repair

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/internal/disk"
)

// Restore fills an empty data directory, so that a node can start there as the only member of a new cluster. It calls
// write, which must write the state to the path state, and each blob to the path that blob returns. After an
// interruption, call it again. It returns a *disk.ForeignError if the directory has other files and no mark. An
// empty blobDir means dir.
func Restore(dir, blobDir string, write func(state string, blob func(digest.Digest) string) error) (err error) {
	unlock, err := datadir.Open(dir, blobDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	state := filepath.Join(dir, datadir.StateFile)
	if _, err := os.Stat(state); err == nil || datadir.HasFormer(dir) {
		return fmt.Errorf("%s has a node's data; restore into an empty directory", dir)
	}
	if err := cluster.Forget(dir); err != nil { // an interrupted restore may have left files
		return err
	}
	if blobDir, err = datadir.ClaimBlobDir(dir, blobDir); err != nil {
		return err
	}
	fresh := state + ".restored" // renamed at the end, when the restore is complete
	if err := write(fresh, func(d digest.Digest) string { return store.Path(blobDir, d) }); err != nil {
		return err
	}
	_, err = changeState(dir, fresh, func(dir string, state *fsm.State) error {
		// A rotation in the backup doesn't apply: this node's secret is new, or may be newer than the backup.
		// The webhooks are paused, so that a rehearsal deploys nothing.
		return errors.Join(state.ForgetRotation(), state.PauseWebhooks(), cluster.Recover(dir, state))
	})
	if err == nil {
		syscall.Sync() // makes the names of all other files durable
		err = disk.Rename(fresh, state)
	}
	return err
}
