package raftnet

import (
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/disk"
	"pier/internal/model"
)

var errNotVoting = errors.New("this node can't vote in this election: its disk may have lost votes or log entries")

// Position describes how far a node has advanced in Raft.
type Position struct {
	Term      uint64 // the node's current term
	LastTerm  uint64 // the term of the last entry in the node's log
	LastIndex uint64 // the index of the last entry in the node's log
}

// Covers reports whether a log that ends with the given term and index is at least as up to date as the log at p, by
// the rule that Raft uses in elections.
func (p Position) Covers(lastTerm, lastIndex uint64) bool {
	if lastTerm != p.LastTerm {
		return lastTerm > p.LastTerm
	}

	return lastIndex >= p.LastIndex
}

// Transport wraps Raft's network transport, and keeps this node out of elections until AllowVotes is called. A node
// whose disk is an old copy has forgotten votes and entries, and could help to elect a leader that lacks acknowledged
// entries. The node still receives entries from the leader while it isn't allowed to vote.
type Transport struct {
	*raft.NetworkTransport
	inbound   chan raft.RPC
	votesFrom atomic.Pointer[Position] // nil while this node isn't allowed to vote
	pipelines *pipelines
	tasks     *Tasks
	state     State
	log       raft.LogStore

	// failed reports whether the log has become read-only after a disk failure.
	failed func() bool
	// leads reports whether this node is still the leader in the given term, and the given peer is still a member.
	leads func(id model.NodeID, term uint64) bool
	// answers reports whether a peer responds to requests outside of Raft.
	answers func(id model.NodeID) bool
	// drop closes all connections with a peer.
	drop func(id model.NodeID)

	retryInterval time.Duration // the delay between attempts to reach an unresponsive peer
	idleTimeout   time.Duration // how long a stalled snapshot may hold up other messages

	// messageWaits is true while Raft has yet to accept an incoming message.
	messageWaits atomic.Bool

	canceled  chan struct{} // closed by cancelRetries
	closed    chan struct{}
	cancel    sync.Once
	closeOnce sync.Once
}

func newTransport(network *raft.NetworkTransport, pipelines *pipelines) *Transport {
	return &Transport{
		NetworkTransport: network,
		pipelines:        pipelines,
		inbound:          make(chan raft.RPC),
		failed:           func() bool { return false },
		canceled:         make(chan struct{}),
		closed:           make(chan struct{}),
	}
}

// AllowVotes lets this node take part in elections, but only in terms after from.Term, and only for candidates whose
// log is at least as up to date as the log that ends at from.LastTerm and from.LastIndex.
func (t *Transport) AllowVotes(from Position) { t.votesFrom.Store(&from) }

// DenyVotes keeps this node out of elections until the next call of AllowVotes.
func (t *Transport) DenyVotes() { t.votesFrom.Store(nil) }

// VotesFrom returns the position that was passed to AllowVotes, or nil while this node isn't allowed to vote.
func (t *Transport) VotesFrom() *Position { return t.votesFrom.Load() }

// allows reports whether this node may send or receive a message. Only messages about elections are restricted.
func (t *Transport) allows(message any) bool {
	from := t.votesFrom.Load()
	mayVote := !t.failed() && from != nil

	switch request := message.(type) {
	case *raft.RequestVoteRequest:
		return mayVote && request.Term > from.Term && from.Covers(request.LastLogTerm, request.LastLogIndex)
	case *raft.RequestPreVoteRequest:
		// A pre-vote isn't binding, so it is allowed even in a term in which this node may already have voted.
		return mayVote && from.Covers(request.LastLogTerm, request.LastLogIndex)
	case *raft.TimeoutNowRequest:
		return mayVote
	default:
		return true
	}
}

// cancelRetries aborts all appends that are waiting for unresponsive peers. It must be called before Raft is shut down,
// because the shutdown waits for those appends.
func (t *Transport) cancelRetries() {
	t.cancel.Do(func() {
		close(t.canceled)
		t.pipelines.end()
	})
}

func (t *Transport) close() {
	t.cancelRetries()
	t.closeOnce.Do(func() { close(t.closed) })
	_ = t.NetworkTransport.Close()
}

