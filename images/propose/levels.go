package propose

import (
	"cmp"
	"context"
	"slices"
	"time"

	"pier/cluster"
	"pier/fsm"
	"pier/internal/model"
)

// migrationWait is how long a change waits for a migration that no old node holds up. The last nodes of a new cluster
// start a moment after the first one is ready.
const migrationWait = 5 * time.Second

// checkLevel returns an error that matches model.ErrNeedsUpgrade unless the cluster may use a command at its present
// command level. It returns model.ErrUnavailable if it needs a quorum to find out, and there is none.
func (p *Proposer) checkLevel(ctx context.Context, cmd fsm.Command) error {
	if _, finalizes := fsm.Unwrap(cmd).(fsm.Finalize); finalizes {
		return p.checkMembers(ctx, fsm.LevelOf(cmd))
	}
	if p.State.Accepts(cmd) {
		return nil
	}

	// Catch up, because the level may have been raised a moment ago.
	if err := p.Current(ctx); err != nil {
		return err
	}

	// A change of the members doesn't wait, because the migration may be waiting for that change.
	if !fsm.TraitsOf(cmd).Has(fsm.Membership) {
		p.awaitMigration(ctx)
	}

	if p.State.AwaitsFinalization(cmd) {
		return model.ErrNotFinalized
	}
	return CheckMigrated(p.Cluster, p.State)
}

// awaitMigration waits up to migrationWait if the state's migration seems imminent.
func (p *Proposer) awaitMigration(ctx context.Context) {
	if upgrade, err := p.State.Upgrade(fsm.MinLevel); err != nil || !upgrade.Pending || upgrade.HasOldNodes {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, migrationWait)
	defer cancel()

	_ = p.State.WaitMigrated(ctx) // The caller checks the state itself.
}

// checkMembers returns the error of model.NeedsUpgrade unless every member can apply commands of the given level. An
// older node would skip a Finalize whose fields it doesn't know, and go on with the old rules.
func (p *Proposer) checkMembers(ctx context.Context, level int) error {
	// Catch up first, because a node may have joined a moment ago.
	if err := p.Cluster.ReadIndex(ctx); err != nil {
		return cluster.AsUnavailable(err)
	}

	member, err := memberBelow(p.Cluster, p.State, level)
	if err != nil || member == "" {
		return err
	}
	return model.NeedsUpgrade(member)
}

// CheckMigrated returns nil if the local state accepts changes. Otherwise its error matches model.ErrNeedsUpgrade, and
// names a member for which the migration waits. It also fails if the state can't be read.
func CheckMigrated(c *cluster.Cluster, state *fsm.State) error {
	if state.IsMigrated() {
		return nil
	}

	member, err := memberBelow(c, state, fsm.MinLevel)
	if err != nil {
		return err
	}
	return model.NotMigrated(member)
}

// memberBelow returns the name of a member that doesn't support a level, or "" if all do. A member that hasn't recorded
// its start counts as too old.
func memberBelow(c *cluster.Cluster, state *fsm.State, level int) (string, error) {
	nodes, err := state.Nodes()
	if err != nil {
		return "", err
	}

	for _, member := range c.Members() {
		supportsLevel := slices.ContainsFunc(nodes, func(node model.Node) bool {
			return node.ID == member.ID && node.Level >= level
		})
		if !supportsLevel {
			return cmp.Or(member.Name, string(member.ID)), nil
		}
	}
	return "", nil
}
