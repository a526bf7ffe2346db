package raftnet

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// The tests in this file run hashicorp/raft without any workaround, and expect its defects. If one fails after an
// update of the library, look it up in doc.go, and check whether its workaround can go.

var (
	errInjected = errors.New("injected failure")
	fromPeer    = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("peer"), Addr: []byte("peer")}

	nodeServer = raft.Server{ID: "node", Address: "node"}
	peerServer = raft.Server{ID: "peer", Address: "peer"}
)

// plainNode is a server of the bare library. The test plays its only peer.
type plainNode struct {
	*raft.Raft
	t         *testing.T
	state     raft.MockFSM
	log       *hookedLog
	snapshots *raft.InmemSnapshotStore
	transport *hookedTransport
	peer      *raft.InmemTransport
}

// hookedLog lets a test delay or fail the writes of entries and terms.
type hookedLog struct {
	*raft.InmemStore
	hook atomic.Pointer[func() error]
}

func (l *hookedLog) beforeWrites(hook func() error) { l.hook.Store(&hook) }

func (l *hookedLog) StoreLogs(entries []*raft.Log) error {
	if err := (*l.hook.Load())(); err != nil {
		return err
	}
	return l.InmemStore.StoreLogs(entries)
}

func (l *hookedLog) SetUint64(key []byte, value uint64) error {
	if err := (*l.hook.Load())(); err != nil {
		return err
	}
	return l.InmemStore.SetUint64(key, value)
}

// hookedTransport exposes Raft's handler for heartbeats, and gives Raft a silentPipeline.
type hookedTransport struct {
	*raft.InmemTransport
	onHeartbeat func(raft.RPC)
	pipeline    silentPipeline
}

func (h *hookedTransport) SetHeartbeatHandler(handler func(raft.RPC)) { h.onHeartbeat = handler }

func (h *hookedTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return &h.pipeline, nil
}

// silentPipeline answers no append, and breaks once it has received more than maxSkips.
type silentPipeline struct{ appends atomic.Int64 }

func (p *silentPipeline) Consumer() <-chan raft.AppendFuture { return nil }
func (p *silentPipeline) Close() error                       { return nil }

func (p *silentPipeline) AppendEntries(
	*raft.AppendEntriesRequest, *raft.AppendEntriesResponse,
) (future raft.AppendFuture, err error) {
	if p.appends.Add(1) > maxSkips {
		err = errInjected
	}
	return future, err
}

func newPlainNode(t *testing.T) *plainNode {
	_, own := raft.NewInmemTransport(nodeServer.Address)
	_, peer := raft.NewInmemTransport(peerServer.Address)
	own.Connect(peerServer.Address, peer)
	peer.Connect(nodeServer.Address, own)

	log := &hookedLog{InmemStore: raft.NewInmemStore()}
	log.beforeWrites(func() error { return nil })

	return &plainNode{
		t: t, log: log, snapshots: raft.NewInmemSnapshotStore(),
		transport: &hookedTransport{InmemTransport: own}, peer: peer,
	}
}

func (n *plainNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *plainNode) start(members ...raft.Server) { n.startOn(n.transport, members...) }

func (n *plainNode) startOn(transport raft.Transport, members ...raft.Server) {
	cfg := raft.DefaultConfig()
	cfg.LocalID = nodeServer.ID
	cfg.LogOutput = io.Discard

	var err error
	n.Raft, err = raft.NewRaft(cfg, &n.state, n.log, n.log, n.snapshots, transport)
	n.must(err)
	n.t.Cleanup(func() { _ = n.Shutdown().Error() })

	n.must(n.BootstrapCluster(raft.Configuration{Servers: members}).Error())
}

// startPlainLeader starts a node that is the only member, and waits until it leads.
func startPlainLeader(t *testing.T) *plainNode {
	n := newPlainNode(t)
	n.start(nodeServer)
	<-n.LeaderCh()
	synctest.Wait()
	return n
}

// startPlainFollower starts a follower whose entries 2 and 3 are from term 2, and aren't committed.
func startPlainFollower(t *testing.T) *plainNode {
	n := newPlainNode(t)
	n.start(nodeServer, peerServer)

	entries := []*raft.Log{{Index: 2, Term: 2}, {Index: 3, Term: 2}}
	n.receive(raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: entries})
	return n
}

