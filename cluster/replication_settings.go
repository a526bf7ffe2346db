package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"pier/cluster/health"
	"pier/internal/model"
	"pier/internal/wait"
)

// flagInterval is how often a node compares its flags with the cluster's settings.
const flagInterval = time.Second

// Replication returns the replication settings in effect on this node. These are normally the cluster-wide settings.
// Until the cluster has agreed on its settings, as just after it was created, each node follows its own flags.
func (n *node) Replication() model.Replication {
	if settings, decided := n.records.Replication(); decided {
		return settings
	}

	return model.Replication{}.With(n.cfg.ReplicationFlags)
}

// ReplicationDecided reports whether Replication comes from the replicated state, and not from this node's flags.
func (n *node) ReplicationDecided() bool {
	_, decided := n.records.Replication()
	return decided
}

// replicationRequest asks the leader to change the replication settings.
type replicationRequest struct {
	Options model.ReplicationOptions
	Force   bool
}

// SetReplication changes the given replication settings for the whole cluster, and returns the complete new settings.
// The nodes then copy or release blobs in the background.
//
// SetReplication returns ErrBadSetting if the values contradict each other. Unless force is true, it also returns
// ErrBadSetting if the cluster has too few nodes for the values, and health.ErrWouldStopPushes if too few of the nodes
// are working.
func (m *membership) SetReplication(
	ctx context.Context, options model.ReplicationOptions, force bool,
) (model.Replication, error) {
	request := replicationRequest{Options: options, Force: force}
	err := m.node.retry(ctx, func() error {
		if err := atLeader(ctx, m.node, "replication", request, m.setReplicationHere); err != nil {
			return err
		}
		return m.reads.readIndex(ctx)
	}, ErrBadSetting, health.ErrWouldStopPushes)

	return m.node.Replication(), err
}

// setReplicationHere validates and commits new replication settings. It runs on the leader.
func (m *membership) setReplicationHere(ctx context.Context, request replicationRequest) error {
	return m.serialize(ctx, func() error {
		if err := m.reads.readIndex(ctx); err != nil {
			return err
		}

		settings := m.node.Replication().With(request.Options)
		if err := settings.Check(); err != nil {
			return fmt.Errorf("%w: %w", ErrBadSetting, err)
		}

		if !request.Force {
			if err := checkReplication(m.askMembers(ctx), request.Options); err != nil {
				return err
			}
		}

		return m.node.records.SetReplication(ctx, settings)
	})
}

// checkReplication returns an error if the cluster has too few nodes, or too few working nodes, for new settings.
func checkReplication(status health.Status, options model.ReplicationOptions) error {
	if err := options.CheckNodes(status.Layout().WithCapacity()); err != nil {
		return fmt.Errorf("%w: %w", ErrBadSetting, err)
	}

	return status.CheckSettings(status.Settings.With(options))
}

// IgnoredFlag is a command-line flag of this node that is overridden by a cluster-wide setting.
type IgnoredFlag struct {
	Name  string // the name of the flag, without leading dashes
	Value int    // the value given on this node
	InUse int    // the value that the cluster uses instead
}

// IgnoredFlags returns this node's replication flags that have no effect because the cluster's settings differ.
func (n *node) IgnoredFlags() []IgnoredFlag {
	inUse := n.Replication()
	wanted := inUse.With(n.cfg.ReplicationFlags)

	flags := []IgnoredFlag{
		{Name: "replicas", Value: wanted.Replicas, InUse: inUse.Replicas},
		{Name: "write-quorum", Value: wanted.WriteQuorum, InUse: inUse.WriteQuorum},
	}
	return slices.DeleteFunc(flags, func(flag IgnoredFlag) bool { return flag.Value == flag.InUse })
}

// publishFlags records this node's flags in the replicated state, and logs those that the cluster's settings override.
// It runs until ctx is canceled.
func (n *node) publishFlags(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.ready:
	}

	var logged []IgnoredFlag
	for {
		if n.mustRecordFlags() {
			if err := n.records.RecordFlags(ctx, n.id, n.cfg.ReplicationFlags); err != nil {
				n.cfg.Logger.Debug("can't record this node's replication flags yet", "err", err)
			}
		}

		ignored := n.IgnoredFlags()
		for _, flag := range ignored {
			if !slices.Contains(logged, flag) {
				n.cfg.Logger.Warn("a flag contradicts the cluster's setting, so this node uses the cluster's value",
					"flag", "--"+flag.Name, "value", flag.Value, "cluster", flag.InUse,
					"remedy", "remove the flag, or change the setting with `pier cluster set`")
			}
		}
		logged = ignored

		interval := flagInterval
		if !n.ReplicationDecided() {
			interval = retryInterval
		}
		if err := wait.Sleep(ctx, interval); err != nil {
			return nil
		}
	}
}

// mustRecordFlags reports whether this node should record its replication flags in the replicated state now.
func (n *node) mustRecordFlags() bool {
	recorded, found := n.records.RecordedFlags(n.id)
	upToDate := found && recorded == n.cfg.ReplicationFlags
	if upToDate && n.ReplicationDecided() {
		return false
	}

	// A node that replaces a member waits until that member is removed. The old member's flags would otherwise still
	// count, and could hide that all current nodes agree.
	if n.hasPredecessor() || n.identity.isRemoved() {
		return false
	}

	// The settings may be undecided because the cluster was waiting for the flags of a node that has since been removed.
	// Recording the same flags again then triggers the decision.
	othersAreMissing := slices.ContainsFunc(n.Nodes(), func(member model.Node) bool {
		_, found := n.records.RecordedFlags(member.ID)
		return !found
	})
	return !upToDate || !othersAreMissing
}
