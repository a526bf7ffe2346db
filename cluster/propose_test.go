package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/hashicorp/raft"

	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// Writes through a follower survive the death of the leader. None fails, and none is applied twice.
func TestProposeSurvivesLeaderDeath(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		ldr := waitLeader(t, nodes)
		through := nodesExcept(nodes, ldr)

		var writers sync.WaitGroup
		var count atomic.Int64
		half, stop := make(chan struct{}), make(chan struct{})
		for w := range 8 {
			writers.Go(func() {
				m := through[w%2]
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
					}

					ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
					_, err := propose(ctx, m.cluster, command{Op: "add", Key: fmt.Sprint(w), Value: fmt.Sprintf("%d,", i)})
					cancel()
					if err != nil {
						t.Errorf("write %d of writer %d failed with %v, want success despite the leader's death", i, w, err)
						return
					}
					if count.Add(1) == 100 {
						close(half)
					}
				}
			})
		}

		<-half
		ldr.kill()
		eventually(t, func() error {
			if through[0].cluster.Role() != "leader" && through[1].cluster.Role() != "leader" {
				return errors.New("no new leader")
			}
			return through[0].put("after", "1")
		})

		close(stop)
		writers.Wait()

		for w := range 8 {
			got, err := through[0].get(fmt.Sprint(w))
			if err != nil {
				t.Fatal(err)
			}

			want := ""
			for i := range strings.Count(got, ",") {
				want += fmt.Sprintf("%d,", i)
			}
			if got != want {
				t.Fatalf("applied writes of writer %d = %s, want %s", w, got, want)
			}
		}

		startAll(ldr)
		ldr.mustGet("after", "1")
	})
}

// silentNetwork simulates dropped connection attempts: while silent is true, Dial blocks until its context ends.
type silentNetwork struct {
	transport.Network
	silent atomic.Bool
	dialed chan struct{}
}

func (n *silentNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	if !n.silent.Load() {
		return n.Network.Dial(ctx, address)
	}
	select {
	case n.dialed <- struct{}{}:
	default:
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// If a follower's attempt to connect to the leader hangs, the follower must dial again and complete the write.
func TestProposeRedialsIfConnectionAttemptHangs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		networks := map[string]*silentNetwork{}
		h.cfg = func(c *Config) {
			networks[c.Name] = &silentNetwork{Network: c.Network, dialed: make(chan struct{}, 1)}
			c.Network = networks[c.Name]
		}

		nodes := h.startNodes(3)
		ldr := waitLeader(t, nodes)
		m := nodesExcept(nodes, ldr)[0]
		// Stop gossip, so that the hanging dial belongs to the write and not to gossip.
		m.cluster.gossip.Kill()
		n := networks[m.name]

		// Write twice, because the first hanging dial may belong to an unrelated RPC.
		for _, key := range []string{"a", "b"} {
			n.silent.Store(true)
			h.cutOneWay([]*testNode{m}, []*testNode{ldr})
			h.net.Heal()

			put := make(chan error, 1)
			go func() { put <- m.put(key, "1") }()
			var err error
			select {
			case <-n.dialed:
				n.silent.Store(false)
				err = <-put
			case err = <-put: // The write used a connection that was already being opened.
			}

			if err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A command that is proposed twice with the same ID must be applied only once.
func TestRepeatedCommandAppliesOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.newNode(nil)
		startAll(m)
		data, err := json.Marshal(command{ID: uuid.New().String(), Op: "add", Key: "a", Value: "x"})
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, _, err := m.cluster.Propose(t.Context(), data); err != nil {
				t.Fatal(err)
			}
		}
		m.mustGet("a", "x")
	})
}

