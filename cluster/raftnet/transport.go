package raftnet

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/disk"
	"pier/internal/model"
)

var errNotVoting = errors.New("this node takes no part in this election: its disk may have forgotten votes and entries")

// Position is a place in Raft's history: a term, and the last entry of a log.
type Position struct{ Term, LastTerm, LastIndex uint64 }

// Covers reports whether a log that ends with the given entry is at least as new as the log of p.
func (p Position) Covers(lastTerm, lastIndex uint64) bool {
	return lastTerm > p.LastTerm || lastTerm == p.LastTerm && lastIndex >= p.LastIndex
}

// Transport carries Raft's messages. It keeps a node out of elections until AllowVotes, since a disk that is an old
// copy has forgotten votes and entries, and would help to elect a leader that lacks acknowledged entries. The node may
// always append entries.
type Transport struct {
	*raft.NetworkTransport
	inbound   chan raft.RPC
	votesFrom atomic.Pointer[Position] // nil while this node doesn't vote
	pipelines *pipelines
	tasks     *Tasks
	state     State
	failed    func() bool // the log takes no more writes

	// leads reports whether this node still leads in a term, and id is a member.
	leads         func(id model.NodeID, term uint64) bool
	answers       func(id model.NodeID) bool
	drop          func(id model.NodeID) // closes the connections with a node
	retryInterval time.Duration         // between tries to reach a silent peer
	idleTimeout   time.Duration         // after which a snapshot that is being received is given up

	canceled  chan struct{} // closed by cancelRetries
	closed    chan struct{}
	cancel    sync.Once
	closeOnce sync.Once
}

func newTransport(t *raft.NetworkTransport, p *pipelines) *Transport {
	return &Transport{
		NetworkTransport: t, pipelines: p, inbound: make(chan raft.RPC), failed: func() bool { return false },
		canceled: make(chan struct{}), closed: make(chan struct{}),
	}
}

// AllowVotes lets this node take part in elections for terms after from.Term, if the candidate's log is at least as new
// as that of from.
func (t *Transport) AllowVotes(from Position) { t.votesFrom.Store(&from) }

// DenyVotes keeps this node out of elections.
func (t *Transport) DenyVotes() { t.votesFrom.Store(nil) }

// VotesFrom returns the position of AllowVotes, or nil while this node doesn't vote.
func (t *Transport) VotesFrom() *Position { return t.votesFrom.Load() }

// allows reports whether a message may come in or go out.
func (t *Transport) allows(command any) bool {
	from := t.votesFrom.Load()
	if t.failed() {
		from = nil
	}
	switch r := command.(type) {
	case *raft.RequestVoteRequest:
		return from != nil && r.Term > from.Term && from.Covers(r.LastLogTerm, r.LastLogIndex)
	case *raft.RequestPreVoteRequest: // it doesn't bind a node to a term
		return from != nil && from.Covers(r.LastLogTerm, r.LastLogIndex)
	case *raft.TimeoutNowRequest:
		return from != nil
	}
	return true
}

// cancelRetries ends the appends that wait for silent peers. It must come before Raft's shutdown, which waits for them.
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

// AppendEntries tries again while a peer is silent, without telling Raft. After failures Raft waits up to ten seconds,
// and a node that comes back meanwhile would get heartbeats only: it would know the leader and miss acknowledged
// entries. Heartbeats fail at once, since the leader's lease depends on them.
func (t *Transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	heartbeat := len(args.Entries) == 0 && summaryOf(args) == appendSummary{term: args.Term}
	limitSize(args)
	for {
		err := t.NetworkTransport.AppendEntries(id, target, args, resp)
		if err == nil || heartbeat || !t.leads(model.NodeID(id), args.Term) || !t.waitRetry() {
			return err
		}
	}
}

// maxAppendBytes bounds the entries that a follower gets at once. A larger entry is sent alone. The follower takes
// several times as much memory while it stores them.
const maxAppendBytes = 8 << 20

// limitSize cuts an append to maxAppendBytes. Raft itself counts entries only. After the call, Raft looks in the
// request for the last entry that was sent, and continues after it (hashicorp/raft v1.7.3, replicateTo and
// pipelineSend; until it can limit bytes).
func limitSize(a *raft.AppendEntriesRequest) {
	size := 0
	for i, e := range a.Entries {
		if size += len(e.Data); size > maxAppendBytes && i > 0 {
			clear(a.Entries[i:])
			a.Entries = a.Entries[:i]
			return
		}
	}
}