// AppendEntries sends entries to a follower. While the follower is unreachable, AppendEntries keeps retrying instead of
// returning the error, until this node loses leadership, the follower is removed or Raft shuts down.
//
// After errors, Raft would back off for up to ten seconds. A follower that came back during that time would receive
// only heartbeats, so it would know the leader but lack acknowledged entries. Heartbeats themselves aren't retried,
// because the leader's lease depends on their timing.
func (t *Transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	isHeartbeat := len(args.Entries) == 0 && summaryOf(args) == appendSummary{term: args.Term}
	limitSize(args)

	for {
		err := t.NetworkTransport.AppendEntries(id, target, args, resp)
		if err == nil {
			t.skipAhead(id, target, args, resp)
			return nil
		}

		if isHeartbeat || !t.leads(model.NodeID(id), args.Term) {
			return err
		}
		if !t.waitRetry() {
			return err
		}

		// A follower that can't store entries may refuse them for days. Raft sends them again once it accepts an append.
		args.Entries = nil
	}
}

// skipAhead handles a follower that has rejected an append because it is further ahead than the leader thinks, as it is
// after the repair of its state. Raft only ever searches backwards for the last common entry, one entry at a time, and
// sends a whole batch with each attempt (hashicorp/raft v1.7.3, replicateTo).
//
// skipAhead runs Raft's ordinary consistency check at the follower's last entry instead. If that entry matches, so do
// all earlier ones. skipAhead then rewrites args and resp as if the follower had just accepted that entry.
func (t *Transport) skipAhead(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) {
	// A follower with a full disk rejects entries that it lacks. Raft must see that, or it wouldn't back off.
	lacksEntries := resp.LastLog < args.PrevLogEntry+uint64(len(args.Entries))
	failedToStore := lacksEntries && !resp.NoRetryBackoff
	if resp.Success || failedToStore || resp.LastLog <= args.PrevLogEntry {
		return
	}

	// The entry is only valid for this term if the node still leads after reading it.
	last := new(raft.Log)
	if t.log.GetLog(resp.LastLog, last) != nil || !t.leads(model.NodeID(id), args.Term) {
		return
	}

	check := *args
	check.PrevLogEntry = last.Index
	check.PrevLogTerm = last.Term
	check.Entries = nil

	var result raft.AppendEntriesResponse
	if err := t.NetworkTransport.AppendEntries(id, target, &check, &result); err == nil && result.Success {
		args.Entries = []*raft.Log{last}
		*resp = result
	}
}

// maxAppendBytes limits the total size of the entries in one append, because the follower needs several times as much
// memory to store them. An entry that exceeds the limit is sent on its own.
const maxAppendBytes = 8 << 20

// limitSize truncates an append to maxAppendBytes, since Raft can limit only the number of entries. No entries are
// skipped: after sending, Raft looks at the request to find the last entry sent, and continues from there
// (hashicorp/raft v1.7.3, replicateTo and pipelineSend).
func limitSize(request *raft.AppendEntriesRequest) {
	size := 0
	for i, entry := range request.Entries {
		size += len(entry.Data)
		if size > maxAppendBytes && i > 0 {
			clear(request.Entries[i:])
			request.Entries = request.Entries[:i]
			return
		}
	}
}

// waitRetry sleeps until the next attempt is due. It returns false if retries have been canceled.
func (t *Transport) waitRetry() bool {
	select {
	case <-t.canceled:
		return false
	case <-time.After(t.retryInterval):
		return true
	}
}

// InstallSnapshot sends a snapshot to a follower. If sending fails, InstallSnapshot doesn't return the error until the
// follower responds again or this node loses leadership. Otherwise Raft would copy the entire state for each futile
// attempt, and back off for up to ten seconds in between.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	err := t.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	if err == nil {
		return nil
	}

	// Release the snapshot before waiting, since the next attempt will use a newer one anyway.
	if snapshot, ok := data.(io.Closer); ok {
		_ = snapshot.Close()
	}

	follower := model.NodeID(id)
	for t.leads(follower, args.Term) && !t.answers(follower) {
		if !t.waitRetry() {
			break
		}
	}

	return err
}

// run passes incoming messages on to Raft, except those that this node must reject. It returns when ctx is canceled or
// the transport is closed.
func (t *Transport) run(ctx context.Context) error {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-t.NetworkTransport.Consumer():
		case <-ctx.Done():
			return nil
		case <-t.closed:
			return nil
		}

		// Heartbeats bypass this loop, so a node with a failed disk still knows who the leader is.
		if t.failed() {
			rpc.Respond(nil, disk.ErrFaulty)
			continue
		}
		if !t.allows(rpc.Command) {
			rpc.Respond(nil, errNotVoting)
			continue
		}

		switch request := rpc.Command.(type) {
		case *raft.InstallSnapshotRequest:
			rpc.Reader = snapshotReader{Reader: rpc.Reader, transport: t, sender: model.NodeID(request.ID)}
		case *raft.AppendEntriesRequest:
			t.limitCommitIndex(request)
		}

		t.messageWaits.Store(true)
		select {
		case t.inbound <- rpc:
			t.messageWaits.Store(false)
		case <-ctx.Done():
			return nil
		case <-t.closed:
			return nil
		}
	}
}

