package cluster

import (
	"errors"
	"fmt"

	"pier/internal/model"
)

const addLater = "start it without that setting, and add the setting when it is in a cluster with other nodes; " +
	"a new node can also start with --join and the cluster's secret"

var (
	errAloneAsNonVoter = errors.New("this node is alone, so with --voter=false no node could lead; " + addLater)
	errAloneAsCache    = errors.New("this node is alone, so with --capacity 0 no node would store images; " + addLater)
)

// checkSettings returns an error if this node's settings would leave its cluster without a node that may vote, or
// with too few nodes for the copies of a blob. It knows only what this node knew when it stopped.
func (b *bootstrap) checkSettings() error {
	servers := b.raft.Servers()
	if len(servers) == 0 && !b.formsAlone() { // see tryFormOrJoin
		return nil
	}
	nodes, err := b.records.Nodes()
	if err != nil {
		return err
	}
	records := make(map[model.NodeID]model.Node)
	for _, n := range nodes {
		records[n.ID] = n
	}
	others, mayVote, storing := 0, 0, 0
	for _, s := range servers {
		if model.NodeID(s.ID) == b.id {
			continue
		}
		others++
		record := records[model.NodeID(s.ID)]
		if !record.NonVoter {
			mayVote++
		}
		if record.Capacity > 0 {
			storing++
		}
	}
	// A node that is a cache already may always start: it serves pulls, and its absence would repair nothing.
	becomesCache := b.cfg.Capacity == 0 && records[b.id].Capacity > 0
	switch need := max(1, b.Replication().Replicas); {
	case b.cfg.NonVoter && others == 0:
		return errAloneAsNonVoter
	case b.cfg.Capacity == 0 && others == 0:
		return errAloneAsCache
	case b.cfg.NonVoter && mayVote == 0:
		return errors.New("all other nodes run with --voter=false, so this node must vote; " +
			"start it without that setting, and let another node vote first")
	case becomesCache && storing < need:
		return fmt.Errorf("with --capacity 0, only %d other nodes would have a capacity, and each blob needs %d; "+
			"start this node without that setting, and first add a node or run `pier cluster set --replicas`", storing, need)
	}
	return nil
}
