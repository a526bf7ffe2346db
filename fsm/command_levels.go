package fsm

import (
	"reflect"

	bolt "go.etcd.io/bbolt"
)

// A command level is a version of the command set and of the rules by which commands are applied. The state stores the
// level that it has reached. A log entry is always applied by the rules of that level, because those are the rules
// under which it was acknowledged. levelTable describes each level.
const (
	levelFirst      = 1
	levelNamespaces = 2
	levelAccounting = 3
	levelLogins     = 4
	levelUntagged   = 5
	levelLeases     = 6
)

const (
	// MinLevel is the lowest level at which a cluster accepts changes. Older data is migrated to it as soon as all members
	// can follow, so no code outside this package has to know about the levels below it.
	MinLevel = levelUntagged

	// Level is the highest level that this build can apply. Each node records it with BootNode when it starts, so that
	// nothing new is used until all members can apply it. The value changes, so guard a feature with its own level
	// instead.
	Level = levelLeases
)

// levelTable has each level's migration, which adds what the earlier levels haven't stored. The migrations run in this
// order, inside the log entry that raises the level, so all nodes run them on the same state.
//
// The comments list the rules that change with each level. commandTable and the `level` tags have its commands and
// fields. A release that changes any of those adds a row, and a released row never changes.
var levelTable = [Level + 1]struct{ migrate func(*change) }{
	// Version 0.1.0.
	levelFirst: {},

	// Version 0.2.0 adds namespaces, the audit log and the cluster's replication settings. Its migration is the command
	// SeparateMirrorQuotas, which a state of any later level may still lack.
	levelNamespaces: {},

	// Version 0.3.0 accounts for everything that the state holds:
	//   - The state has a checksum.
	//   - Descriptions and the histories of tags count toward quotas, and scan results may exceed them.
	//   - Each team has a share of the old events, and the audit log keeps its notes about them.
	//   - A command removes only part of a long history, and a sweep's budget counts its writes.
	//   - An attachment that was copied or replaced no longer has its author's authority.
	//   - A tag that starts with "sha256-" can be immutable.
	levelAccounting: {migrate: (*change).beginAccounting},

	// Versions 0.4.0 to 0.6.0 keep logins when a provider is edited, lock robots, and exclude tags from patterns:
	//   - A blob that is uploaded again stays on the disks until its object in the bucket has been confirmed.
	levelLogins: {},

	// Version 1.0.0-rc.1 adds the keep-untagged rule, and events about new findings:
	//   - A manifest has a role, and an untagged image has a record of how it became untagged.
	//   - An untagged image stays for as long as the rule says, and an attachment for as long as its subject.
	levelUntagged: {migrate: (*change).recordUntaggedImages},

	// Version 1.0.0-rc.2 marks the nodes that need a lease to answer clients, and adds the exceptions of policies,
	// logouts, and the renewals of OpenID logins:
	//   - Immutable tags, signers, signed tags, gates and keep-tags add up, whatever the patterns of their policies.
	//   - A tag's history marks only restores and rollbacks as returns, and records their hour.
	//   - A restored repository records when that happened, and pushing the same image again keeps a tag's mark.
	//   - An upstream without an allow list serves only public repositories, whose records go with the last of their name.
	levelLeases: {},
}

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
	if level == levelFirst || uint64(level) <= storedLevel(c.tx) {
		return
	}
	if level > Level {
		c.noteError(ErrNewerState)
		return
	}

	for _, row := range levelTable[storedLevel(c.tx)+1 : level+1] {
		if row.migrate != nil {
			row.migrate(c)
		}
	}
	c.putNumber(keyFormat, uint64(level))
}

// Level returns the command level that the cluster has reached. A version with a lower Level can't open the state. The
// result is 0 if the state can't be read.
func (s *State) Level() int {
	level, _ := s.query(func(tx *bolt.Tx) (uint64, error) { return storedLevel(tx), nil })
	return int(level)
}

// Accepts reports whether a command may be proposed at the state's level. Until the state is migrated, that holds only
// for the commands that starting the nodes and changing the members need.
func (s *State) Accepts(cmd Command) bool {
	level := max(s.Level(), levelFirst)
	return LevelOf(cmd) <= level && (level >= MinLevel || TraitsOf(cmd).Has(Membership))
}

// AwaitsFinalization reports whether a command belongs to an upgrade that hasn't been finalized.
func (s *State) AwaitsFinalization(cmd Command) bool {
	return LevelOf(cmd) > max(s.Level(), MinLevel)
}
