package fsm

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// Finalize ends an upgrade by raising the state to the command level To. From then on, the cluster may use the commands
// and rules of that level, and can't go back to an older version. Propose the result of State.FinalizeCommand.
type Finalize struct {
	To int

	// BuildCaches and Statements name the existing manifests that have those roles. Nodes can't read that from their own
	// copies of the manifests, because one of those may be damaged.
	BuildCaches []digest.Digest `level:"5"`
	Statements  []digest.Digest `level:"5"`
}

// Level returns the command level that every node must support before this command can be used. See LevelOf.
func (cmd Finalize) Level() int { return max(cmd.To, levelAccounting) }

func (cmd Finalize) apply(c *change) (Result, error) {
	if storedLevel(c.tx) < levelUntagged && cmd.To >= levelUntagged {
		c.storeRoles(cmd)
	}

	// The level itself is stored by recordLevel, as for any other command.
	c.del(tableSettings, []byte(SettingFinalizeHour))
	return Done{}, nil
}

// SettingFinalizeHour is the cluster setting that holds the cluster hour at which an upgrade is finalized
// automatically. It is a setting because the previous version must still be able to apply every command.
const SettingFinalizeHour = "finalize_hour"

// Upgrade describes how far a cluster is from a command level.
type Upgrade struct {
	// Pending is true until the state has reached the level.
	Pending bool
	// IsNewCluster is true until the first node has recorded its start.
	IsNewCluster bool
	// HasOldNodes is true if a node last started with a version that doesn't support the level.
	HasOldNodes bool
	// CanMigrate is true if the state is below MinLevel, and all nodes that have started support that level.
	CanMigrate bool
	// Hour is the current cluster hour.
	Hour int
	// FinalizeHour is the value of SettingFinalizeHour. It is valid only if IsScheduled is true.
	FinalizeHour int
	IsScheduled  bool
}

// Upgrade returns the progress of the upgrade to a command level. It fails only if the state can't be read.
func (s *State) Upgrade(level int) (Upgrade, error) {
	return s.query(func(tx *bolt.Tx) (Upgrade, error) {
		settings := tx.Bucket(tableSettings)
		finalizeHour, parseErr := strconv.Atoi(string(settings.Get([]byte(SettingFinalizeHour))))
		nodes, err := recordsOf[model.Node](tx, tableNodes, nil)

		// A restore or a recovery forgets the nodes, and with them the evidence of a rollback since the hour was set.
		isNew := settings.Get([]byte(SettingAccess)) == nil
		isRestored := len(nodes) == 0 && !isNew

		return Upgrade{
			Pending:      storedLevel(tx) < uint64(level),
			IsNewCluster: isNew,
			HasOldNodes:  hasNodeBelow(nodes, level),
			CanMigrate:   storedLevel(tx) < MinLevel && len(nodes) > 0 && !hasNodeBelow(nodes, MinLevel),
			Hour:         int(readNumber(tx, keyHour)),
			FinalizeHour: finalizeHour,
			IsScheduled:  parseErr == nil && !isRestored,
		}, err
	})
}

func hasNodeBelow(nodes []model.Node, level int) bool {
	return slices.ContainsFunc(nodes, func(n model.Node) bool { return n.Level < level })
}

// IsMigrated reports whether the state has reached MinLevel. A new state gets there like an old one, through Finalize.
func (s *State) IsMigrated() bool { return s.Level() >= MinLevel }

// WaitMigrated waits until the state has reached MinLevel. It fails only if ctx ends first.
func (s *State) WaitMigrated(ctx context.Context) error {
	for {
		changed := s.Changed()
		if s.IsMigrated() {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// beginAccounting is the migration to levelAccounting.
func (c *change) beginAccounting() {
	// Computing the checksum again would hide any damage. Either the level or the checksum could be the damaged record.
	if !c.has(tableMeta, keyChecksum) {
		c.startsChecksum = true
	}

	sizes := metadataSizes(c.tx)
	for _, repo := range slices.Sorted(maps.Keys(sizes)) {
		c.repo(repo).Bytes += sizes[repo]
	}

	c.putNumber(droppedEventsKey(""), newestOldEvent(c.lastEvent))
}
