package fsm

import (
	"cmp"
	"slices"

	"pier/internal/model"
)

// SettingReplication is the cluster setting that holds the encoded replicationRecord.
const SettingReplication = "replication"

// replicationRecord holds the cluster's replication settings. It also remembers each node's command-line flags, in
// order to detect when an operator changes them.
type replicationRecord struct {
	// Decided is false until all nodes of a new or upgraded cluster have recorded their flags.
	Decided  bool
	Settings model.Replication
	// Upgraded is true if the cluster was upgraded from version 0.1.0.
	Upgraded bool
	// Agreed holds, for each flag, the last value that all nodes had in common.
	Agreed model.ReplicationOptions
	Nodes  []nodeFlags
}

// nodeFlags holds the --replicas and --write-quorum flags with which a node last started.
type nodeFlags struct {
	ID    model.NodeID
	Name  string
	Flags model.ReplicationOptions
}

// RecordFlags records a node's --replicas and --write-quorum flags. It does nothing if the node isn't a member.
//
// When all nodes have recorded their flags for the first time, the safest values (the most replicas and the largest
// write quorum) become the cluster's settings. Later, a setting changes only when a node's changed flag makes all nodes
// agree on a new value. A restart with the same flags therefore never undoes a SetReplication, and neither does a node
// that joins or is removed.
type RecordFlags struct {
	ID    model.NodeID
	Flags model.ReplicationOptions
	// Upgraded is the result of State.PredatesReplication at the node's start.
	Upgraded bool
}

// PredatesReplication reports whether a node last ran version 0.1.0, which stored no replication settings. Each node
// then followed its own flags.
func (s *State) PredatesReplication() bool {
	nodes, _ := s.Nodes() // The state logs why it can't be read.
	return hasNodeBelow(nodes, levelNamespaces)
}

func (r RecordFlags) apply(c *change) (Result, error) {
	var node model.Node
	if !c.getRecord(tableNodes, []byte(r.ID), &node) {
		return Done{}, nil
	}

	members, err := recordsOf[model.Node](c.tx, tableNodes, nil)
	c.noteError(err)

	var record replicationRecord
	c.getRecord(tableSettings, []byte(SettingReplication), &record)

	previous, known := record.previousFlags(node, members)
	if !known {
		// Treat a new member's flags as unchanged, so that a joining node can't override the cluster's settings.
		previous = r.Flags
	}

	record.Upgraded = record.Upgraded || r.Upgraded
	record.Nodes = slices.DeleteFunc(record.Nodes, func(n nodeFlags) bool {
		return n.ID == r.ID || !c.has(tableNodes, []byte(n.ID))
	})
	record.Nodes = append(record.Nodes, nodeFlags{ID: r.ID, Name: node.Name, Flags: r.Flags})

	if len(record.Nodes) == len(members) {
		record.followFlags(previous, members)
	}

	c.putRecord(tableSettings, []byte(SettingReplication), &record)
	c.auditMembers()
	return Done{}, nil
}

// previousFlags returns the flags that a node had before this start, or false if the node is new. A recovered or
// replaced node has a new ID, and is recognized by the name of a former member.
func (r *replicationRecord) previousFlags(
	node model.Node, members []model.Node,
) (flags model.ReplicationOptions, known bool) {
	for _, n := range r.Nodes {
		if n.ID == node.ID {
			return n.Flags, true
		}

		isMember := slices.ContainsFunc(members, func(member model.Node) bool { return member.ID == n.ID })
		if n.Name == node.Name && !isMember {
			flags, known = n.Flags, true
		}
	}

	return flags, known
}

// followFlags updates the settings once the flags of all members are known. previous holds the flags that the reporting
// node had before its latest start.
func (r *replicationRecord) followFlags(previous model.ReplicationOptions, members []model.Node) {
	var replicas, quorums []model.OptionalInt
	for _, n := range r.Nodes {
		replicas = append(replicas, n.Flags.Replicas)
		quorums = append(quorums, n.Flags.WriteQuorum)
	}

	changes := model.ReplicationOptions{
		Replicas:    newAgreement(&r.Agreed.Replicas, previous.Replicas, replicas),
		WriteQuorum: newAgreement(&r.Agreed.WriteQuorum, previous.WriteQuorum, quorums),
	}
	if r.Decided {
		r.Settings = r.Settings.With(changes)
	} else {
		r.Settings = safestSettings(r.candidates(replicas), r.candidates(quorums), members)
		r.Decided = true
	}

	// The two values may come from different sources, but a push can't wait for more replicas than there are.
	if r.Settings.Replicas > 0 {
		r.Settings.WriteQuorum = min(r.Settings.WriteQuorum, r.Settings.Replicas)
	}
}

