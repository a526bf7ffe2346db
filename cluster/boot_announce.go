package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

// bootTimeout is how long a starting node waits for its peers to respond when it announces its boot.
const bootTimeout = time.Second

// bootReply is a node's response when a peer announces its boot.
type bootReply struct {
	raftnet.Position
	Voters []model.NodeID // the voters in the responding node's Raft configuration
}

// announceBoot tells other nodes that this node has started, and returns ErrNoQuorum if fewer than the required number
// confirm the start. It waits up to bootTimeout for every node to respond, because any single node may know that this
// disk is outdated.
func (v *voteKeeper) announceBoot(ctx context.Context, others []model.NodeID, required int) ([]bootReply, error) {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()

	replies := make([]bootReply, len(others))
	errs := make([]error, len(others))
	peerrpc.Each(others, func(i int, id model.NodeID) {
		errs[i] = v.node.peers.call(ctx, id, "boot", v.node.identity.boots(v.node.advertise), &replies[i])
	})

	confirmations := 0
	for _, err := range errs {
		if errors.Is(err, ErrOutdatedDisk) || errors.Is(err, ErrCopied) {
			return nil, err
		}
		if err == nil {
			confirmations++
		}
	}

	if confirmations < required {
		return nil, fmt.Errorf("%w: %w", ErrNoQuorum, errors.Join(errs...))
	}

	return replies, nil
}

// serveBoot durably stores the boot that a peer announces, and responds with this node's position. It returns
// ErrOutdatedDisk if the peer's disk is outdated and the peer doesn't know that yet.
func (v *voteKeeper) serveBoot(ctx context.Context, from model.NodeID, boots bootHistory) (bootReply, error) {
	records, err := v.node.records.Nodes()
	if err != nil {
		return bootReply{}, err
	}

	lastKnown := v.node.identity.get().Seen[from]
	for _, record := range records {
		if record.ID == from && record.Epoch > lastKnown.Epoch {
			lastKnown = boot{Epoch: record.Epoch, Nonce: record.Nonce}
		}
	}
	if !boots.includes(lastKnown) {
		return bootReply{}, ErrOutdatedDisk
	}

	// The caller gives up after bootTimeout, so this check has to finish well before that.
	if err := v.node.checkCopied(ctx, from, boots, bootTimeout/2); err != nil {
		return bootReply{}, err
	}

	if boots.boot != lastKnown {
		err := v.node.identity.update(func(own *identity) { own.Seen[from] = boots.boot })
		if err != nil {
			return bootReply{}, err
		}
	}

	position, err := v.node.raft.LastPosition()
	return bootReply{Position: position, Voters: votersOf(v.node.raft.Servers())}, err
}

// includes reports whether the history accounts for a boot that another node knows about. That is trivially true if
// no boot is known, or if the history's owner already treats its disk as outdated.
func (h bootHistory) includes(known boot) bool {
	if h.OutdatedDisk || known == (boot{}) {
		return true
	}

	isFormer := known.Epoch < h.Epoch && slices.Contains(h.Former, known.Nonce)
	return known == h.boot || isFormer
}

const (
	// contactInterval is how often the background loops check whether they need to contact other members.
	contactInterval = 500 * time.Millisecond
	// deadMemberInterval is how often a node tries to exchange gossip with members that appear to be dead.
	deadMemberInterval = 5 * time.Second
)

// announce tells every member that this node has started, and sends the node's new address if it has moved. announce
// runs until ctx is canceled. Voting doesn't require all members to know about the start, but each member that does can
// later detect an old copy of this node's disk.
func (v *voteKeeper) announce(ctx context.Context) error {
	informed := make(map[model.NodeID]bool)
	progress := progressRecorder{node: v.node}

	wait.Every(ctx, contactInterval, func() {
		if v.node.identity.isRemoved() {
			return
		}

		progress.recordIfDue()

		_, hasLeader := v.node.Leader()
		self, isMember := v.node.raft.Server(v.node.id)
		moved := isMember && string(self.Address) != v.node.advertise

		for _, server := range v.node.raft.Servers() {
			id := model.NodeID(server.ID)
			needsContact := !informed[id] || !hasLeader || moved
			if id != v.node.id && needsContact {
				informed[id] = v.contact(ctx, id, moved)
			}
		}
	})

	return nil
}

// contact tells one member about this boot and, if moved is true, about this node's new address. It reports whether
// the member has confirmed the boot.
func (v *voteKeeper) contact(ctx context.Context, id model.NodeID, moved bool) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	err := v.node.peers.call(ctx, id, "boot", v.node.identity.boots(v.node.advertise), nil)
	if errors.Is(err, ErrOutdatedDisk) {
		// The member knows of a boot that this disk has forgotten, but was unreachable when this node started voting.
		v.setOutdated()
	}
	if err != nil {
		return false
	}

	if moved {
		if err := v.node.peers.call(ctx, id, "join", v.node.memberInfo(), nil); err != nil {
			v.node.cfg.Logger.Debug("the cluster doesn't know this node's new address yet", "peer", id, "err", err)
		}
	}

	return true
}
