package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/timing"
	"pier/internal/wait"
)

// readTimeout limits how long ReadIndex waits for the leader and for the local state.
const readTimeout = 5 * time.Second

// reader provides linearizable reads on every node, using Raft's read index protocol.
type reader struct {
	node     *node
	reads    roundBatcher // batches requests to the leader for the read index
	confirms roundBatcher // batches the leader's checks that it is still the leader
	disks    roundBatcher // batches the checks of whether slow disks caused a read to fail
}

func newReader(n *node) *reader {
	checkDisks := func() (uint64, error) { return 0, n.checkSlowDisks() }

	r := &reader{node: n}
	r.reads = roundBatcher{tasks: &n.raft.Tasks, run: r.readRound, limit: maxRounds}
	r.confirms = roundBatcher{tasks: &n.raft.Tasks, run: r.confirmRound, limit: maxRounds}
	r.disks = roundBatcher{tasks: &n.raft.Tasks, run: checkDisks, limit: 1}

	return r
}

func (r *reader) register(mux *http.ServeMux) {
	handle(mux, "index", r.serveIndex)
	handle(mux, "term", r.serveTerm)
	handle(mux, "standing", r.serveStanding)
}

// ReadIndex waits until the local state contains every command that any node had acknowledged before the call. Reading
// the local state afterwards is linearizable. A success also renews this node's lease. ReadIndex fails with:
//
//   - ErrNoQuorum if no leader is confirmed by a majority within five seconds. ReadIndex fails without waiting if there
//     has already been no leader for longer than an election takes.
//   - *BehindError if this node can reach a majority, but doesn't catch up within five seconds. ReadIndex fails without
//     waiting if this node's disk is full or rejects writes, or if the disk hangs while another node is the leader.
//   - ErrNotMember if this node was removed from the cluster.
//   - *model.UnavailableError if this node is still trying to form or join a cluster, or its state has halted.
func (c *Cluster) ReadIndex(ctx context.Context) error {
	return c.reader.readIndex(ctx)
}

func (r *reader) readIndex(ctx context.Context) error {
	defer timing.Track(ctx, timing.CatchUp)()
	r.node.prober.noteBusy()

	return r.read(ctx)
}

// read is readIndex for a node that may be idle, and whose probes should stay rare.
func (r *reader) read(ctx context.Context) error {
	if err := r.node.state.Halted(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	// If the disk hangs, Raft may be blocked too, and may not have noticed that another node has become the leader.
	if r.node.cfg.Disk.Hang() != nil {
		behind, ok := errors.AsType[*BehindError](r.noQuorum(ctx, nil))
		if ok && behind.Leader != "" {
			return behind
		}
	}

	for {
		if r.node.identity.isRemoved() {
			return ErrNotMember
		}
		if r.node.Alone() {
			return r.noQuorum(ctx, r.node.aloneError())
		}

		began := time.Now()
		index, readErr := r.reads.wait(ctx)
		if readErr == nil {
			return r.finishRead(ctx, began, index)
		}

		if err := wait.Sleep(ctx, peerBackoff.First); err != nil {
			return r.noQuorum(ctx, fmt.Errorf("%w (%w)", ErrNoQuorum, readErr))
		}
	}
}

// finishRead catches up with the read index that a leader has confirmed, and renews the lease from the time at which
// the read began.
func (r *reader) finishRead(ctx context.Context, began time.Time, index uint64) error {
	err := r.catchUp(ctx, index)
	if err == nil {
		r.node.lease.extend(began)
	}

	r.node.noteQuorum()
	return err
}

// catchUp waits until the local state has applied the entry at index. All its errors match ErrBehind.
func (r *reader) catchUp(ctx context.Context, index uint64) error {
	if r.node.state.AppliedIndex() >= index {
		return nil
	}

	behind := func(cause error) error {
		leader, _ := r.node.raft.Leader()
		return r.behind(leader, cause)
	}

	if err := r.diskError(); err != nil {
		return behind(err)
	}
	if err := r.node.state.WaitApplied(ctx, index); err != nil {
		return behind(err)
	}

	return nil
}

// behind builds a *BehindError. If this node's disk has a problem, that problem is given as the cause instead of err.
func (r *reader) behind(leader model.NodeID, err error) error {
	if leader == r.node.id {
		leader = ""
	}

	return &BehindError{Leader: leader, Err: cmp.Or(r.diskError(), r.node.cfg.Disk.Hang(), err)}
}

// diskError returns an error if this node can't apply entries because its disk is full or has failed.
func (r *reader) diskError() error {
	if r.node.state.WaitsForSpace() {
		return disk.ErrNoSpace
	}

	return r.node.cfg.Disk.Failure()
}

// noQuorum chooses the error for a read that no majority has confirmed. It returns a *BehindError if a majority is
// reachable and merely delayed by slow disks, and err otherwise.
func (r *reader) noQuorum(ctx context.Context, err error) error {
	if _, hasLeader := r.node.raft.Leader(); !hasLeader && !r.node.hasDiskTrouble() {
		return err
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return err
	}

	_, cause := r.disks.wait(context.WithoutCancel(ctx))
	if slow, ok := errors.AsType[slowDisksError](cause); ok {
		return r.behind(slow.leader, slow)
	}

	return err
}

// readRound asks the leader for the read index, which is the log index that the local state must reach before a read.
func (r *reader) readRound() (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout/2)
	defer cancel()

	leader, ok := r.node.raft.Leader()
	if !ok {
		return 0, errNotLeader
	}
	if leader == r.node.id {
		return r.confirms.wait(ctx)
	}

	ctx, cancel = r.node.raft.WhileLeads(ctx, leader)
	defer cancel()

	var index uint64
	err := r.node.peers.call(ctx, leader, "index", r.votingTerm(), &index)
	return index, err
}

