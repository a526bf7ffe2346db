package model

import "time"

// NodeID is a node's ID in Raft. A node chooses it at its first start, and again after `pier cluster rejoin`.
type NodeID string

// Node describes a member of the cluster. Don't reorder the fields: the replicated state stores all of them by
// position, except for Up and Votes.
type Node struct {
	ID      NodeID
	Name    string
	API     string // the host:port that clients connect to
	Cluster string // the host:port that other nodes connect to
	Version string
	Epoch   uint64 // increases each time the node starts
	Nonce   string // identifies the node's latest start, together with Epoch
	Level   int    // the highest level of Raft commands that the node can apply; see fsm.Level

	// Away is true if the node has been down for a long time, and Draining is true if it is about to be stopped. In both
	// cases, other nodes take over its replicas.
	Away, Draining bool
	// Zone is the node's failure domain. A node without a zone counts as a zone of its own.
	Zone string
	// Capacity is the node's weight in the placement of blobs, in bytes. A node with capacity 0 is a cache node, which
	// holds no replicas.
	Capacity int64
	// NonVoter is true if the node must never become a Raft voter.
	NonVoter bool

	// Up is true unless gossip has declared the node dead, and Votes is true if the node is currently a Raft voter. Only
	// package cluster fills in these two fields, and their values may be outdated.
	Up    bool `msgpack:"-"`
	Votes bool `msgpack:"-"`
}

// LeaseTime is how long a node may answer clients after it has last proved that its state is current. It must be the
// same on all nodes, because a revocation waits that long for the nodes that it can't reach.
const LeaseTime = 15 * time.Second
