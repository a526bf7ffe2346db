package raftnet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"pier/cluster/raftlog"
	"pier/cluster/transport"
	"pier/internal/model"
)

// MaxAppend is the maximum number of entries that a follower gets at once.
const MaxAppend = 512

const (
	// minRPCTimeout is the minimum of RPCTimeout. It is short, so that Raft soon dials again when a broken link works
	// again.
	minRPCTimeout = 3 * time.Second
	// commitTimeout is the longest time after a commit until the leader tells the followers.
	commitTimeout = 2 * time.Millisecond
	poolPerPeer   = 3
	// Raft checks once in each snapshotInterval whether the log has grown by snapshotThreshold entries.
	snapshotInterval  = 30 * time.Second
	snapshotThreshold = 8192
	// hangTimeout bounds the wait for a disk or a call of Raft that may hang.
	hangTimeout = 5 * time.Second
)

// State is what Raft applies entries to. Its file is its own snapshot.
type State interface {
	raft.BatchingFSM
	raft.ConfigurationStore
	Snapshots() raft.SnapshotStore
	// AppliedIndex is the index of the last command or configuration that was applied. Raft's own no-ops don't count.
	AppliedIndex() uint64
	// WaitsForSpace reports whether entries aren't applied because the disk is full.
	WaitsForSpace() bool
}

// Config is what Raft needs of its node.
type Config struct {
	Log     raftlog.Config // Path, Disk, Fatal and MakeRoom
	State   State
	Timeout time.Duration // heartbeat and election

	TrailingLogs  uint64 // entries kept behind a snapshot
	TrailingBytes int64

	// Address returns where a member is now.
	Address func(id model.NodeID) (string, error)
	// Answers reports whether a member answers calls other than Raft's.
	Answers func(id model.NodeID) bool
	Logger  *slog.Logger
}

// Raft is this node's hashicorp/raft with its log and transport. It has a method for each thing that the cluster needs
// from the library. Safe for concurrent use.
type Raft struct {
	*raft.Raft // nil until Start
	Log        *raftlog.Store
	Transport  *Transport
	// LeaderChange is notified when another node leads, or none, and when Raft ends.
	LeaderChange Signal
	// Tasks are the goroutines that Wait waits for.
	Tasks Tasks

	cfg      Config
	id       raft.ServerID
	port     *transport.Port
	cache    *logCache
	size     logSizeTracker
	written  lastIndex
	started  chan struct{} // closed when Start returns
	ended    chan struct{} // closed when Raft has ended: it answers no more futures
	hung     atomic.Bool   // the disk under the log hangs, and Raft with it
	changing chan struct{} // holds a token during a membership change or transfer
	triggers transferTriggers

	reloading   sync.Mutex   // see reconfigure
	replacing   sync.Mutex   // see replaceIfExited
	leaderLost  atomic.Int64 // when, in nanoseconds since 1970
	settledTerm atomic.Uint64
}

// Open opens the log. Raft starts with Start. It returns a *boltfile.DamagedError if the log is damaged.
func Open(cfg Config) (*Raft, error) {
	r := &Raft{
		cfg: cfg, started: make(chan struct{}), ended: make(chan struct{}),
		changing: make(chan struct{}, 1),
	}
	r.leaderLost.Store(time.Now().UnixNano())
	cfg.Log.Snapshot = r.durable
	cfg.Log.Stored = func(index uint64, size int) {
		r.size.add(index, size)
		r.written.set(index)
	}
	var err error
	cfg.Log.Leads = func() bool {
		select {
		case <-r.started:
			return r.Leading()
		default:
			return false
		}
	}
	if r.Log, err = raftlog.Open(cfg.Log); err != nil {
		return nil, err
	}
	r.cache = &logCache{Store: r.Log}
	return r, nil
}

// Ended returns a channel that closes when Raft has ended.
func (r *Raft) Ended() <-chan struct{} { return r.ended }

// durable returns the index and term of the state's newest snapshot, which is the state itself.
func (r *Raft) durable() (index, term uint64) {
	list, err := r.cfg.State.Snapshots().List()
	if err != nil || len(list) == 0 {
		return 0, 0
	}
	return list[0].Index, list[0].Term
}

// HasExistingState reports whether the log or the state has entries.
func (r *Raft) HasExistingState() (bool, error) {
	used, err := raft.HasExistingState(r.cache, r.Log, r.cfg.State.Snapshots())
	if err != nil {
		return false, fmt.Errorf("read the raft log: %w", err)
	}
	return used, nil
}

