package cluster

// phase is a stage in a node's life cycle. It is stored in the node's identity, and changes only as the transitions
// table allows.
type phase string

const (
	// phaseNew means that the node has never been in a cluster. It may form a new cluster or join an existing one.
	phaseNew phase = "new"
	// phaseJoining means that the node was reset or invited, and may only join an existing cluster. If it formed its own
	// cluster, that cluster would have no users and would be open to everyone.
	phaseJoining phase = "joining"
	// phaseMember means that the node has been part of a committed Raft configuration.
	phaseMember phase = "member"
	// phaseOutdated means that the node's disk may have lost votes or log entries; see disk_outdated.go.
	phaseOutdated phase = "outdated"
	// phaseRecovered means that the node is the only member of a cluster created by Recover. The operator may have
	// recovered another node too, so this node checks for a second cluster at every start.
	phaseRecovered phase = "recovered"
	// phaseLeft means that the node is no longer part of its cluster, and refuses to start.
	phaseLeft phase = "left"
)

// event is something that may change a node's phase.
type event string

const (
	// eventJoined occurs when a Raft configuration that includes this node is committed. For a recovered node, the
	// configuration must include a second node as well.
	eventJoined event = "joined"
	// eventOutdated occurs when this node or a peer detects that this node's disk is outdated.
	eventOutdated event = "outdated"
	// eventCaughtUp occurs when a node with an outdated disk has heard from all other voters and has received the entries
	// that it had lost.
	eventCaughtUp event = "caught up"
	// eventLeft occurs when the node leaves, is removed, or finds a second cluster after a recovery.
	eventLeft event = "left"

	// The remaining events also give the node a new ID and an empty log; see identity.successor.

	// eventReset occurs when the operator runs `pier cluster rejoin` or `pier cluster join`.
	eventReset event = "reset"
	// eventRecovered occurs when the operator runs `pier cluster recover` or `pier backup restore`.
	eventRecovered event = "recovered"
	// eventDissolved occurs when the node abandons its empty single-node cluster to join others; see Dissolve.
	eventDissolved event = "dissolved"
)

// transitions maps an event and the current phase to the next phase. If a combination isn't listed, the phase stays
// the same.
var transitions = map[event]map[phase]phase{
	eventJoined: {
		phaseNew:       phaseMember,
		phaseJoining:   phaseMember,
		phaseRecovered: phaseMember,
	},
	eventOutdated: {
		phaseNew:       phaseOutdated,
		phaseJoining:   phaseOutdated,
		phaseMember:    phaseOutdated,
		phaseRecovered: phaseOutdated,
	},
	eventCaughtUp: {
		phaseOutdated: phaseMember,
	},
	eventLeft: {
		phaseNew:       phaseLeft,
		phaseJoining:   phaseLeft,
		phaseMember:    phaseLeft,
		phaseOutdated:  phaseLeft,
		phaseRecovered: phaseLeft,
	},
	eventReset: {
		phaseNew:       phaseJoining,
		phaseMember:    phaseJoining,
		phaseOutdated:  phaseJoining,
		phaseRecovered: phaseJoining,
		phaseLeft:      phaseJoining,
	},
	eventRecovered: {
		// Recover first moves the node to phaseLeft, so that the node can't start after an interrupted recovery.
		phaseLeft: phaseRecovered,
	},
	eventDissolved: {
		phaseMember:   phaseNew,
		phaseOutdated: phaseNew,
	},
}

// after returns the phase that a node in phase p enters when e occurs.
func (p phase) after(e event) phase {
	if next, ok := transitions[e][p]; ok {
		return next
	}

	return p
}
