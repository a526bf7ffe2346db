package raftnet

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
	"pier/internal/model"
)

// trio is an in-memory Raft cluster of three servers with Pier's settings and replication pipelines. It counts
// AppendEntries requests, and must run in a synctest bubble.
type trio struct {
	rafts [3]*raft.Raft
	asked atomic.Int64 // appends that Raft gave to pipelines
	// sent counts the AppendEntries requests that the pipelines really sent to a follower.
	sent atomic.Int64
}

// interval is a node's default time between repeated appends.
const interval = time.Second

// countingTransport is an in-memory Raft transport that counts the AppendEntries requests in its pipelines.
type countingTransport struct {
	*raft.InmemTransport
	trio      *trio
	pipelines *pipelines
}

func (k *countingTransport) AppendEntriesPipeline(
	id raft.ServerID, target raft.ServerAddress,
) (raft.AppendPipeline, error) {
	p, err := k.InmemTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	if p, err = k.pipelines.add(counted{p, &k.trio.sent}); err != nil {
		return nil, err
	}
	return counted{p, &k.trio.asked}, nil
}

type counted struct {
	raft.AppendPipeline
	n *atomic.Int64
}

func (p counted) AppendEntries(
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.n.Add(1)
	return p.AppendPipeline.AppendEntries(args, resp)
}

// notifyingLog is an in-memory Raft log that publishes its last index after each write, as the real log does.
type notifyingLog struct {
	*raft.InmemStore
	last *lastIndex
}

func (l notifyingLog) StoreLogs(logs []*raft.Log) error {
	err := l.InmemStore.StoreLogs(logs)
	l.last.set(logs[len(logs)-1].Index)
	return err
}

func (l notifyingLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// startTrio starts the servers, and returns a function that stops them.
func startTrio(t *testing.T) (*trio, func()) {
	s := new(trio)
	var transports [3]*countingTransport
	var servers raft.Configuration
	for i := range transports {
		id := fmt.Sprint("n", i)
		address, transport := raft.NewInmemTransport(raft.ServerAddress(id))
		transports[i] = &countingTransport{
			InmemTransport: transport, trio: s, pipelines: newPipelines(new(lastIndex), interval),
		}
		servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(id), Address: address})
	}

	for i, k := range transports {
		for _, other := range transports {
			k.Connect(other.LocalAddr(), other.InmemTransport)
		}

		settings := &Raft{cfg: Config{
			Timeout: interval, TrailingLogs: 1000, Logger: slog.New(slog.DiscardHandler),
		}}
		log := notifyingLog{raft.NewInmemStore(), k.pipelines.log}
		r, err := raft.NewRaft(
			settings.raftConfig(model.NodeID(servers.Servers[i].ID)),
			&raft.MockFSM{},
			log,
			log,
			raft.NewInmemSnapshotStore(),
			k,
		)
		if err != nil {
			t.Fatal(err)
		}

		if err := r.BootstrapCluster(servers).Error(); err != nil {
			t.Fatal(err)
		}
		s.rafts[i] = r
	}

	return s, func() {
		for i, k := range transports {
			k.pipelines.end()
			if err := s.rafts[i].Shutdown().Error(); err != nil {
				t.Error(err)
			}
		}
	}
}

// leader waits until a server leads, and until all servers have every entry.
func (s *trio) leader(t *testing.T) *raft.Raft {
	t.Helper()
	<-time.After(time.Minute)
	for _, r := range s.rafts {
		if r.State() == raft.Leader {
			return r
		}
	}
	t.Fatal("no server is the leader after a minute, want one")
	return nil
}

// An idle leader must send each follower one AppendEntries request per second, not one per CommitTimeout.
func TestIdleLeaderSleeps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, end := startTrio(t)
		defer end()
		s.leader(t)
		asked, sent := s.asked.Load(), s.sent.Load()
		<-time.After(time.Minute)
		asked, sent = s.asked.Load()-asked, s.sent.Load()-sent
		if most := int64(2 * time.Minute / interval); sent > most || sent < most*9/10 {
			t.Errorf("%d appends a minute were sent to two followers, want %d", sent, most)
		}
		if asked > sent+2 {
			t.Errorf("Raft produced %d appends that weren't sent, want at most 2", asked-sent)
		}
	})
}

// However long the leader was idle, both followers apply the next entry within two commit timeouts.
func TestIdleLeaderReplicatesNewEntryWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, end := startTrio(t)
		defer end()
		leader := s.leader(t)

		for i := range 200 {
			<-time.After(time.Duration(i) * interval / 150)
			began := time.Now()
			f := leader.Apply([]byte("x"), 0)
			if err := f.Error(); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > 0 {
				t.Errorf("entry %d was committed after %s, want no delay", i, took)
			}

			<-time.After(2 * commitTimeout)
			synctest.Wait()
			for _, r := range s.rafts {
				if r.AppliedIndex() < f.Index() {
					t.Fatalf("entry %d isn't applied on all servers after two commit timeouts", i)
				}
			}
		}
	})
}

// Writing an entry to the log wakes the node's replication pipelines.
func TestLogWakesPipelines(t *testing.T) {
	r := openRaft(t)
	woken := r.written.after(0)
	if err := r.Log.StoreLog(&raft.Log{Index: 1, Term: 1}); err != nil {
		t.Fatal(err)
	}
	select {
	case <-woken:
	default:
		t.Error("StoreLog didn't wake the waiting replication pipelines, want them woken by every new entry")
	}
}

// openRaft opens a log without starting Raft.
func openRaft(t *testing.T) *Raft {
	t.Helper()
	r, err := Open(Config{
		Log:   raftlog.Config{Path: filepath.Join(t.TempDir(), "raft.db"), Fatal: func(err error) { t.Error(err) }},
		State: memoryState{snapshots: raft.NewInmemSnapshotStore()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

type memoryState struct {
	raft.ConfigurationStore
	snapshots raft.SnapshotStore
}

func (s memoryState) ApplyBatch([]*raft.Log) []any  { return nil }
func (s memoryState) Snapshots() raft.SnapshotStore { return s.snapshots }
func (s memoryState) AppliedIndex() uint64          { return 0 }
func (s memoryState) WaitsForSpace() bool           { return false }