// newAgreement checks whether all nodes have the same value for one flag, and if so stores that value in agreed. The
// result is the value that the cluster should adopt, or an unset value if nothing should change. A value is adopted
// only if it differs both from the last agreed value and from the previous flag of the node that has just started.
func newAgreement(agreed *model.OptionalInt, previous model.OptionalInt, flags []model.OptionalInt) model.OptionalInt {
	value := flags[0]
	if slices.ContainsFunc(flags, func(flag model.OptionalInt) bool { return flag != value }) {
		return model.OptionalInt{}
	}

	isNew := value != *agreed && value != previous
	*agreed = value
	if !isNew {
		return model.OptionalInt{}
	}

	return value
}

// candidates returns the values from which an initial setting is chosen. In a new cluster, a node without the flag has
// no say. In an upgraded cluster, such a node has been using the default, so the default is a candidate.
func (r *replicationRecord) candidates(flags []model.OptionalInt) []int {
	var values []int
	for _, flag := range flags {
		if flag.Given || r.Upgraded {
			values = append(values, flag.Value)
		}
	}

	if len(values) == 0 {
		return []int{0}
	}

	return values
}

// safestSettings chooses the most replicas and the largest write quorum among the candidates. For replicas, 0 means all
// nodes, and for the write quorum, it means a majority of the replicas.
func safestSettings(replicas, quorums []int, members []model.Node) model.Replication {
	safest := model.Replication{Replicas: slices.Max(replicas), WriteQuorum: slices.Max(quorums)}
	if slices.Contains(replicas, 0) {
		safest.Replicas = 0
	}

	storing := 0
	for _, member := range members {
		if member.Capacity > 0 {
			storing++
		}
	}

	majority := min(cmp.Or(safest.Replicas, storing), storing)/2 + 1
	if slices.Contains(quorums, 0) && majority >= safest.WriteQuorum {
		safest.WriteQuorum = 0
	}

	return safest
}

// SetReplication replaces the cluster's replication settings. The command is refused with ErrCommandInvalid if a value
// is negative.
type SetReplication struct {
	Settings model.Replication
}

func (s SetReplication) apply(c *change) (Result, error) {
	if s.Settings.Replicas < 0 || s.Settings.WriteQuorum < 0 {
		return nil, ErrCommandInvalid
	}

	var record replicationRecord
	c.getRecord(tableSettings, []byte(SettingReplication), &record)

	record.Decided = true
	record.Settings = s.Settings
	c.putRecord(tableSettings, []byte(SettingReplication), &record)

	return Done{}, nil
}

// cachedReplication caches the replicationRecord as of one log index, because a single push reads it dozens of times.
type cachedReplication struct {
	index  uint64
	record replicationRecord
}

// readReplication returns the current replicationRecord, which the caller must not modify. If the state can't be read,
// the node is about to stop anyway, and the last cached record is returned.
func (s *State) readReplication() replicationRecord {
	index := s.AppliedIndex()
	cached := s.replication.Load()
	if cached != nil && cached.index == index {
		return cached.record
	}

	record, err := s.record[replicationRecord](tableSettings, []byte(SettingReplication))
	if err != nil && cached != nil {
		return cached.record
	}

	s.replication.Store(&cachedReplication{index: index, record: record})
	return record
}

// Replication returns the cluster's number of replicas and write quorum. decided is false if the cluster hasn't settled
// on them yet, which is the case just after it was created, or migrated from level 1.
func (s *State) Replication() (settings model.Replication, decided bool) {
	record := s.readReplication()
	return record.Settings, record.Decided
}

// RecordedFlags returns the replication flags that a node last reported with RecordFlags, or false if it never has.
func (s *State) RecordedFlags(id model.NodeID) (model.ReplicationOptions, bool) {
	for _, n := range s.readReplication().Nodes {
		if n.ID == id {
			return n.Flags, true
		}
	}

	return model.ReplicationOptions{}, false
}