func (n *plainNode) receive(request raft.AppendEntriesRequest) {
	request.RPCHeader = fromPeer
	n.must(n.peer.AppendEntries(nodeServer.ID, nodeServer.Address, &request, new(raft.AppendEntriesResponse)))
}

func (n *plainNode) addPeer() { n.must(n.AddNonvoter(peerServer.ID, peerServer.Address, 0, 0).Error()) }

func isHeartbeat(rpc raft.RPC) bool {
	request, isAppend := rpc.Command.(*raft.AppendEntriesRequest)
	return isAppend && request.LeaderCommitIndex == 0
}

func accept(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil) }

// nextRequest returns the leader's next request to the peer, and accepts any heartbeats before it.
func (n *plainNode) nextRequest() raft.RPC {
	for {
		rpc := <-n.peer.Consumer()
		if !isHeartbeat(rpc) {
			return rpc
		}
		accept(rpc)
	}
}

// rejectAppend answers the next append as a peer whose log ends at lastLog, and returns that append.
func (n *plainNode) rejectAppend(lastLog uint64) raft.AppendEntriesRequest {
	rpc := n.nextRequest()
	request := *rpc.Command.(*raft.AppendEntriesRequest)
	rpc.Respond(&raft.AppendEntriesResponse{LastLog: lastLog, NoRetryBackoff: true}, nil)
	return request
}

// hangDisk blocks all writes until the test ends.
func (n *plainNode) hangDisk() {
	n.log.beforeWrites(func() error {
		<-n.t.Context().Done()
		return nil
	})
}

// returnsSoon reports whether a call returns within a minute on the bubble's clock.
func returnsSoon(call func() error) bool {
	done := make(chan error, 1)
	go func() { done <- call() }()

	select {
	case <-done:
		return true
	case <-time.After(time.Minute):
		return false
	}
}

func TestRaftStillSpinsDuringATransfer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		n.addPeer()
		accept(n.nextRequest())
		synctest.Wait()
		n.must(n.Apply(nil, 0).Error())

		transfer := n.LeadershipTransferToServer(peerServer.ID, peerServer.Address)
		synctest.Wait()
		if got := n.transport.pipeline.appends.Load(); got <= maxSkips {
			t.Errorf("Raft issued %d appends without a pause, want more than %d", got, maxSkips)
		}
		_ = transfer.Error()
	})
}

func TestRaftStillHasFuturesWithoutADeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		release := make(chan error)
		n.log.beforeWrites(func() error { return <-release })

		if returnsSoon(n.Apply(nil, time.Second).Error) {
			t.Error("the future of a stuck command has completed, want it to outlast its timeout")
		}
		close(release)
		synctest.Wait()
	})
}

func TestRaftStillShutsDownDuringAHeartbeat(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainFollower(t)
		n.hangDisk()

		heartbeat := &raft.AppendEntriesRequest{RPCHeader: fromPeer, Term: 3}
		go n.transport.onHeartbeat(raft.RPC{Command: heartbeat, RespChan: make(chan raft.RPCResponse, 1)})
		synctest.Wait()

		if !returnsSoon(n.Shutdown().Error) {
			t.Error("Shutdown waits for a heartbeat that is writing its term, want it to return")
		}
	})
}

func TestRaftStillCommitsBeyondAnAppend(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainFollower(t)
		n.receive(raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 2, PrevLogTerm: 2, LeaderCommitIndex: 3})

		if got := n.CommitIndex(); got != 3 {
			t.Errorf("commit index = %d, want 3 although the new leader has confirmed only entry 2", got)
		}
	})
}

func TestRaftStillBacksOffForSeconds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		n.addPeer()
		for range 12 {
			rpc := n.nextRequest()
			rpc.Respond(nil, errInjected)
		}

		for range 30 {
			rpc := <-n.peer.Consumer()
			if !isHeartbeat(rpc) {
				t.Fatal("a peer that is back gets entries within 30 heartbeats, want Raft to keep backing off")
			}
			accept(rpc)
		}
	})
}

