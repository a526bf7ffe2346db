package cluster

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// A cluster is at a standstill if too few of its voters can write: their disks are full or have failed, or their states
// have halted. ReadIndex then fails, although a node may well have everything that was ever acknowledged. The voters
// prove that instead, by saying how far they have come:
//
//   - A revocation returns only after a majority has applied it. If no voter of some majority has applied more than
//     this node, this node has every such revocation, and may renew its lease.
//   - A push is acknowledged before it is applied, but only after it is in the logs of a majority. If this node's log
//     is as up to date as those of some majority, its own unapplied entries are all that a tag can lack.

// standstillTimeout is how long the voters have to say how far they have come.
const standstillTimeout = time.Second

// standing says how far a voter has come. It is the response to the "standing" RPC.
type standing struct {
	Applied uint64
	Log     raftnet.Position
	// Vouches is false if the voter's word can't stand in for a leader's. Its state may still be of use to the caller.
	Vouches bool
}

// ReadAtStandstill is for a read whose ReadIndex has failed with cause. It returns nil if a majority of the voters
// confirms that the local state is current nevertheless, as far as the read is concerned. affects reports whether a
// command that this node has stored, but not applied, could change the result of the read. If affects is nil, the state
// only has to be as new as those of the majority.
//
// ReadAtStandstill returns a *BehindError if it has found a node with a newer state, and otherwise cause.
func (c *Cluster) ReadAtStandstill(ctx context.Context, cause error, affects func(cmd []byte) bool) error {
	// Without a lease, the last renewal has just asked in vain, and the refusal shouldn't wait for silent voters.
	if !c.HoldsLease() {
		return cause
	}

	return c.reader.readAtStandstill(ctx, cause, affects)
}

func (r *reader) readAtStandstill(ctx context.Context, cause error, affects func(cmd []byte) bool) error {
	ctx, cancel := context.WithTimeout(ctx, standstillTimeout)
	defer cancel()

	began := time.Now()
	voters := votersOf(r.node.raft.Servers())
	survey := r.survey(ctx, voters, affects != nil)

	if 2*survey.confirmations > len(voters) {
		r.node.lease.extend(began)
		r.node.lease.atStandstill.Store(true)

		if affects == nil || !r.hasUnapplied(affects) {
			return nil
		}
	}

	if behind, ok := errors.AsType[*BehindError](cause); ok && behind.Leader != "" {
		return cause
	}
	if target := cmp.Or(r.confirmedLeader(ctx), survey.ahead); target != "" {
		return &BehindError{Leader: target, Err: cause}
	}
	return cause
}

// confirmedLeader returns the ID of the leader if that is another node, and a majority confirms it. ReadIndex doesn't
// ask on a halted node, which learns here where to relay its requests.
func (r *reader) confirmedLeader(ctx context.Context) model.NodeID {
	leader, hasLeader := r.node.raft.Leader()
	if !hasLeader || leader == r.node.id || r.node.state.Halted() == nil {
		return ""
	}

	// The survey may have used up the time while it waited for a silent voter. The round has a timeout of its own.
	if _, err := r.reads.wait(context.WithoutCancel(ctx)); err != nil {
		return ""
	}

	r.node.noteQuorum()
	return leader
}

// surveyResult sums up the voters' standings.
type surveyResult struct {
	// confirmations counts the voters that vouch for having no more than this node.
	confirmations int
	// ahead is a voter that is at a standstill too, but has more than this node, or "".
	ahead model.NodeID
}

// survey asks the voters, which may include this node, how far they have come, and returns once a majority has
// confirmed. If withLogs is true, their logs count as well as their states.
func (r *reader) survey(ctx context.Context, voters []model.NodeID, withLogs bool) surveyResult {
	type reply struct {
		id model.NodeID
		standing
	}

	replies := make(chan reply, len(voters))
	go func() {
		defer close(replies)

		peerrpc.Each(voters, func(_ int, id model.NodeID) {
			if s, err := r.standingOf(ctx, id); err == nil && s.Vouches {
				replies <- reply{id, s}
			}
		})
	}()

	var result surveyResult
	for voter := range replies {
		hasMore := voter.Applied > r.node.state.AppliedIndex() || (withLogs && !r.hasLog(voter.Log))
		if !hasMore {
			result.confirmations++
		} else if voter.id != r.node.id {
			result.ahead = voter.id
		}

		if 2*result.confirmations > len(voters) {
			break
		}
	}

	return result
}

func (r *reader) standingOf(ctx context.Context, id model.NodeID) (standing, error) {
	if id == r.node.id {
		return r.serveStanding(ctx, id, struct{}{})
	}

	var s standing
	err := r.node.peers.call(ctx, id, "standing", struct{}{}, &s)
	return s, err
}

// serveStanding tells a member how far this node has come.
func (r *reader) serveStanding(_ context.Context, from model.NodeID, _ struct{}) (standing, error) {
	n := r.node
	if _, isMember := n.raft.Server(from); !isMember || n.identity.isRemoved() {
		return standing{}, ErrNodeUnknown
	}

	// A working node leaves the word to its leader. Without one, it vouches only if it could also vote, because its disk
	// may be an old copy. A node that can't write can't complete that check, and relies on what it can tell by itself.
	_, hasLeader := n.raft.Leader()
	cannotWrite := n.hasDiskTrouble() || n.state.WaitsForSpace() || n.state.Halted() != nil || n.raft.RefusesEntries()
	isStuck := cannotWrite || (!hasLeader && n.Voting())
	if !isStuck || n.identity.get().outdated() || n.IsReplaying() {
		return standing{}, nil
	}

	// The renewal is noted first, so that whoever learns that this node has applied more also learns of the renewal.
	n.renewals.note(from)
	applied := n.state.AppliedIndex()

	position, err := n.raft.LastPosition()
	return standing{Applied: applied, Log: position, Vouches: true}, err
}

// hasLog reports whether this node has every committed entry of a log that ends at the given position.
func (r *reader) hasLog(other raftnet.Position) bool {
	if other.LastIndex <= r.node.state.AppliedIndex() {
		return true
	}

	own, err := r.node.raft.LastPosition()
	return err == nil && other.Covers(own.LastTerm, own.LastIndex)
}

// hasUnapplied reports whether this node's log has a command that the state hasn't applied, and for which affects is
// true. An entry that can't be read counts as such a command.
func (r *reader) hasUnapplied(affects func(cmd []byte) bool) bool {
	entries := r.node.raft.EntriesAfter(r.node.state.AppliedIndex())

	for entry, err := range entries {
		if err != nil || (entry.Type == raft.LogCommand && affects(entry.Data)) {
			return true
		}
	}
	return false
}
