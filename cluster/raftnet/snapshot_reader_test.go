package raftnet

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

func TestStalledSnapshotIsAbortedEarlyOnlyIfAMessageWaits(t *testing.T) {
	for _, c := range []struct {
		name      string
		stall     time.Duration
		asksAfter time.Duration // when a candidate asks for a vote, or 0 for never
		wantAbort bool
	}{
		{name: "lost packets", stall: 10 * time.Second},
		{name: "short stall during an election", stall: 2 * time.Second, asksAfter: time.Second},
		{name: "election before the timeout", stall: 4 * time.Second, asksAfter: time.Second, wantAbort: true},
		{name: "election after the timeout", stall: 10 * time.Second, asksAfter: 9 * time.Second, wantAbort: true},
		{name: "dead connection", stall: time.Minute, wantAbort: true},
	} {
		bubble.Run(t, c.name, func(t *testing.T) {
			if aborted := receiveStalledSnapshot(t, c.stall, c.asksAfter); aborted != c.wantAbort {
				t.Errorf("the snapshot was aborted: %v, want %v", aborted, c.wantAbort)
			}
		})
	}
}

// receiveStalledSnapshot sends a follower a snapshot whose last byte is late, and reports whether the follower has
// disconnected the sender. The follower's idle timeout is three seconds.
func receiveStalledSnapshot(t *testing.T, stall, asksAfter time.Duration) (aborted bool) {
	n := faultnet.New()
	leader := startPeer(t, n, true, nil)
	candidate := startPeer(t, n, true, nil)

	lis, err := n.Of("follower").Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	network := raft.NewNetworkTransport(plainStream{lis, n.Of("follower")}, 3, time.Minute, io.Discard)
	t.Cleanup(func() { _ = network.Close() })

	dropped := make(chan model.NodeID, 1)
	follower := newTransport(network, nil)
	follower.AllowVotes(Position{})
	follower.idleTimeout = 3 * time.Second
	follower.retryInterval = 250 * time.Millisecond
	follower.drop = func(id model.NodeID) { dropped <- id }
	go func() { _ = follower.run(t.Context()) }()

	const size = 1 << 20 // more than the sender buffers
	data, state := io.Pipe()
	go func() {
		_, _ = state.Write(make([]byte, size))
		time.Sleep(stall)
		_, _ = state.Write([]byte{0})
		_ = state.Close()
	}()
	go func() {
		request := &raft.InstallSnapshotRequest{Size: size + 1}
		_ = leader.InstallSnapshot("x", follower.LocalAddr(), request, new(raft.InstallSnapshotResponse), data)
	}()

	if asksAfter > 0 {
		time.AfterFunc(asksAfter, func() {
			request := &raft.RequestVoteRequest{Term: 1}
			_ = candidate.RequestVote("x", follower.LocalAddr(), request, new(raft.RequestVoteResponse))
		})
	}

	snapshot := <-follower.Consumer()
	if copied, err := io.Copy(io.Discard, snapshot.Reader); err != nil || copied != size+1 {
		t.Fatalf("the follower read %d bytes, %v; want the whole snapshot", copied, err)
	}
	snapshot.Respond(new(raft.InstallSnapshotResponse), nil)

	return len(dropped) > 0
}
