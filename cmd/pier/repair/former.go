package repair

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// Contents says what a state has that would be lost with it.
type Contents struct {
	Images, Users, Policies bool
	ClusterID               string
}

// Empty reports whether nothing would be lost.
func (c Contents) Empty() bool { return !c.Images && !c.Users && !c.Policies }

// ContentsOf describes a state. The user named except doesn't count. Providers and trust rules count as users.
func ContentsOf(state *fsm.State, except string) (Contents, error) {
	counts, countErr := state.Counts()
	access, accessErr := state.Access()
	id, idErr := state.Setting(fsm.SettingClusterID)
	users := slices.ContainsFunc(access.Principals, func(p fsm.Principal) bool { return p.Name != except })
	policies, policyErr := state.Policies()
	return Contents{
		Images: counts.Repositories > 0, Users: users || len(access.Providers)+len(access.Trusts) > 0,
		Policies:  len(policies) > 0,
		ClusterID: id,
	}, cmp.Or(countErr, accessErr, idErr, policyErr)
}

// Former describes the state that a node had before Rejoin. If there is none, or it can't be read, it has nothing.
func Former(dir string) Contents {
	if !datadir.HasFormer(dir) {
		return Contents{}
	}
	former, err := fsm.Open(fsm.Config{Path: filepath.Join(dir, datadir.FormerFile)})
	if err != nil {
		return Contents{}
	}
	defer func() { _ = former.Close() }()
	had, _ := ContentsOf(former, "")
	return had
}

// DropFormer removes the state from before Rejoin, which the latest state of a cluster has replaced. It returns
// cluster.ErrNewCluster if the former state has images or users, but the node has joined a different cluster that has
// none. The former state may then be their only copy.
func DropFormer(dir string, latest *fsm.State) error {
	has, err := ContentsOf(latest, "")
	if err != nil {
		return err
	}
	if !has.Images || !has.Users {
		had := Former(dir)
		same := had.ClusterID != "" && had.ClusterID == has.ClusterID // a cluster gets its ID a moment after it forms
		if !same && (had.Images && !has.Images || had.Users && !has.Users) {
			return cluster.ErrNewCluster
		}
	}
	return os.Remove(filepath.Join(dir, datadir.FormerFile))
}
