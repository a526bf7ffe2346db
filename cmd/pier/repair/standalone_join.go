package repair

import (
	"errors"
	"fmt"
	"path/filepath"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// Dissolve discards the empty single-node cluster that a node formed on its own, so that the node can join another
// cluster. See cluster.Dissolve. Call it before the node starts, with the data directory locked.
//
// Dissolve returns cluster.ErrFoundedAlone if the node has a repository, a user or a policy, which would be lost. The
// user named adminUser doesn't count, because --admin-user creates that user in every new registry.
func Dissolve(dir, adminUser string) error {
	var fatalErr error
	state, err := fsm.Open(fsm.Config{
		Path:  filepath.Join(dir, datadir.StateFile),
		Fatal: func(err error) { fatalErr = err },
	})
	if err != nil {
		return fmt.Errorf("open the state: %w", err)
	}

	checkEmpty := func() error {
		contents, err := ContentsOf(state.State, adminUser)
		switch {
		case fatalErr != nil:
			return fatalErr
		case err != nil:
			return err
		case !contents.Empty():
			return fmt.Errorf("%s: %w", dir, cluster.ErrFoundedAlone)
		}

		return nil
	}

	err = cluster.Dissolve(dir, state, checkEmpty)
	return errors.Join(err, state.Close())
}
