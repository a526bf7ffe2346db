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
	"pier/internal/wait"
)

const readTimeout = 5 * time.Second

// reader makes linearizable reads possible on every node.
type reader struct {
	*node
	reads    roundBatcher // asks the leader for the read index
	confirms roundBatcher // on the leader: proves that it still leads
	disks    roundBatcher // asks whether slow disks are the cause of a failed read
}

func newReader(n *node) *reader {
	r := &reader{node: n}
	r.reads = roundBatcher{tasks: &n.raft.Tasks, run: r.readRound, limit: maxRounds}
	r.confirms = roundBatcher{tasks: &n.raft.Tasks, run: r.confirmRound, limit: maxRounds}
	r.disks = roundBatcher{tasks: &n.raft.Tasks, run: func() (uint64, error) { return 0, n.checkSlowDisks() }, limit: 1}
	return r
}

func (r *reader) register(mux *http.ServeMux) {
	handle(mux, "index", r.serveIndex)
	handle(mux, "term", r.serveTerm)
}

// ReadIndex returns nil once the local state holds every command that any node had acknowledged before the call. It
// returns ErrNoQuorum after five seconds without a leader that a majority confirms, or at once if there has been no
// leader for longer than an election takes. It returns ErrNotMember if this node was removed.
//
// It returns a *BehindError if this node reaches a majority, but doesn't catch up within five seconds. That error comes
// at once if this node's disk is full or refuses writes, or if it hangs and another node leads.
func (r *reader) ReadIndex(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if r.cfg.Disk.Hang() != nil { // Raft may hang too, and not know that another node leads
		if behind, ok := errors.AsType[*BehindError](r.noQuorum(ctx, nil)); ok && behind.Leader != "" {
			return behind
		}
	}
	for {
		if r.identity.isRemoved() {
			return ErrNotMember
		}
		if r.Alone() {
			return r.noQuorum(ctx, r.aloneError())
		}
		index, err := r.reads.wait(ctx)
		if err == nil {
			return r.catchUp(ctx, index)
		}
		if wait.Sleep(ctx, minBackoff) != nil {
			return r.noQuorum(ctx, fmt.Errorf("%w (%w)", ErrNoQuorum, err))
		}
	}
}

// catchUp waits until the local state has applied an index. Its errors match ErrBehind.
func (r *reader) catchUp(ctx context.Context, index uint64) error {
	if r.state.AppliedIndex() >= index {
		return nil
	}
	err := r.diskError()
	if err == nil {
		if err = r.state.WaitApplied(ctx, index); err == nil {
			return nil
		}
	}
	leader, _ := r.raft.Leader()
	return r.behind(leader, err)
}

// behind returns a *BehindError. Its cause is the trouble of this node's disk, or else err.
func (r *reader) behind(leader model.NodeID, err error) error {
	if leader == r.id {
		leader = ""
	}
	return &BehindError{Leader: leader, Err: cmp.Or(r.diskError(), r.cfg.Disk.Hang(), err)}
}

// diskError returns why this node's disk keeps it from applying entries, or nil.
func (r *reader) diskError() error {
	if r.state.WaitsForSpace() {
		return disk.ErrNoSpace
	}
	return r.cfg.Disk.Failure()
}

// noQuorum returns err, or a *BehindError if only slow disks have delayed the answer.
func (r *reader) noQuorum(ctx context.Context, err error) error {
	if _, known := r.raft.Leader(); !known && !r.hasDiskTrouble() || errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	_, cause := r.disks.wait(context.WithoutCancel(ctx))
	if slow, ok := errors.AsType[slowDisksError](cause); ok {
		return r.behind(slow.leader, slow)
	}
	return err
}

// readRound returns the index that readers must wait for. It asks the leader.
func (r *reader) readRound() (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout/2)
	defer cancel()
	leader, ok := r.raft.Leader()
	if !ok {
		return 0, errNotLeader
	}
	if leader == r.id {
		return r.confirms.wait(ctx)
	}
	ctx, cancel = r.raft.WhileLeads(ctx, leader)
	defer cancel()
	var index uint64
	err := r.peers.call(ctx, leader, "index", r.votingTerm(), &index)
	return index, err
}

// votingTerm returns this node's term, or 0 while the node doesn't vote: its disk may have lost a later term, in which
// the node helped to elect another leader.
func (r *reader) votingTerm() uint64 {
	term := r.raft.CurrentTerm()
	if from := r.raft.Transport.VotesFrom(); from == nil || term < from.Term {
		return 0
	}
	return term
}

// confirmRound confirms that this node still leads. It doesn't share rounds with readRound: two nodes that each take
// the other for the leader would then wait for each other.
func (r *reader) confirmRound() (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout/2)
	defer cancel()
	return r.confirmedIndex(ctx, r.raft.CurrentTerm(), "")
}

// confirmedIndex returns the read index of Ongaro's thesis, section 6.4. It waits until an entry of this term is
// committed: until then, a new leader doesn't know what its predecessor acknowledged. Then it takes the commit index,
// and asks a majority whether it is still in this term: if so, no other leader was elected before the read began.
// confirmed is a voter that has already shown with its request that it is in this term; it may be empty.
func (r *reader) confirmedIndex(ctx context.Context, term uint64, confirmed model.NodeID) (uint64, error) {
	if !r.raft.Leading() {
		return 0, errNotLeader
	}
	if err := r.raft.SettleTerm(ctx, term); err != nil {
		return 0, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	index := r.raft.CommitIndex()
	if err := r.confirmTerm(ctx, term, confirmed); err != nil {
		return 0, err
	}
	if !r.raft.Leading() || r.raft.CurrentTerm() != term {
		return 0, errNotLeader
	}
	return r.raft.LastVisible(index), nil
}

// confirmTerm returns nil if a majority of the voters is still in the given term. It asks all voters at once, except
// this node and confirmed, which count as yes.
func (r *reader) confirmTerm(ctx context.Context, term uint64, confirmed model.NodeID) error {
	voters := votersOf(r.raft.Servers())
	others := slices.DeleteFunc(slices.Clone(voters), func(id model.NodeID) bool { return id == r.id || id == confirmed })
	need := len(voters)/2 + 1 - (len(voters) - len(others))
	if need <= 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan error, len(others))
	for _, id := range others {
		if !r.raft.Tasks.Go(func() { answers <- r.peers.call(ctx, id, "term", term, nil) }) {
			answers <- raft.ErrRaftShutdown
		}
	}
	var failed []error
	for range others {
		err := <-answers
		if err != nil {
			failed = append(failed, err)
			continue
		}
		if need--; need == 0 {
			return nil
		}
	}
	return fmt.Errorf("%w: %w", ErrNoQuorum, errors.Join(failed...))
}

// serveIndex answers readRound. In a cluster of up to three voters, this node and a calling voter are a majority, so no
// other voter is asked.
func (r *reader) serveIndex(ctx context.Context, from model.NodeID, term uint64) (uint64, error) {
	if err := r.checkLeading(from); err != nil {
		return 0, err
	}
	if voters := votersOf(r.raft.Servers()); len(voters) <= 3 && slices.Contains(voters, from) &&
		term == r.raft.CurrentTerm() {
		return r.confirmedIndex(ctx, term, from)
	}
	return r.confirms.wait(ctx)
}

// serveTerm returns nil if this node votes and is in the given term.
func (r *reader) serveTerm(_ context.Context, _ model.NodeID, term uint64) (struct{}, error) {
	if r.votingTerm() != term {
		return struct{}{}, errors.New("this node is in another term")
	}
	return struct{}{}, nil
}
