package raftnet

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// plainStream is a raft.StreamLayer without TLS.
type plainStream struct {
	net.Listener
	network *faultnet.View
}

func (s plainStream) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	return s.network.Dial(context.Background(), string(address))
}

// startPeer starts a Raft transport that accepts every AppendEntries request if yes is true, and rejects it otherwise.
// It passes each request to seen, unless seen is nil.
func startPeer(t *testing.T, n *faultnet.Net, yes bool, seen func(*raft.AppendEntriesRequest)) *raft.NetworkTransport {
	t.Helper()

	lis, err := n.Of("peer").Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	tr := raft.NewNetworkTransport(plainStream{lis, n.Of("peer")}, 3, time.Minute, io.Discard)

	stop := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case rpc := <-tr.Consumer():
				if seen != nil {
					seen(rpc.Command.(*raft.AppendEntriesRequest))
				}
				rpc.Respond(&raft.AppendEntriesResponse{Success: yes}, nil)
			case <-stop:
				return
			}
		}
	}()

	t.Cleanup(func() {
		close(stop)
		<-done
		_ = tr.Close()
	})
	return tr
}

// A blocked append returns when the peer rejects an append or the node stops, even if nothing reads the responses.
func TestBlockedAppendReturnsOnRejectionOrShutdown(t *testing.T) {
	for _, c := range []struct {
		name string
		says bool
	}{{"no", false}, {"stop", true}} {
		bubble.Run(t, c.name, func(t *testing.T) {
			n := faultnet.New()
			tr := newTransport(startPeer(t, n, c.says, nil), newPipelines(new(lastIndex), time.Hour))
			p, err := tr.AppendEntriesPipeline("x", startPeer(t, n, c.says, nil).LocalAddr())
			if err != nil {
				t.Fatal(err)
			}

			sent, ended := make(chan struct{}, 100), make(chan error, 1)
			go func() {
				for i := uint64(1); ; i++ {
					if _, err := p.AppendEntries(&raft.AppendEntriesRequest{PrevLogEntry: i},
						&raft.AppendEntriesResponse{}); err != nil {
						ended <- err
						return
					}
					sent <- struct{}{}
				}
			}()

			if c.says {
				<-sent
				tr.cancelRetries()
				_, err := tr.AppendEntriesPipeline("x", startPeer(t, n, true, nil).LocalAddr())
				if !errors.Is(err, raft.ErrPipelineShutdown) {
					t.Errorf("opening a pipeline during shutdown = %v, want raft.ErrPipelineShutdown", err)
				}
			}

			select {
			case <-ended:
			case <-time.After(time.Minute):
				t.Fatal("AppendEntries is still blocked after a minute, want it to return an error")
			}
			_ = p.Close()
		})
	}
}

// The pipeline sends an AppendEntries request that only repeats the previous one at most once per interval. It sends
// all other requests immediately.
func TestPipelineSkipsRedundantAppends(t *testing.T) {
	const interval = time.Second
	p := boundedPipeline{interval: interval}
	now := time.Unix(0, 0)

	told := raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, PrevLogTerm: 2, LeaderCommitIndex: 6}
	full, committed, after, done, other := told, told, told, told, told
	committed.LeaderCommitIndex, full.LeaderCommitIndex = 7, 7
	full.Entries = []*raft.Log{{Index: 8, Term: 2}}
	after.PrevLogEntry, after.LeaderCommitIndex = 8, 7
	done.PrevLogEntry, done.LeaderCommitIndex = 8, 8
	other.Term = 3

	for i, step := range []struct {
		request raft.AppendEntriesRequest
		after   time.Duration
		stale   bool
	}{
		{told, 0, false}, {told, interval - 1, true}, {told, 1, false}, {told, interval / 2, true},
		{committed, 0, false}, {committed, 0, true}, {full, 0, false}, {full, 0, false}, {after, 0, true}, {done, 0, false},
		{done, 0, true},
		{other, 0, false}, {other, 0, true},
	} {
		now = now.Add(step.after)
		if got := p.redundant(&step.request, now); got != step.stale {
			t.Errorf("step %d: redundant = %v, want %v", i, got, step.stale)
		}

		if !step.stale {
			p.sent, p.sentAt = summaryOf(&step.request), now
		}
	}
}

// An idle pipeline wakes when an entry is written or has just been written, when an append is rejected, and when it is
// closed. It doesn't sleep while an entry is uncommitted.
func TestIdlePipelineWakesWhenNeeded(t *testing.T) {
	told := raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, PrevLogTerm: 1, LeaderCommitIndex: 7}
	open := told
	open.LeaderCommitIndex = 6

	for _, c := range []struct {
		name    string
		request raft.AppendEntriesRequest
		yes     bool
		before  uint64 // the index of the log's last entry at the start
		wake    func(p raft.AppendPipeline, log *lastIndex)
		rested  bool // whether the pipeline waited for the whole interval
		sent    int
	}{
		{"nothing", told, true, 7, nil, true, 2},
		{"an entry", told, true, 7, func(_ raft.AppendPipeline, log *lastIndex) { log.set(8) }, false, 1},
		{"an entry before", told, true, 8, nil, false, 1},
		{"not committed", open, true, 7, nil, false, 1},
		{"no", told, false, 7, nil, false, 1},
		{"the end", told, true, 7, func(p raft.AppendPipeline, _ *lastIndex) { _ = p.Close() }, false, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log, peer := new(lastIndex), &echo{yes: c.yes, answers: make(chan raft.AppendFuture, 9)}
				log.set(c.before)
				all := newPipelines(log, time.Second)
				defer all.end()

				p, err := all.add(peer)
				if err != nil {
					t.Fatal(err)
				}

				began := time.Now()
				for range 2 {
					if c.wake != nil && peer.sent == 1 {
						time.AfterFunc(0, func() { c.wake(p, log) })
					}
					if _, err := p.AppendEntries(&c.request, new(raft.AppendEntriesResponse)); err != nil {
						t.Error(err)
					}
				}

				if rested := time.Since(began) == time.Second; rested != c.rested || peer.sent != c.sent {
					t.Errorf("%d appends were sent in %s, want %d (after a whole interval: %t)",
						peer.sent, time.Since(began), c.sent, c.rested)
				}
			})
		})
	}
}

// echo is a pipeline that gives every append the same answer.
type echo struct {
	yes     bool
	sent    int
	answers chan raft.AppendFuture
}

func (e *echo) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	e.sent++
	e.answers <- echoed{yes: e.yes}
	return nil, nil
}

func (e *echo) Consumer() <-chan raft.AppendFuture { return e.answers }
func (e *echo) Close() error                       { return nil }

type echoed struct {
	raft.AppendFuture
	yes bool
}

func (e echoed) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Success: e.yes}
}
