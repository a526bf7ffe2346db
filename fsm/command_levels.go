package fsm

import (
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// Level is the version of the command set that this build can apply. A release that adds commands, optional fields or
// rules increments it. Each node records its level with BootNode when it starts, so that nothing new is used until all
// members can apply it. The value changes, so guard a feature with the number of its own level instead.
const Level = 6

// FirstFinalizedLevel is the lowest level that a cluster reaches only through Finalize. A cluster moves to level 2 as
// soon as all its members support that level.
const FirstFinalizedLevel = 3

// LevelOf returns the lowest Level at which a node can apply a command. It takes into account the optional fields that
// the command sets.
func LevelOf(c Command) int {
	return max(declaredLevel(c), levelOfFields(reflect.ValueOf(c)))
}

// declaredLevel returns the level in a command's row. If the values of its required fields can need a higher level, the
// command has a Level method.
func declaredLevel(c Command) int {
	if guarded, ok := c.(Guarded); ok {
		return declaredLevel(guarded.Command)
	}

	level := rowOf(c).level
	if varying, ok := c.(interface{ Level() int }); ok {
		return max(level, varying.Level())
	}
	return level
}

// storedLevel returns the highest level among the commands that the state has applied.
func storedLevel(tx *bolt.Tx) uint64 {
	return max(1, readNumber(tx, keyFormat))
}

// recordLevel raises the file's format to the level of a command, so that older versions refuse to open the file. An
// unknown command doesn't stop such a version if it starts on this file or on a snapshot of it. It would then ignore
// the records that it doesn't know, and apply commands by the old rules.
func (c *change) recordLevel(level int) {
	if level > Level {
		c.noteError(ErrNewerState)
	}

	if level == 1 || uint64(level) <= storedLevel(c.tx) {
		return
	}

	// Computing the checksum again would hide any damage. Either the level or the checksum could be the damaged record.
	if storedLevel(c.tx) < ChecksumLevel && !c.has(tableMeta, keyChecksum) {
		c.startsChecksum = level >= ChecksumLevel
	}
	if storedLevel(c.tx) < 3 && level >= 3 {
		c.beginLevel3()
	}
	if storedLevel(c.tx) < 5 && level >= 5 {
		c.beginLevel5()
	}
	c.putNumber(keyFormat, uint64(level))
}

// beginLevel3 adds the bookkeeping that earlier levels lack.
func (c *change) beginLevel3() {
	sizes := metadataSizes(c.tx)
	for _, repo := range slices.Sorted(maps.Keys(sizes)) {
		c.repo(repo).Bytes += sizes[repo]
	}

	c.putNumber(droppedEventsKey(""), newestOldEvent(c.lastEvent))
}

// Level returns the command level that the cluster has reached. A version with a lower Level can't open the state. The
// result is 0 if the state can't be read.
func (s *State) Level() int {
	level, _ := s.query(func(tx *bolt.Tx) (uint64, error) { return storedLevel(tx), nil })
	return int(level)
}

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
func (cmd Finalize) Level() int { return max(cmd.To, FirstFinalizedLevel) }

func (cmd Finalize) apply(c *change) (Result, error) {
	if storedLevel(c.tx) < UntaggedLevel && cmd.To >= UntaggedLevel {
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
			HasOldNodes:  slices.ContainsFunc(nodes, func(n model.Node) bool { return n.Level < level }),
			Hour:         int(readNumber(tx, keyHour)),
			FinalizeHour: finalizeHour,
			IsScheduled:  parseErr == nil && !isRestored,
		}, err
	})
}
