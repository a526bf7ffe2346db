package cluster

import (
	"errors"
	"fmt"

	"pier/internal/model"
)

// addLater is the advice for a single node that was started with a flag that only works in a larger cluster.
const addLater = "start it without that setting, and add the setting when it is in a cluster with other nodes; " +
	"a new node can also join with `pier init --invite`, or start with --join and the cluster's secret"

var (
	errAloneAsNonVoter = errors.New("this node is alone, so with --voter=false no node could lead; " + addLater)
	errAloneAsCache    = errors.New("this node is alone, so with --capacity 0 no node would store images; " + addLater)
)

// checkSettings returns an error if starting with this node's settings would leave the cluster without any voter, or
// with too few storage nodes for the replicas of a blob. The check relies on what this node knew when it last stopped.
func (b *bootstrap) checkSettings() error {
	servers := b.node.raft.Servers()
	if len(servers) == 0 && !b.formsAlone() {
		return nil // The peers aren't known yet. checkCanForm checks the settings when a cluster is formed.
	}

	nodes, err := b.node.records.Nodes()
	if err != nil {
		return err
	}

	records := make(map[model.NodeID]model.Node)
	for _, n := range nodes {
		records[n.ID] = n
	}

	var peers, votingPeers, storagePeers int
	for _, server := range servers {
		id := model.NodeID(server.ID)
		if id == b.node.id {
			continue
		}

		peers++
		if !records[id].NonVoter {
			votingPeers++
		}
		if records[id].Capacity > 0 {
			storagePeers++
		}
	}

	// A node that was already a cache node may start even if there are too few storage nodes. It serves pulls, and
	// keeping it down wouldn't fix anything.
	becomesCache := b.node.cfg.Capacity == 0 && records[b.node.id].Capacity > 0
	replicas := max(1, b.node.Replication().Replicas)

	switch {
	case b.node.cfg.NonVoter && peers == 0:
		return errAloneAsNonVoter
	case b.node.cfg.Capacity == 0 && peers == 0:
		return errAloneAsCache
	case b.node.cfg.NonVoter && votingPeers == 0:
		return errors.New("all other nodes run with --voter=false, so this node must vote; " +
			"start it without that setting, and let another node vote first")
	case becomesCache && storagePeers < replicas:
		return fmt.Errorf("with --capacity 0, only %d storage nodes would remain, but each blob needs %d replicas; "+
			"start this node without that setting, and first add a node or run `pier cluster set --replicas`",
			storagePeers, replicas)
	}

	return nil
}
