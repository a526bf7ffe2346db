package cluster

// phase is where a node is in its life. It is stored in the node's identity, and changes only by the table transitions.
type phase string

const (
	// phaseNew is a node that has never been in a cluster. It may form one, or join one.
	phaseNew phase = "new"
	// phaseJoining is a new node that may only join: it was reset or invited. A cluster that it formed would have no
	// users, and would be open to everyone.
	phaseJoining phase = "joining"
	// phaseMember is a node that was in a committed configuration.
	phaseMember phase = "member"
	// phaseOutdated is a node with a disk that may lack votes and entries, see outdated_disk.go.
	phaseOutdated phase = "outdated"
	// phaseRecovered is the only member of a cluster that Recover has made. The operator may also have recovered another
	// node, so this node looks for another cluster at each start.
	phaseRecovered phase = "recovered"
	// phaseLeft is a node that must not start.
	phaseLeft phase = "left"
)

// event is something that may change a node's phase.
type event string

const (
	// eventJoined: a configuration with this node was committed. For a recovered node, it also has another node.
	eventJoined event = "joined"
	// eventOutdated: this node or another one has found this node's disk outdated.
	eventOutdated event = "outdated"
	// eventCaughtUp: all other voters have answered, and the node has the entries that it had lost.
	eventCaughtUp event = "caught up"
	// eventLeft: the node has left, was removed, or has found another cluster after a recovery.
	eventLeft event = "left"

	// The other events give the node a new ID and an empty log, see identity.successor.

	// eventReset: the operator has run `pier cluster rejoin` or `pier cluster join`.
	eventReset event = "reset"
	// eventRecovered: the operator has run `pier cluster recover` or `pier restore`.
	eventRecovered event = "recovered"
	// eventDissolved: the node has given up an empty cluster that it had founded alone, see Dissolve.
	eventDissolved event = "dissolved"
)

// transitions has the phase that follows an event. An event without an entry leaves the phase as it is.
var transitions = map[event]map[phase]phase{
	eventJoined: {phaseNew: phaseMember, phaseJoining: phaseMember, phaseRecovered: phaseMember},
	eventOutdated: {
		phaseNew: phaseOutdated, phaseJoining: phaseOutdated, phaseMember: phaseOutdated, phaseRecovered: phaseOutdated,
	},
	eventCaughtUp: {phaseOutdated: phaseMember},
	eventLeft: {
		phaseNew: phaseLeft, phaseJoining: phaseLeft, phaseMember: phaseLeft, phaseOutdated: phaseLeft,
		phaseRecovered: phaseLeft,
	},
	eventReset: {
		phaseNew: phaseJoining, phaseMember: phaseJoining, phaseOutdated: phaseJoining, phaseRecovered: phaseJoining,
		phaseLeft: phaseJoining,
	},
	eventRecovered: {phaseLeft: phaseRecovered}, // Recover begins with eventLeft, in case it is interrupted
	eventDissolved: {phaseMember: phaseNew, phaseOutdated: phaseNew},
}

// after returns the phase that follows an event.
func (p phase) after(e event) phase {
	if next, ok := transitions[e][p]; ok {
		return next
	}
	return p
}
