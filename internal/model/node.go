package model

// NodeID is a node's ID in Raft. A node chooses it at its first start, and again after `pier cluster rejoin`.
type NodeID string

// Node describes a node of the cluster. The replicated state stores the fields in this order, except for Up.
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
	// Up says that gossip has not declared the node dead. Only package cluster sets it, and it may be outdated.
	Up bool `msgpack:"-"`
}