func (r *Raft) raftConfig(id model.NodeID) *raft.Config {
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(id)
	cfg.HeartbeatTimeout, cfg.ElectionTimeout = r.cfg.Timeout, r.cfg.Timeout
	cfg.LeaderLeaseTimeout = r.cfg.Timeout * 3 / 4 // almost twice the longest pause between heartbeats
	cfg.CommitTimeout = commitTimeout
	cfg.MaxAppendEntries = MaxAppend
	cfg.BatchApplyCh = true
	cfg.TrailingLogs = r.cfg.TrailingLogs
	cfg.SnapshotInterval = snapshotInterval
	cfg.SnapshotThreshold = min(snapshotThreshold, r.cfg.TrailingLogs)
	cfg.NoSnapshotRestoreOnStart = true // the state file is never older than its own snapshot
	cfg.ShutdownOnRemove = false        // a removed node must be able to report its removal
	cfg.NoLegacyTelemetry = true
	cfg.Logger = newLogger(r.cfg.Logger)
	return cfg
}

// Bootstrap stores the first configuration. A process that is killed meanwhile may leave a log with a term and no
// configuration, which Raft would refuse for ever (hashicorp/raft v1.7.3, BootstrapCluster). Bootstrap returns
// raft.ErrCantBootstrap if this node is in a cluster already.
func (r *Raft) Bootstrap(servers []raft.Server) error {
	if r.LastIndex() == 0 && r.CurrentTerm() == 1 {
		if err := r.Log.SetTerm(0); err != nil {
			return err
		}
	}
	return r.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
}

// Start starts Raft on a port.
func (r *Raft) Start(id model.NodeID, port *transport.Port) error {
	defer close(r.started) // Raft's goroutines begin before r.Raft is set
	r.id, r.port = raft.ServerID(id), port
	cfg := r.raftConfig(id)
	r.Transport = newTransport(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: addresses{r}, Stream: &stream{Listener: port.Listener(transport.ProtoRaft), raft: r},
		MaxPool: poolPerPeer, MaxRPCsInFlight: 2, Timeout: r.RPCTimeout(),
		Logger: cfg.Logger, MsgpackUseNewTimeFormat: true,
	}), newPipelines(&r.written, r.cfg.Timeout))
	r.Transport.tasks, r.Transport.state, r.Transport.failed = &r.Tasks, r.cfg.State, r.Log.Failed
	r.Transport.retryInterval = min(r.cfg.Timeout/4, 250*time.Millisecond)
	r.Transport.answers, r.Transport.drop = r.cfg.Answers, port.Drop
	r.Transport.idleTimeout = r.RPCTimeout()
	r.Transport.leads = func(id model.NodeID, term uint64) bool {
		<-r.started
		_, member := r.Server(id)
		return member && r.Leading() && r.CurrentTerm() == term
	}
	var err error
	r.Raft, err = raft.NewRaft(cfg, r.cfg.State, r.cache, r.Log, r.cfg.State.Snapshots(), r.Transport)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	// The observer runs in Raft's own goroutine and must not block.
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if now, ok := o.Data.(raft.LeaderObservation); ok {
			if now.LeaderID == "" {
				r.leaderLost.Store(time.Now().UnixNano())
			}
			r.LeaderChange.Notify()
		}
		if peer, ok := o.Data.(raft.PeerObservation); ok {
			r.triggers.observe(o.Raft, peer)
		}
		return false
	}))
	return nil
}

// Run carries Raft's messages and bounds its log until ctx ends.
func (r *Raft) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.Transport.run(ctx) })
	group.Go(func() error { return r.watchLogSize(ctx) })
	group.Go(func() error { return r.slowHeartbeats(ctx) })
	return group.Wait()
}

// slowHeartbeats halves the number of heartbeats that this node sends as leader. By default, Raft sends each follower
// five to ten heartbeats per election timeout, which was most of an idle leader's work.
func (r *Raft) slowHeartbeats(ctx context.Context) error {
	for led := false; ; {
		change := r.LeaderChange.Wait()
		if leads := r.Leading(); leads != led {
			led = leads
			timeout := r.cfg.Timeout
			if leads {
				timeout *= 2
			}
			err := r.reconfigure(func(cfg *raft.ReloadableConfig) {
				cfg.HeartbeatTimeout, cfg.ElectionTimeout = timeout, timeout
			})
			if err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-change:
		}
	}
}

// reconfigure changes some of Raft's settings. ReloadConfig replaces all, so concurrent calls would undo each other.
func (r *Raft) reconfigure(change func(*raft.ReloadableConfig)) error {
	r.reloading.Lock()
	defer r.reloading.Unlock()
	cfg := r.ReloadableConfig()
	change(&cfg)
	return r.ReloadConfig(cfg)
}

// Shutdown stops Raft; a second call does nothing. When the disk under the log hangs, Raft hangs too. Shutdown then
// returns an error without waiting longer, so that the process can end.
func (r *Raft) Shutdown() error {
	select {
	case <-r.ended:
		return nil
	default:
	}
	defer close(r.ended)
	if r.Raft == nil {
		return nil
	}
	r.Transport.cancelRetries()
	done := make(chan error, 1)
	stopped := r.Raft.Shutdown()
	go func() { done <- stopped.Error() }()
	defer r.LeaderChange.Notify()
	select {
	case err := <-done:
		return err
	case <-time.After(hangTimeout):
		r.hung.Store(true)
		return errors.New("a write to the raft log hangs; stopping without it")
	}
}