func TestRaftStillSearchesOnlyBackwards(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		n.addPeer()
		for range 10 {
			n.must(n.Apply(nil, 0).Error())
		}

		first := n.rejectAppend(n.LastIndex()).PrevLogEntry
		second := n.rejectAppend(n.LastIndex()).PrevLogEntry
		if second != first-1 {
			t.Errorf("after entry %d, Raft tries entry %d, want it to step back although the peer is ahead", first, second)
		}
	})
}

func TestRaftStillIgnoresTheSizeOfAnAppend(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		for range 2 {
			n.must(n.Apply(make([]byte, maxAppendBytes), 0).Error())
		}
		n.addPeer()
		n.rejectAppend(0)

		if got := len(n.rejectAppend(0).Entries); uint64(got) != n.LastIndex() {
			t.Errorf("the append has %d entries, want all %d regardless of their size", got, n.LastIndex())
		}
	})
}

func TestRaftStillIgnoresTimeoutNowAsACandidate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainFollower(t)
		rpc := n.nextRequest()
		rpc.Respond(&raft.RequestPreVoteResponse{Term: 2}, nil)

		request := &raft.TimeoutNowRequest{RPCHeader: fromPeer}
		n.must(n.peer.TimeoutNow(nodeServer.ID, nodeServer.Address, request, new(raft.TimeoutNowResponse)))
		synctest.Wait()

		if got := len(n.peer.Consumer()); got != 0 {
			t.Errorf("the candidate sent %d requests after TimeoutNow, want none", got)
		}
	})
}

func TestRaftStillFollowsALeaderThatHasExited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New()
		n := newPlainNode(t)
		lis, err := network.Of("node").Listen("127.0.0.1:0")
		n.must(err)
		own := raft.NewNetworkTransport(plainStream{lis, network.Of("node")}, 1, time.Minute, io.Discard)
		n.startOn(own, nodeServer, peerServer)

		leader := startPeer(t, network, true, nil)
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: fromPeer, Term: 2}
		n.must(leader.AppendEntries(nodeServer.ID, own.LocalAddr(), heartbeat, new(raft.AppendEntriesResponse)))
		leader.CloseStreams()
		n.must(leader.Close())

		time.Sleep(n.ReloadableConfig().HeartbeatTimeout / 2)
		if _, id := n.LeaderWithID(); id != peerServer.ID {
			t.Errorf("leader = %q, want the peer although it has closed its connections", id)
		}
	})
}

func TestRaftStillSendsManyHeartbeats(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		n.addPeer()
		accept(n.nextRequest())

		heartbeats := 0
		for end := time.Now().Add(n.ReloadableConfig().HeartbeatTimeout); time.Now().Before(end); heartbeats++ {
			accept(<-n.peer.Consumer())
		}
		if heartbeats < 5 {
			t.Errorf("the leader sent %d heartbeats per timeout, want at least 5", heartbeats)
		}
	})
}

func TestRaftStillHidesTheIndexOfItsConfiguration(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if got := startPlainLeader(t).GetConfiguration().Index(); got != 0 {
			t.Errorf("the index of the configuration = %d, want 0", got)
		}
	})
}

func TestRaftStillHidesNoOpsFromTheState(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		n.must(n.Barrier(0).Error())

		if got := len(n.state.Logs()); got != 0 {
			t.Errorf("the state has seen %d entries, want neither the no-op nor the barrier", got)
		}
	})
}

func TestRaftStillKeepsConflictingEntriesAfterASnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainFollower(t)
		request := &raft.InstallSnapshotRequest{
			RPCHeader: fromPeer, SnapshotVersion: raft.SnapshotVersionMax, Term: 3, LastLogIndex: 3, LastLogTerm: 3,
			Configuration: raft.EncodeConfiguration(n.GetConfiguration().Configuration()), Size: 1,
		}
		emptyState := bytes.NewReader([]byte{0x90}) // an empty array in MessagePack
		n.must(n.peer.InstallSnapshot(nodeServer.ID, nodeServer.Address, request, new(raft.InstallSnapshotResponse),
			emptyState))

		if err := n.log.GetLog(3, new(raft.Log)); err != nil {
			t.Errorf("reading the entry that conflicts with the snapshot: %v, want it to be kept", err)
		}
	})
}

