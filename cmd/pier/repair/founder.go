package repair

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// Dissolve calls cluster.Dissolve for a node that is about to start. It returns cluster.ErrFoundedAlone if the node
// has a repository, a user or a policy. The user adminUser doesn't count, since the settings add it to each registry.
// The caller has locked the data directory.
func Dissolve(dir, adminUser string) error {
	var fatal error
	state, err := fsm.Open(fsm.Config{Path: filepath.Join(dir, datadir.StateFile), Fatal: func(err error) { fatal = err }})
	if err != nil {
		return fmt.Errorf("open the state: %w", err)
	}
	err = cluster.Dissolve(dir, state, func() error {
		has, err := ContentsOf(state, adminUser)
		if err == nil && !has.Empty() {
			err = fmt.Errorf("%s: %w", dir, cluster.ErrFoundedAlone)
		}
		return cmp.Or(fatal, err)
	})
	return errors.Join(err, state.Close())
}