// Wait waits for the tasks, after Shutdown. It gives up on calls of Raft that hang.
func (r *Raft) Wait() {
	tasks := r.Tasks.Close()
	if r.hung.Load() {
		return
	}
	select {
	case <-tasks:
	case <-time.After(hangTimeout):
		r.cfg.Logger.Warn("a call to raft hangs; stopping anyway")
	}
}

// Close stops Raft if it runs, and closes its transport and log.
func (r *Raft) Close() {
	_ = r.Shutdown()
	if r.Transport != nil {
		r.Transport.close()
	}
	if r.hung.Load() {
		return
	}
	closed := make(chan error, 1)
	go func() { closed <- r.Log.Close() }()
	select {
	case <-closed:
	case <-time.After(hangTimeout): // the disk hangs, though Raft has ended
	}
}

// RPCTimeout is how long a call between nodes may make no progress.
func (r *Raft) RPCTimeout() time.Duration { return max(minRPCTimeout, 3*r.cfg.Timeout) }

// Leader returns the node that leads, as far as this node knows.
func (r *Raft) Leader() (model.NodeID, bool) {
	_, id := r.LeaderWithID()
	return model.NodeID(id), id != ""
}

// Leading reports whether this node leads.
func (r *Raft) Leading() bool { return r.State() == raft.Leader }

// WhileLeads returns a context that ends when the leader is no longer the given one. A call to a leader that has gone
// silent may hang for seconds after another one was elected.
func (r *Raft) WhileLeads(ctx context.Context, leader model.NodeID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for {
			change := r.LeaderChange.Wait()
			if now, _ := r.Leader(); now != leader {
				return
			}
			select {
			case <-change:
			case <-ctx.Done():
				return
			}
		}
	}()
	return ctx, cancel
}

// Leaderless returns for how long no leader has been known; 0 when one is.
func (r *Raft) Leaderless() time.Duration {
	if _, known := r.Leader(); known {
		return 0
	}
	return time.Since(time.Unix(0, r.leaderLost.Load()))
}

// Committed returns the last committed configuration and its index. Raft refuses a change that names an older index.
// GetConfiguration never returns the index (hashicorp/raft v1.7.3).
func (r *Raft) Committed() (servers []raft.Server, index uint64) {
	list, err := r.cfg.State.Snapshots().List()
	if err != nil || len(list) == 0 {
		return nil, 0
	}
	return list[0].Configuration.Servers, list[0].ConfigurationIndex
}

// Servers returns the configuration, which may include a change that isn't committed yet.
func (r *Raft) Servers() []raft.Server {
	f := r.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return slices.Clone(f.Configuration().Servers) // the library's own slice must not be changed
}

// Server returns a member of the configuration.
func (r *Raft) Server(id model.NodeID) (raft.Server, bool) {
	servers := r.Servers()
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == raft.ServerID(id) })
	if i < 0 {
		return raft.Server{}, false
	}
	return servers[i], true
}

// LastPosition returns the term and the last entry of this node's log.
func (r *Raft) LastPosition() (Position, error) {
	var last raft.Log
	if index := r.LastIndex(); index > 0 {
		if err := r.cache.GetLog(index, &last); err != nil {
			return Position{}, err
		}
	}
	return Position{Term: r.CurrentTerm(), LastTerm: last.Term, LastIndex: last.Index}, nil
}

// SettleTerm waits, once per term, until an entry of the term is committed and applied. Until then a new leader doesn't
// know what the leader before it has committed. SettleTerm returns raft.ErrLeadershipLost if the term has ended.
func (r *Raft) SettleTerm(ctx context.Context, term uint64) error {
	if r.settledTerm.Load() == term {
		return nil
	}
	if r.cfg.State.WaitsForSpace() { // barriers would fill Raft's queue of entries to apply
		return errors.New("the leader's disk is full")
	}
	if err := r.Await(ctx, r.Barrier(hangTimeout)); err != nil {
		return err
	}
	if r.CurrentTerm() != term {
		return raft.ErrLeadershipLost
	}
	r.settledTerm.Store(term)
	return nil
}

// LastVisible returns the newest command or configuration at or before index. Raft doesn't pass no-ops and barriers to
// the state, so a wait for their index might never end.
//
// If an entry is no longer in the log, a snapshot has replaced it meanwhile. The state holds all entries that a
// snapshot covers, so the state's current index is enough. Raft's own AppliedIndex can't be used: it moves before
// entries are applied.
func (r *Raft) LastVisible(index uint64) uint64 {
	applied := r.cfg.State.AppliedIndex()
	for i := index; i > applied; i-- {
		var l raft.Log
		if err := r.cache.GetLog(i, &l); err != nil {
			return r.cfg.State.AppliedIndex()
		}
		if l.Type == raft.LogCommand || l.Type == raft.LogConfiguration {
			return i
		}
	}
	return applied
}
