package repair

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// Contents says which kinds of data a replicated state holds, and therefore what would be lost if it were discarded.
type Contents struct {
	Images, Users, Policies bool
	ClusterID               string

	readErr error // why Former had to guess
}

// Empty reports whether the state has no images, users or policies.
func (c Contents) Empty() bool { return !c.Images && !c.Users && !c.Policies }

// ContentsOf reports which kinds of data a state holds. Identity providers and trust rules count as users, and the user
// named ignoredUser doesn't count.
//
// If parts of the state are unreadable, ContentsOf returns the first error together with what it found in the other
// parts.
func ContentsOf(state *fsm.State, ignoredUser string) (Contents, error) {
	counts, countErr := state.Counts()
	access, accessErr := state.Access()
	clusterID, idErr := state.Setting(fsm.SettingClusterID)
	policies, policyErr := state.Policies()

	hasUsers := slices.ContainsFunc(access.Principals, func(p fsm.Principal) bool { return p.Name != ignoredUser })
	contents := Contents{
		Images:    counts.Repositories > 0,
		Users:     hasUsers || len(access.Providers) > 0 || len(access.Trusts) > 0,
		Policies:  len(policies) > 0,
		ClusterID: clusterID,
	}

	return contents, cmp.Or(countErr, accessErr, idErr, policyErr)
}

// Former reports which kinds of data the node held before Rejoin reset it. The result is empty if Rejoin hasn't set a
// state file aside in dir. A file that can't be read counts as having images, so that it isn't deleted by mistake.
func Former(dir string) Contents {
	if !datadir.HasFormer(dir) {
		return Contents{}
	}
	return contentsOfFile(filepath.Join(dir, datadir.FormerFile))
}

func contentsOfFile(path string) Contents {
	state, err := fsm.Open(fsm.Config{Path: path})
	if err != nil {
		return Contents{Images: true, readErr: err}
	}
	defer func() { _ = state.Close() }()

	contents, err := ContentsOf(state.State, "")
	if err != nil {
		contents.Images = true
		contents.readErr = err
	}
	return contents
}

// DropFormer deletes the state that Rejoin set aside, once the node has received the latest state of its cluster.
//
// If the old state contains images or users, but the node has joined a different cluster that has none, the file may
// hold the only copy of that data. DropFormer then keeps the file and returns cluster.ErrNewCluster.
func DropFormer(dir string, latest *fsm.State) error {
	current, err := ContentsOf(latest, "")
	if err != nil {
		return err
	}

	if !current.Images || !current.Users {
		former := Former(dir)
		losesImages := former.Images && !current.Images
		losesUsers := former.Users && !current.Users

		// A cluster gets its ID shortly after it forms, so two empty IDs don't prove that it is the same cluster.
		sameCluster := former.ClusterID != "" && former.ClusterID == current.ClusterID
		if !sameCluster && (losesImages || losesUsers) {
			return former.refuseLoss()
		}
	}

	return os.Remove(filepath.Join(dir, datadir.FormerFile))
}

// refuseLoss returns the error that explains why a former state with these contents is kept.
func (c Contents) refuseLoss() error {
	if c.readErr == nil {
		return cluster.ErrNewCluster
	}
	return fmt.Errorf("%s can't be read (%s), so Pier must assume that %w",
		datadir.FormerFile, c.readErr.Error(), cluster.ErrNewCluster)
}