// Every read sees the writes that were answered before it, on any node, while the leader changes.
func TestReadsAreLinearizable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)

		var acked atomic.Int64
		stop := make(chan struct{})
		var all sync.WaitGroup
		all.Go(func() {
			for i := int64(1); ; i++ {
				select {
				case <-stop:
					return
				default:
				}

				if err := nodes[i%3].put("n", fmt.Sprint(i)); err != nil {
					t.Errorf("a write failed with %v, want success despite the leadership transfers", err)
					return
				}
				acked.Store(i)
			}
		})

		var reads atomic.Int64
		enough := make(chan struct{})
		for _, m := range nodes {
			all.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}

					floor := acked.Load()
					v, err := m.get("n")
					if err != nil {
						// Ignore failed reads, which are expected during an election.
						continue
					}

					var got int64
					_, _ = fmt.Sscan(v, &got)
					if got < floor {
						t.Errorf("%s read %d after %d was acknowledged, want at least the acknowledged value", m.name, got, floor)
						return
					}

					if reads.Add(1) == 600 {
						close(enough)
					}
				}
			})
		}

		transfers := 0
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			if err := waitLeader(t, nodes).cluster.Transfer(ctx, ""); err != nil {
				t.Logf("transfer: %v", err)
			} else {
				transfers++
			}
			cancel()
		}
		if transfers == 0 {
			t.Error("none of 3 leadership transfers succeeded, want at least one")
		}

		select {
		case <-enough:
		case <-time.After(testTimeout):
		}
		close(stop)
		all.Wait()

		if reads.Load() < 100 {
			t.Fatalf("%d reads succeeded, want at least 100", reads.Load())
		}
	})
}

// In a cluster of three, the leader and a voter in the same term are a quorum, so that voter's reads need no further
// round trip. For any other caller, the leader has to confirm its leadership.
func TestReadByVoterInLeadersTermSkipsQuorumCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		alone, cancel := context.WithCancel(t.Context())
		cancel() // With a canceled context, the leader can't contact other nodes.

		eventually(t, func() error {
			ldr := waitLeader(t, nodes)
			if err := ldr.cluster.reader.readIndex(t.Context()); err != nil {
				return err
			}

			asks, term := nodesExcept(nodes, ldr)[0].cluster, ldr.cluster.Term()
			index, err := ldr.cluster.reader.serveIndex(alone, asks.ID(), asks.reader.votingTerm())
			if err != nil || index == 0 {
				return fmt.Errorf("read index for a voter in term %d = %d, %w; want a nonzero index", term, index, err)
			}

			for _, other := range []uint64{0, term - 1, term + 1} {
				if _, err := ldr.cluster.reader.serveIndex(alone, asks.ID(), other); !errors.Is(err, context.Canceled) {
					t.Errorf("read index from the leader of term %d for a voter in term %d: %v, want "+
						"context.Canceled from a quorum check", term, other, err)
				}
			}
			return nil
		})
	})
}

// A leader that is cut off refuses reads and writes, and follows the new one later.
func TestIsolatedLeaderRefusesReadsAndWrites(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		nodes[0].mustPut("a", "1")

		alone := waitLeader(t, nodes)
		rest := nodesExcept(nodes, alone)
		h.cut([]*testNode{alone}, rest)
		fresh := waitLeader(t, rest)
		fresh.mustPut("a", "2")

		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if err := alone.cluster.reader.readIndex(ctx); !errors.Is(err, ErrNoQuorum) && !errors.Is(err, model.ErrUnavailable) {
			t.Fatalf("read on the isolated node = %v, want ErrNoQuorum or ErrUnavailable", err)
		}

		short, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if _, err := propose(short, alone.cluster, command{Op: "put", Key: "a", Value: "3"}); err == nil {
			t.Fatal("the isolated node accepted a write, want an error")
		}

		s := status(t, alone)
		if s.Quorum || s.Healthy {
			t.Fatalf("status of the isolated node = %+v, want unhealthy and without a quorum", s)
		}

		h.net.Heal()
		eventually(t, func() error {
			v, err := alone.get("a")
			if err != nil || v != "2" {
				return fmt.Errorf("value after the partition has healed = %q, %v; want 2", v, err)
			}
			return nil
		})
		alone.mustPut("b", "1")
	})
}