// votingTerm returns this node's current term, or 0 while the node isn't allowed to vote. A node that may not vote
// can't vouch for a leader, because its disk may have lost a later term in which it helped to elect a different one.
func (r *reader) votingTerm() uint64 {
	term := r.node.raft.CurrentTerm()
	votesFrom := r.node.raft.Transport.VotesFrom()
	if votesFrom == nil || term < votesFrom.Term {
		return 0
	}

	return term
}

// confirmRound confirms that this node is still the leader, and returns the read index. It is batched separately from
// readRound. Otherwise, two nodes that each believe the other to be the leader would wait for each other.
func (r *reader) confirmRound() (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout/2)
	defer cancel()

	return r.confirmedIndex(ctx, r.node.raft.CurrentTerm(), "")
}

// confirmedIndex determines the read index on the leader, following section 6.4 of Ongaro's Raft thesis. If confirmed
// isn't empty, it names a voter that is already known, from its own request, to be in the given term.
func (r *reader) confirmedIndex(ctx context.Context, term uint64, confirmed model.NodeID) (uint64, error) {
	if !r.node.raft.Leading() {
		return 0, errNotLeader
	}

	// A new leader doesn't know what its predecessor acknowledged until it has committed an entry of its own term.
	if err := r.node.raft.SettleTerm(ctx, term); err != nil {
		return 0, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	index := r.node.raft.CommitIndex()

	// If a majority is still in this term, no other leader can have been elected before the read began.
	if err := r.confirmTerm(ctx, term, confirmed); err != nil {
		return 0, err
	}
	if !r.node.raft.Leading() || r.node.raft.CurrentTerm() != term {
		return 0, errNotLeader
	}

	return r.node.raft.LastVisible(index), nil
}

// confirmTerm returns ErrNoQuorum unless a majority of the voters are still in the given term. This node and the voter
// named by confirmed count toward the majority without being asked. All other voters are asked in parallel.
func (r *reader) confirmTerm(ctx context.Context, term uint64, confirmed model.NodeID) error {
	voters := votersOf(r.node.raft.Servers())
	toAsk := slices.DeleteFunc(slices.Clone(voters), func(id model.NodeID) bool {
		return id == r.node.id || id == confirmed
	})

	majority := len(voters)/2 + 1
	confirmations := len(voters) - len(toAsk)
	if confirmations >= majority {
		return nil
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan error, len(toAsk))
	for _, id := range toAsk {
		started := r.node.raft.Tasks.Go(func() { results <- r.node.peers.call(ctx, id, "term", term, nil) })
		if !started {
			results <- raft.ErrRaftShutdown
		}
	}

	var failures []error
	for range toAsk {
		if err := <-results; err != nil {
			failures = append(failures, err)
			continue
		}

		confirmations++
		if confirmations == majority {
			return nil
		}
	}

	return fmt.Errorf("%w: %w", ErrNoQuorum, errors.Join(failures...))
}

// serveIndex returns the read index to a follower, which sends its own term with the request.
func (r *reader) serveIndex(ctx context.Context, from model.NodeID, term uint64) (uint64, error) {
	if err := r.node.checkLeading(from); err != nil {
		return 0, err
	}
	r.node.renewals.note(from)

	// With up to three voters, the leader and a calling voter already form a majority, so nobody else has to be asked.
	voters := votersOf(r.node.raft.Servers())
	formsMajority := len(voters) <= 3 && slices.Contains(voters, from)
	if formsMajority && term == r.node.raft.CurrentTerm() {
		return r.confirmedIndex(ctx, term, from)
	}

	return r.confirms.wait(ctx)
}

// serveTerm confirms the leader's term. It fails if this node is in a different term or isn't allowed to vote.
func (r *reader) serveTerm(_ context.Context, _ model.NodeID, term uint64) (struct{}, error) {
	if r.votingTerm() != term {
		return struct{}{}, errors.New("this node is in a different Raft term, or is not allowed to vote yet")
	}

	return struct{}{}, nil
}