// waitRetry waits before another try. It reports false when there should be none.
func (t *Transport) waitRetry() bool {
	select {
	case <-t.canceled:
		return false
	case <-time.After(t.retryInterval):
		return true
	}
}

// InstallSnapshot delays its error until the peer answers again, or this node no longer leads. Otherwise Raft would
// copy the whole state for each try, and wait up to ten seconds between tries. After a failure the copy is closed at
// once, since the next try needs a newer one.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	err := t.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	if snapshot, ok := data.(io.Closer); ok && err != nil {
		_ = snapshot.Close()
	}
	for err != nil && t.leads(model.NodeID(id), args.Term) && !t.answers(model.NodeID(id)) && t.waitRetry() {
	}
	return err
}

// run passes inbound messages to Raft, or refuses them.
func (t *Transport) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.closed:
			return nil
		case rpc := <-t.NetworkTransport.Consumer():
			if t.failed() { // heartbeats take another way, so the node still knows its leader
				rpc.Respond(nil, disk.ErrFaulty)
				continue
			}
			if !t.allows(rpc.Command) {
				rpc.Respond(nil, errNotVoting)
				continue
			}
			switch r := rpc.Command.(type) {
			case *raft.InstallSnapshotRequest:
				rpc.Reader = snapshotReader{rpc.Reader, t.idleTimeout, func() { t.drop(model.NodeID(r.ID)) }}
			case *raft.AppendEntriesRequest:
				// Later entries in this log may come from an earlier leader, and must not count as committed
				// (hashicorp/raft v1.7.3, appendEntries).
				r.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries)))
				// Raft stops answering and voting when its queue of entries to apply is full. The leader sends its
				// commit index again soon.
				if t.state.WaitsForSpace() {
					r.LeaderCommitIndex = min(r.LeaderCommitIndex, t.state.AppliedIndex())
				}
			}
			select {
			case t.inbound <- rpc:
			case <-ctx.Done():
				return nil
			case <-t.closed:
				return nil
			}
		}
	}
}

// snapshotReader reads a snapshot from the leader's connection, and gives up when no byte arrives for a while. Raft
// handles no other message until it has read the snapshot (hashicorp/raft v1.7.3, installSnapshot). So if the leader
// hangs meanwhile, this node couldn't vote for another one.
type snapshotReader struct {
	io.Reader
	idleTimeout time.Duration
	giveUp      func() // closes the connection
}

func (r snapshotReader) Read(p []byte) (int, error) {
	defer time.AfterFunc(r.idleTimeout, r.giveUp).Stop()
	return r.Reader.Read(p)
}

// ElectNow makes Raft start an election at once, without waiting for a timeout.
func (t *Transport) ElectNow() {
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	select {
	case t.inbound <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
	case <-t.canceled: // Raft reads no more messages
	}
}

// SetHeartbeatHandler counts each heartbeat as a task until it is answered, so that the log stays open until then.
// Raft's shutdown doesn't wait for heartbeats, and its handler panics if it must write a newer term to a closed log
// (hashicorp/raft v1.7.3, processHeartbeat; issue 717).
func (t *Transport) SetHeartbeatHandler(answer func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if !t.tasks.Enter() {
			rpc.Respond(nil, raft.ErrRaftShutdown)
			return
		}
		defer t.tasks.Leave()
		answer(rpc)
	})
}

// Consumer returns the messages that Raft gets.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbound }

// AppendEntriesPipeline opens a pipeline that can't block for ever.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return t.pipelines.add(p)
}

// RequestVote asks for a vote, if this node takes part in elections.
func (t *Transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if !t.allows(args) {
		return errNotVoting
	}
	return t.NetworkTransport.RequestVote(id, target, args, resp)
}

// RequestPreVote asks whether a vote would be given, if this node takes part in elections.
func (t *Transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if !t.allows(args) {
		return errNotVoting
	}
	return t.NetworkTransport.RequestPreVote(id, target, args, resp)
}