// limitCommitIndex lowers the commit index of an incoming append to what this node can safely apply.
func (t *Transport) limitCommitIndex(request *raft.AppendEntriesRequest) {
	// Any entries in this node's log beyond the append may stem from an earlier leader, and must not be committed
	// (hashicorp/raft v1.7.3, appendEntries).
	lastConfirmed := request.PrevLogEntry + uint64(len(request.Entries))
	request.LeaderCommitIndex = min(request.LeaderCommitIndex, lastConfirmed)

	// On a full disk, more commits would fill Raft's apply queue, and Raft would then stop responding and voting. Nothing
	// is lost, because the leader soon sends its commit index again.
	if t.state.WaitsForSpace() {
		request.LeaderCommitIndex = min(request.LeaderCommitIndex, t.state.AppliedIndex())
	}
}

// ElectNow makes this node start an election immediately, without waiting for the election timeout. A candidate
// ignores the request (hashicorp/raft v1.7.3, timeoutNow).
func (t *Transport) ElectNow() {
	t.deliver(&raft.TimeoutNowRequest{ProtocolVersion: raft.ProtocolVersionMax})
}

// Campaign is like ElectNow, but also works for a candidate whose pre-vote was refused and who is waiting to try again.
func (r *Raft) Campaign() {
	// Any append of the current term makes a candidate a follower. This one names no leader and fits no log, so it changes
	// nothing else.
	if r.State() == raft.Candidate {
		r.Transport.deliver(&raft.AppendEntriesRequest{
			ProtocolVersion: raft.ProtocolVersionMax,
			Term:            r.CurrentTerm(),
			PrevLogEntry:    math.MaxUint64,
		})
	}

	r.Transport.ElectNow()
}

// deliver passes a request to this node's own Raft instance, and discards the response.
func (t *Transport) deliver(request any) {
	select {
	case t.inbound <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
	case <-t.canceled: // Raft is shutting down and won't read any more messages.
	}
}

// SetHeartbeatHandler installs Raft's handler for heartbeats, and tracks each call as a task so that the log stays open
// until the call returns. Raft's shutdown doesn't wait for the handler, which panics if it has to write a newer term to
// a closed log (hashicorp/raft v1.7.3, processHeartbeat; issue 717).
func (t *Transport) SetHeartbeatHandler(handler func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if !t.tasks.Enter() {
			rpc.Respond(nil, raft.ErrRaftShutdown)
			return
		}
		defer t.tasks.Leave()

		handler(rpc)
	})
}

// Consumer returns the channel from which Raft reads the incoming messages that the transport has let through.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbound }

// AppendEntriesPipeline opens a replication pipeline to a follower, wrapped so that it can't block forever. It fails if
// the follower is unreachable, and returns raft.ErrPipelineShutdown during shutdown.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	pipeline, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}

	return t.pipelines.add(pipeline)
}

// RequestVote asks a peer for its vote. It fails without sending anything if this node may not take part in the
// election; see AllowVotes.
func (t *Transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if !t.allows(args) {
		return errNotVoting
	}

	return skipStaleConnections(func() error { return t.NetworkTransport.RequestVote(id, target, args, resp) })
}

// RequestPreVote asks a peer whether it would vote for this node. It fails without sending anything if this node may
// not take part in the election; see AllowVotes.
func (t *Transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if !t.allows(args) {
		return errNotVoting
	}

	return skipStaleConnections(func() error { return t.NetworkTransport.RequestPreVote(id, target, args, resp) })
}

// skipStaleConnections repeats an idempotent request that fails at once. hashicorp/raft v1.7.3 keeps its idle
// connections to a peer that has restarted, and would lose a round of an election on each of them.
func skipStaleConnections(request func() error) error {
	began := time.Now()

	for range poolPerPeer {
		if err := request(); err == nil || time.Since(began) > time.Second {
			return err
		}
	}
	return request()
}
