package peerstats

import "pier/internal/model"

// Health says what a request to a peer can expect. The values are ordered from best to worst.
//
// Health is one node's opinion, and may be wrong. The only verdict of the whole cluster is model.Node.Away.
type Health int

const (
	// Usable means that nothing bad is known about the peer. Work that has a choice goes to such peers.
	Usable Health = iota
	// SlowDisk means that the peer responds, but has reported a disk that is slow or hangs.
	SlowDisk
	// Silent means that the peer hasn't responded to this node's last probe. It is still worth asking, because it may have
	// recovered since then.
	Silent
	// Down means that gossip has declared the peer dead, or that the peer has stopped or isn't a member. In all other
	// cases, the peer is up; see model.Node.Up.
	Down
)

// Health combines what gossip and the probes say about a node. Gossip alone isn't enough: it calls a node alive even if
// the node's disk hangs, or if this node can't reach it.
func (t *Table) Health(n model.Node) Health {
	peer := t.Of(n.ID)

	switch {
	case !n.Up:
		return Down
	case peer.Silent:
		return Silent
	case peer.slowDisk:
		return SlowDisk
	default:
		return Usable
	}
}

// Usable reports whether a node can be expected to respond promptly.
func (t *Table) Usable(n model.Node) bool { return t.Health(n) == Usable }