// startWithLaggingNode forms a cluster of three and kills one node. The other two then store the keys 0 to 199, and
// truncate their logs beyond that node's position.
func (h *testCluster) startWithLaggingNode() (away *testNode, rest []*testNode) {
	h.t.Helper()

	h.cfg = func(c *Config) { c.TrailingLogs = 10 }
	nodes := h.startNodes(3)
	away = nodesExcept(nodes, waitLeader(h.t, nodes))[0]
	away.kill()
	rest = nodesExcept(nodes, away)

	for i := range 200 {
		rest[i%2].mustPut(fmt.Sprint(i), "x")
	}

	// Wait for Raft to take a snapshot and truncate the log, which takes up to two snapshot intervals.
	time.Sleep(time.Minute)
	eventually(h.t, func() error {
		for _, m := range rest {
			first, err := m.cluster.raft.Log.FirstIndex()
			if err != nil || first < 50 {
				return fmt.Errorf("%s still has the log from %d on, %v", m.name, first, err)
			}
			rest[0].mustPut("more", "x")
		}
		return nil
	})

	return away, rest
}

// A node that needs entries from before the truncated log receives a snapshot.
func TestNodeBehindTruncatedLogCatchesUpBySnapshot(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		away, _ := newTestCluster(t).startWithLaggingNode()
		startAll(away)
		away.mustGet("199", "x")
		for i := range 20 {
			away.mustPut(fmt.Sprintf("after%d", i), "x")
		}
	})
}

// A lost state can't be rebuilt from a truncated log, so the node refuses to start.
func TestLostStateIsRefused(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		_, rest := newTestCluster(t).startWithLaggingNode()
		m := rest[0]
		m.mustPut("large", strings.Repeat("x", 1<<20)) // Flush the journal, which still holds truncated entries.
		m.stop()
		m.state = newMapState()
		err := m.open()
		if err == nil {
			m.cluster.Close()
		}
		if m.cluster = nil; !errors.Is(err, ErrStateLost) {
			t.Errorf("start without the state = %v, want ErrStateLost", err)
		}
	})
}

// The leader must not keep creating snapshots for a lagging follower that has become unreachable.
func TestStateIsNotCopiedForAnAbsentNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		away, rest := h.startWithLaggingNode()

		var copies atomic.Int64
		for _, m := range rest {
			m.state.mu.Lock()
			m.state.opening = func() {
				if copies.Add(1) == 1 {
					h.cut([]*testNode{away}, rest)
				}
			}
			m.state.mu.Unlock()
		}

		term := rest[0].cluster.Term()
		away.start()
		eventually(t, func() error {
			if copies.Load() == 0 {
				return errors.New("no node sends the state")
			}
			return nil
		})

		ctx, cancel := context.WithTimeout(t.Context(), 4*h.raftTimeout)
		defer cancel()
		for ctx.Err() == nil {
			rest[0].mustPut("meanwhile", "x")
			time.Sleep(100 * time.Millisecond)
		}

		n := uint64(copies.Load())
		if terms := max(rest[0].cluster.Term(), rest[1].cluster.Term()) - term + 1; n > terms { // each leader tries once
			t.Errorf("the state was copied %d times in %d terms for a node that is away, want at most once per term", n, terms)
		}

		h.net.Heal()
		away.waitReady()
		away.mustGet("meanwhile", "x")
	})
}

// A leader that hangs while it sends its state to a follower doesn't hold up the others.
func TestStalledSnapshotDoesNotBlockFollower(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		hung := waitLeader(t, nodes)
		id := hung.cluster.ID()
		hung.kill()
		rest := nodesExcept(nodes, hung)
		follower := nodesExcept(rest, waitLeader(t, rest))[0]

		port, err := transport.New(transport.Config{
			ID: id, Listen: "127.0.0.1:0", Secrets: h.secrets, Network: h.net.Of("stranger"),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer port.Close()

		sender := raft.NewNetworkTransport(dialer{port.Listener(transport.ProtoRaft), func() (net.Conn, error) {
			return port.Dial(t.Context(), transport.ProtoRaft, follower.cluster.ID(), follower.address)
		}}, 1, time.Hour, io.Discard)
		defer func() { _ = sender.Close() }()

		const size = 64 << 20 // more than the buffers of a connection hold
		// Send the follower all but the last byte of a snapshot. Retry if an election makes the follower reject it.
		eventually(t, func() error {
			data, state := io.Pipe()
			t.Cleanup(func() { _ = state.Close() })

			request := &raft.InstallSnapshotRequest{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id),
				SnapshotVersion: raft.SnapshotVersionMax, Term: follower.cluster.Term(), Size: size + 1,
				Configuration: raft.EncodeConfiguration(raft.Configuration{}),
			}

			go func() {
				_ = data.CloseWithError(sender.InstallSnapshot("", "", request, new(raft.InstallSnapshotResponse), data))
			}()
			_, err := state.Write(make([]byte, size))
			return err
		})

		eventually(t, func() error { return follower.put("a", "1") })
	})
}

