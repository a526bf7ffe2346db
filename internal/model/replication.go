package model

import (
	"errors"
	"fmt"
	"time"
)

// Replication holds the cluster-wide settings for blobs. The replicated state stores the fields in this order.
type Replication struct {
	Replicas    int // how many nodes store each blob; 0 means all nodes with a capacity
	WriteQuorum int // how many replicas a push waits for; 0 means a majority of the replicas
}

// Check returns an error if the values are negative or contradict each other.
func (r Replication) Check() error {
	if r.Replicas < 0 || r.WriteQuorum < 0 {
		return errors.New("the number of replicas and the write quorum must be 0 or more")
	}

	if r.Replicas > 0 && r.WriteQuorum > r.Replicas {
		return fmt.Errorf("the write quorum (%d) must not exceed the replicas (%d); change both together",
			r.WriteQuorum, r.Replicas)
	}

	return nil
}

// ReplicationOptions holds the values that an operator has asked for, in a node's flags or with `pier cluster set`.
// The replicated state stores the fields in this order.
type ReplicationOptions struct {
	Replicas    OptionalInt
	WriteQuorum OptionalInt
}

// CheckNodes returns an error if the options require more nodes than the cluster has. storing is the number of nodes
// that store replicas, which excludes cache nodes.
func (o ReplicationOptions) CheckNodes(storing int) error {
	needed := max(o.Replicas.Value, o.WriteQuorum.Value)
	if needed <= storing {
		return nil
	}

	return fmt.Errorf("the value needs %d nodes that store layers, and the cluster has %d; "+
		"add nodes first, or save the value for later with `pier cluster set --force`", needed, storing)
}

// OptionalInt is a number that may have been left out. Value is 0 unless Given is true.
type OptionalInt struct {
	Value int
	Given bool
}

// Given returns an OptionalInt that holds a value.
func Given(value int) OptionalInt { return OptionalInt{Value: value, Given: true} }

// With returns a copy of the settings in which each option that was given replaces the current value.
func (r Replication) With(options ReplicationOptions) Replication {
	if options.Replicas.Given {
		r.Replicas = options.Replicas.Value
	}

	if options.WriteQuorum.Given {
		r.WriteQuorum = options.WriteQuorum.Value
	}

	return r
}

// UploadGrace is how long a node may lack a newly uploaded blob and still count as healthy. While clients are pushing,
// some blobs are always still being replicated.
const UploadGrace = 10 * time.Second

// Backlog counts the blobs that a node should hold but doesn't have. Nodes of every version of Pier report these
// numbers.
type Backlog struct {
	Missing   int64 // blobs that the node has yet to fetch
	Displaced int64 // blobs that other nodes keep because the node has no free space
}

// MaxAppend is the maximum number of log entries that the leader sends to a follower in one request. A node may be that
// far behind and still count as healthy.
const MaxAppend = 512