func TestRaftStillRepeatsASnapshotWhoseEntryItLacks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainLeader(t)
		index := n.LastIndex()
		n.must(n.Apply(nil, 0).Error())

		// Like Pier's state, this snapshot appears without Raft having taken it.
		sink, err := n.snapshots.Create(raft.SnapshotVersionMax, index, n.CurrentTerm(), raft.Configuration{}, 1, nil)
		n.must(err)
		n.must(sink.Close())
		n.must(n.log.DeleteRange(1, index))
		n.addPeer()
		n.rejectAppend(0)

		for range 3 {
			rpc := n.nextRequest()
			if _, isSnapshot := rpc.Command.(*raft.InstallSnapshotRequest); !isSnapshot {
				t.Fatalf("the leader sent a %T, want the same snapshot again", rpc.Command)
			}
			rpc.Respond(&raft.InstallSnapshotResponse{Success: true}, nil)
		}
	})
}

func TestRaftStillCountsDeletedEntriesAfterAFailedWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startPlainFollower(t)
		n.receive(raft.AppendEntriesRequest{Term: 3})
		n.log.beforeWrites(func() error { return errInjected })

		replacement := []*raft.Log{{Index: 2, Term: 3}}
		n.receive(raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 1, PrevLogTerm: 1, Entries: replacement})

		if stored, _ := n.log.LastIndex(); stored != 1 || n.LastIndex() != 3 {
			t.Errorf("the log ends at %d, and Raft believes that it ends at %d; want 1 and 3", stored, n.LastIndex())
		}
	})
}

func TestRaftStillPanicsIfItsLogFails(t *testing.T) {
	for name, damage := range map[string]func(*plainNode){
		"a gap":          func(n *plainNode) { n.must(n.log.StoreLog(&raft.Log{Index: 2, Term: 1})) },
		"a failed write": func(n *plainNode) { n.log.beforeWrites(func() error { return errInjected }) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newPlainNode(t)
			damage(n)

			defer func() {
				if recover() == nil {
					t.Error("NewRaft has returned, want a panic")
				}
			}()
			n.start(nodeServer)
		})
	}
}

func TestRaftStillStoresItsTermUnderAPrivateKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if got, err := startPlainFollower(t).log.GetUint64([]byte("CurrentTerm")); got != 2 {
			t.Errorf("the value of the key CurrentTerm = %d, %v; want the term 2", got, err)
		}
	})
}

// slowLink connects to a peer that steadily reads 10 KiB per second. It knows no server's current address.
type slowLink struct {
	net.Listener
	dialed raft.ServerAddress
}

func (l *slowLink) ServerAddr(raft.ServerID) (raft.ServerAddress, error) { return "", errInjected }
func (l *slowLink) Accept() (net.Conn, error)                            { return nil, net.ErrClosed }
func (l *slowLink) Close() error                                         { return nil }

func (l *slowLink) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	l.dialed = address

	near, far := net.Pipe()
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			if _, err := far.Read(make([]byte, 1<<10)); err != nil {
				return
			}
		}
	}()
	return near, nil
}

// send makes the library's transport send an entry that takes several of its timeouts.
func (l *slowLink) send(addresses raft.ServerAddressProvider) error {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: addresses, Stream: l, Timeout: time.Second,
		Logger: newLogger(slog.New(slog.DiscardHandler)),
	})

	request := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Data: make([]byte, 64<<10)}}}
	err := network.AppendEntries(peerServer.ID, peerServer.Address, request, new(raft.AppendEntriesResponse))

	_ = network.Close()
	time.Sleep(time.Second) // Let the peer notice.
	return err
}

func TestRaftStillTimesOutDespiteProgress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		err := new(slowLink).send(nil)

		failure, ok := errors.AsType[*net.OpError](err)
		if !ok || failure.Op != "write" || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("an append over a slow link = %v, want a timeout while it is being written", err)
		}
	})
}

func TestRaftStillDialsAStaleAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		link := new(slowLink)
		_ = link.send(link)

		if link.dialed != peerServer.Address {
			t.Errorf("after a failed lookup, Raft dialed %q, want the address from its configuration", link.dialed)
		}
	})
}