// dialer opens hashicorp/raft's connections.
type dialer struct {
	net.Listener
	dial func() (net.Conn, error)
}

func (d dialer) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return d.dial() }

// A follower that no node can reach falls behind, and forces no election.
func TestUnreachableFollowerForcesNoElection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startWithoutTimeouts(3)
		ldr := waitLeader(t, nodes)
		deaf, follower := nodesExcept(nodes, ldr)[0], nodesExcept(nodes, ldr)[1]
		term := ldr.cluster.Term()

		var campaigns atomic.Int64
		deaf.stop()
		h.cutOneWay([]*testNode{ldr, follower}, []*testNode{deaf})
		h.raftTimeout = time.Second
		deaf.start()

		follower.cluster.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			switch o.Data.(type) {
			case raft.RequestPreVoteRequest, raft.RequestVoteRequest:
				campaigns.Add(1)
			}
			return false
		}))
		eventually(t, func() error {
			if campaigns.Load() < 2 {
				return errors.New("the unreachable node hasn't tried twice to become the leader")
			}
			return nil
		})

		follower.mustPut("a", "1")

		h.net.Heal()
		eventually(t, func() error {
			if now := ldr.cluster.Term(); now != term {
				t.Fatalf("the term is %d, want still %d because an unreachable follower must not force an election", now, term)
			}
			if v := deaf.state.value("a"); v != "1" {
				return fmt.Errorf("the formerly unreachable node has the value %q, want 1", v)
			}
			return nil
		})
	})
}

// A leader that can't reach the others is replaced, though they reach it.
func TestLeaderThatReachesNoNodeIsReplaced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		ldr := waitLeader(t, nodes)
		rest := nodesExcept(nodes, ldr)
		ldr.mustPut("a", "1")

		h.cutOneWay([]*testNode{ldr}, rest)
		waitLeader(t, rest)
		rest[0].mustPut("a", "2")
		rest[1].mustGet("a", "2")

		// The former leader must receive the write, because incoming connections to it still work.
		eventually(t, func() error {
			if v := ldr.state.value("a"); v != "2" {
				return fmt.Errorf("the former leader has the value %q, want 2", v)
			}
			return nil
		})

		h.net.Heal()
		ldr.mustGet("a", "2")
	})
}

func TestLogIsBoundedByBytes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		const limit = 1 << 20
		m := h.newNode(func(c *Config) { c.TrailingBytes = limit })
		startAll(m)

		large := strings.Repeat("x", 100<<10)
		eventually(t, func() error {
			for i := range 20 {
				m.mustPut(fmt.Sprint(i), large)
			}
			// Wait for the node to check the size of its log, which it does every 3 seconds.
			time.Sleep(5 * time.Second)

			first, err := m.cluster.raft.Log.FirstIndex()
			last, err2 := m.cluster.raft.Log.LastIndex()
			if err := errors.Join(err, err2); err != nil {
				return err
			}

			if last < 60 || last-first > 40 {
				return fmt.Errorf("the log holds the entries %d to %d, want about 40 at most, ending at 60 or later", first, last)
			}
			return nil
		})

		// The size limit of the log must also cover entries that were written before a restart.
		for range 3 {
			m.kill()
			startAll(m)
			for i := range 8 {
				m.mustPut(fmt.Sprint(i), large)
			}
		}

		eventually(t, func() error {
			first, err := m.cluster.raft.Log.FirstIndex()
			last, err2 := m.cluster.raft.Log.LastIndex()
			size := 0
			for i := first; i <= last && err == nil; i++ {
				var entry raft.Log
				err = m.cluster.raft.Log.GetLog(i, &entry)
				size += len(entry.Data)
			}

			// Allow a quarter more than the limit, because the log grows by that much between two snapshots.
			if size > limit+limit/4+len(large) {
				return fmt.Errorf("after restarts the log holds %d bytes, want about %d at most", size, limit)
			}
			return errors.Join(err, err2)
		})

		m.mustGet("19", large)
	})
}
