package fsm

import (
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

var nodeCommands = numbered{16: BootNode{}, 17: ForgetNode{}, 18: MarkNode{}}

// BootNode records the start of a node. It is refused with an *EpochError if the node has started before with a higher
// Epoch, or with the same Epoch and another Nonce.
type BootNode struct {
	ID                          model.NodeID
	Name, API, Cluster, Version string
	Epoch                       uint64
	Nonce                       string
	Level                       int // see Level
	Zone                        string
	Capacity                    int64
	// DefaultCapacity says that Capacity was derived from the disk's size. It then replaces the recorded capacity only
	// if they differ by a tenth: some file systems report another size at each start, and each change moves blobs.
	DefaultCapacity bool
	NonVoter        bool
}

func (b BootNode) apply(c *change) (Answer, error) {
	if err := checkID(string(b.ID)); err != nil {
		return nil, err
	}
	var known model.Node
	if c.getRecord(bucketNodes, []byte(b.ID), &known) {
		if b.Epoch < known.Epoch || b.Epoch == known.Epoch && b.Nonce != known.Nonce {
			return nil, &EpochError{Known: known.Epoch}
		}
	}
	if !c.has(bucketSettings, []byte(SettingAccess)) { // the first start in a new cluster
		c.put(bucketSettings, []byte(SettingAccess), []byte(AccessNew))
		c.bumpAccessVersion()
	}
	if b.DefaultCapacity && max(b.Capacity-known.Capacity, known.Capacity-b.Capacity) < known.Capacity/10 {
		b.Capacity = known.Capacity
	}
	c.putRecord(bucketNodes, []byte(b.ID), &model.Node{
		ID: b.ID, Name: b.Name, API: b.API, Cluster: b.Cluster, Version: b.Version, Epoch: b.Epoch, Nonce: b.Nonce,
		Level: b.Level, Zone: b.Zone, Capacity: b.Capacity, NonVoter: b.NonVoter, Draining: known.Draining,
	})
	return Done{}, nil
}

// ForgetNode removes the record of a node that left the cluster.
type ForgetNode struct {
	ID model.NodeID
}

func (f ForgetNode) apply(c *change) (Answer, error) {
	c.del(bucketNodes, []byte(f.ID))
	return Done{}, nil
}

// MarkNode marks a node as down for a long time (Away), or as about to leave (Draining). Blobs are then placed on other
// nodes.
type MarkNode struct {
	ID             model.NodeID
	Away, Draining bool
}

func (m MarkNode) apply(c *change) (Answer, error) {
	var n model.Node
	if c.getRecord(bucketNodes, []byte(m.ID), &n) {
		n.Away, n.Draining = m.Away, m.Draining
		c.putRecord(bucketNodes, []byte(m.ID), &n)
	}
	return Done{}, nil
}

// Nodes lists the nodes that have started in this cluster, ordered by ID.
func (s *State) Nodes() ([]model.Node, error) {
	return query(s, func(tx *bolt.Tx) ([]model.Node, error) {
		if last := s.nodes.Load(); last != nil && last.db == tx.DB() && last.commit == tx.ID() {
			return slices.Clone(last.nodes), nil
		}
		nodes, err := recordsOf[model.Node](tx, bucketNodes, nil)
		if err == nil {
			s.nodes.Store(&cachedNodes{tx.DB(), tx.ID(), nodes})
		}
		return slices.Clone(nodes), err
	})
}

// cachedNodes are the nodes as of one commit to one file. A push reads them dozens of times.
type cachedNodes struct {
	db     *bolt.DB
	commit int
	nodes  []model.Node
}

// SettingClusterID is the cluster's ID. It is set once: a deposed leader must not replace the ID that its successor has
// set.
const SettingClusterID = "cluster_id"
