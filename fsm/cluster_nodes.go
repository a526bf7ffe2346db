package fsm

import (
	"context"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// BootNode records that a node has started, with the fields that model.Node describes. The command is refused with an
// *EpochError if the node has started before with a higher Epoch, or with the same Epoch and a different Nonce. Either
// means that the node's disk was rolled back to an older copy.
type BootNode struct {
	ID                          model.NodeID
	Name, API, Cluster, Version string
	Epoch                       uint64
	Nonce                       string
	Level                       int // the highest command level that the node can apply
	Zone                        string
	Capacity                    int64
	// DefaultCapacity is true if Capacity was derived from the size of the disk. In that case, Capacity replaces the
	// recorded capacity only if the two differ by at least 10%. Some file systems report a different size at each
	// start, and every change of capacity moves blobs between nodes.
	DefaultCapacity bool
	NonVoter        bool
}

func (cmd BootNode) apply(c *change) (Result, error) {
	if err := checkID(string(cmd.ID)); err != nil {
		return nil, err
	}

	var previous model.Node
	if c.getRecord(tableNodes, []byte(cmd.ID), &previous) {
		reusesEpoch := cmd.Epoch == previous.Epoch && cmd.Nonce != previous.Nonce
		if cmd.Epoch < previous.Epoch || reusesEpoch {
			return nil, &EpochError{Known: previous.Epoch}
		}
	}

	isNewCluster := !c.has(tableSettings, []byte(SettingAccess))
	if isNewCluster {
		c.put(tableSettings, []byte(SettingAccess), []byte(AccessNew))
		c.bumpAccessVersion()
	}

	capacity := cmd.Capacity
	difference := max(capacity-previous.Capacity, previous.Capacity-capacity)
	if cmd.DefaultCapacity && difference < previous.Capacity/10 {
		capacity = previous.Capacity
	}

	c.putRecord(tableNodes, []byte(cmd.ID), &model.Node{
		ID:       cmd.ID,
		Name:     cmd.Name,
		API:      cmd.API,
		Cluster:  cmd.Cluster,
		Version:  cmd.Version,
		Epoch:    cmd.Epoch,
		Nonce:    cmd.Nonce,
		Level:    cmd.Level,
		Zone:     cmd.Zone,
		Capacity: capacity,
		NonVoter: cmd.NonVoter,
		Draining: previous.Draining,
	})

	return Done{}, nil
}

// ForgetNode removes the record of a node that has left the cluster. It does nothing if the node is unknown.
type ForgetNode struct {
	ID model.NodeID
}

func (cmd ForgetNode) apply(c *change) (Result, error) {
	c.del(tableNodes, []byte(cmd.ID))
	return Done{}, nil
}

// MarkNode records whether a node has been down for a long time (Away), and whether it is being drained (Draining).
// Blobs are placed on other nodes while either flag is set. The command does nothing if the node is unknown.
type MarkNode struct {
	ID             model.NodeID
	Away, Draining bool
}

func (cmd MarkNode) apply(c *change) (Result, error) {
	var node model.Node
	if !c.getRecord(tableNodes, []byte(cmd.ID), &node) {
		return Done{}, nil
	}

	node.Away = cmd.Away
	node.Draining = cmd.Draining
	c.putRecord(tableNodes, []byte(cmd.ID), &node)

	return Done{}, nil
}

// Nodes lists the nodes that have started in this cluster and haven't been removed, sorted by ID. It fails only if the
// state can't be read.
func (s *State) Nodes() ([]model.Node, error) {
	return s.query(func(tx *bolt.Tx) ([]model.Node, error) {
		cached := s.nodes.Load()
		if cached != nil && cached.db == tx.DB() && cached.commit == tx.ID() {
			return slices.Clone(cached.nodes), nil
		}

		nodes, err := recordsOf[model.Node](tx, tableNodes, nil)
		if err != nil {
			return nil, err
		}

		s.nodes.Store(&cachedNodes{db: tx.DB(), commit: tx.ID(), nodes: nodes})
		return slices.Clone(nodes), nil
	})
}

// cachedNodes caches the list of nodes, which a single push reads dozens of times. It is valid until the next commit,
// or until a snapshot replaces the file.
type cachedNodes struct {
	db     *bolt.DB
	commit int
	nodes  []model.Node
}

// SettingClusterID is the cluster setting that holds the cluster's ID. It can only be set once, so that a deposed
// leader can't replace the ID that its successor has chosen.
const SettingClusterID = "cluster_id"

// AwaitClusterID returns the ID of the cluster. A new cluster gets its ID shortly after it elects its first leader, and
// AwaitClusterID waits for that. It returns model.ErrUnavailable if ctx is done first.
func (s *State) AwaitClusterID(ctx context.Context) (string, error) {
	for {
		changed := s.Changed()

		id, err := s.Setting(SettingClusterID)
		if id != "" || err != nil {
			return id, err
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return "", &model.UnavailableError{Reason: "the cluster has no ID yet; try again"}
		}
	}
}
