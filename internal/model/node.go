package model

// NodeID is a node's ID in Raft. A node chooses it at its first start, and again after `pier cluster rejoin`.
type NodeID string

// Node describes a node of the cluster. The replicated state stores the fields in this order, except for Up and Votes.
type Node struct {
	ID      NodeID
	Name    string
	API     string // host:port for clients
	Cluster string // host:port for other nodes
	Version string
	Epoch   uint64 // rises with each start of the node
	Nonce   string // with Epoch, identifies the last start
	Level   int    // the newest commands that the node can apply, see fsm.Level
	// An Away node has been down for a long time, and a Draining node is about to stop. Other nodes hold their blobs
	// meanwhile.
	Away, Draining bool
	// Zone names the nodes that fail together. A node without one is a zone of its own.
	Zone string
	// Capacity is the node's weight in placement, in bytes. A node with capacity 0 is a cache, and holds no blobs.
	Capacity int64
	// NonVoter says that the node must never vote.
	NonVoter bool
	// Up says that gossip has not declared the node dead, and Votes that the node is a voter now. Only package cluster
	// sets them, and they may be outdated.
	Up    bool `msgpack:"-"`
	Votes bool `msgpack:"-"`
}

// IsLegacy reports whether the node last started with version 0.1.0, which takes the replication settings from its
// own flags and can't report which blobs it lacks.
func (n Node) IsLegacy() bool { return n.Level == 1 }
