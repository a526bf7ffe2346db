package raftnet

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// Shutdown waits for running heartbeat handlers, because they may write to the log, which is closed next.
func TestShutdownWaitsForHeartbeatHandlers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := openRaft(t)
		n := faultnet.New()
		server, client := startPeer(t, n, true, nil), startPeer(t, n, true, nil)
		tr := newTransport(server, newPipelines(&r.written, time.Hour))
		tr.tasks = &r.Tasks

		asked, answer := make(chan struct{}), make(chan struct{})
		tr.SetHeartbeatHandler(func(rpc raft.RPC) {
			close(asked)
			<-answer
			rpc.Respond(&raft.AppendEntriesResponse{}, nil)
		})

		go func() {
			header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte("x")}
			_ = client.AppendEntries(
				"x",
				server.LocalAddr(),
				&raft.AppendEntriesRequest{RPCHeader: header, Term: 1},
				new(raft.AppendEntriesResponse),
			)
		}()
		<-asked

		ended := r.Tasks.Close()
		select {
		case <-ended:
			t.Error("Tasks.Close finished while a heartbeat handler was running, want it to wait for the handler")
		case <-time.After(time.Second):
		}

		close(answer)
		<-ended
	})
}

// The transport limits the size of an AppendEntries request by dropping entries from its end. It shortens the caller's
// request in place, so that Raft knows which entries were sent.
func TestAppendsAreBoundedByBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var got []int
		n := faultnet.New()
		peer := startPeer(t, n, true, func(a *raft.AppendEntriesRequest) { got = append(got, len(a.Entries)) })
		tr := newTransport(startPeer(t, n, true, nil), newPipelines(new(lastIndex), time.Hour))
		defer tr.cancelRetries()

		entries := func(size ...int) *raft.AppendEntriesRequest {
			out := &raft.AppendEntriesRequest{Term: 1}
			for i, bytes := range size {
				out.Entries = append(out.Entries, &raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, bytes)})
			}
			return out
		}

		const half = maxAppendBytes / 2
		for _, c := range []struct {
			request *raft.AppendEntriesRequest
			want    int
		}{
			{entries(1, 2, 3), 3}, {entries(half, half, 1, half), 2}, {entries(2*half + 1), 1}, {entries(2*half+1, 1), 1},
		} {
			got = nil
			piped := *c.request
			piped.Entries = slices.Clone(piped.Entries)

			if err := tr.AppendEntries("x", peer.LocalAddr(), c.request, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}

			p, err := tr.AppendEntriesPipeline("x", peer.LocalAddr())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := p.AppendEntries(&piped, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
			<-p.Consumer()

			if !slices.Equal(got, []int{c.want, c.want}) || len(c.request.Entries) != c.want || len(piped.Entries) != c.want {
				t.Errorf("the peer got %d entries, and Raft counts %d and %d; want %d",
					got, len(c.request.Entries), len(piped.Entries), c.want)
			}
		}
	})
}

func TestVoteRequestsReachARestartedPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := faultnet.New()
		peer := startPeer(t, n, true, nil)
		candidate := newTransport(startPeer(t, n, true, nil), nil)
		candidate.AllowVotes(Position{})

		// After CloseStreams, the peer ends each connection once it has answered the next request.
		to := peer.LocalAddr()
		for range 3 {
			err := candidate.RequestVote("x", to, &raft.RequestVoteRequest{Term: 1}, new(raft.RequestVoteResponse))
			if err != nil {
				t.Errorf("RequestVote = %v, want success", err)
			}
			peer.CloseStreams()
		}

		for range 3 {
			err := candidate.RequestPreVote("x", to, &raft.RequestPreVoteRequest{}, new(raft.RequestPreVoteResponse))
			if err != nil {
				t.Errorf("RequestPreVote = %v, want success", err)
			}
			peer.CloseStreams()
		}
	})
}
