package raftnet

import (
	"context"
	"errors"
	"fmt"
	"iter"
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

const (
	// minRPCTimeout is the lower bound of RPCTimeout. It is short so that Raft reconnects soon after a link recovers.
	minRPCTimeout = 3 * time.Second
	// commitTimeout is how long the leader may wait before it tells the followers about a commit.
	commitTimeout = 2 * time.Millisecond
	// poolPerPeer is the number of idle connections that Raft keeps open to each peer.
	poolPerPeer = 3

	// Every snapshotInterval, Raft takes a snapshot if the log has grown by at least snapshotThreshold entries.
	snapshotInterval  = 30 * time.Second
	snapshotThreshold = 8192

	// hangTimeout limits the wait for a disk operation or a call into Raft that might never return.
	hangTimeout = 5 * time.Second
)

// State is the state machine to which Raft applies committed entries. It is durable, and serves as its own snapshot.
type State interface {
	raft.BatchingFSM
	raft.ConfigurationStore

	// Snapshots returns a snapshot store whose newest snapshot is the state itself.
	Snapshots() raft.SnapshotStore
	// AppliedIndex returns the index of the last applied command or configuration. Raft's internal no-ops don't count.
	AppliedIndex() uint64
	// WaitsForSpace reports whether the state has stopped applying entries because the disk is full.
	WaitsForSpace() bool
}

// Config holds the settings and dependencies of a Raft instance.
type Config struct {
	// Log configures the log store. Open fills in its Snapshot, Stored and Leads fields.
	Log   raftlog.Config
	State State
	// Timeout is both the heartbeat timeout and the election timeout.
	Timeout time.Duration

	// TrailingLogs and TrailingBytes limit the number and total size of the entries that are kept after a snapshot.
	TrailingLogs  uint64
	TrailingBytes int64

	// Address returns the current host:port address of a member.
	Address func(id model.NodeID) (string, error)
	// Answers reports whether a member responds to requests outside of Raft.
	Answers func(id model.NodeID) bool
	Logger  *slog.Logger
}

// Raft bundles this node's hashicorp/raft instance with its log and its transport, and adds the methods that package
// cluster needs. Call Open, Start and Run to bring it up, and Shutdown, Wait and Close to stop it. Once started, it is
// safe for concurrent use.
type Raft struct {
	*raft.Raft // nil until Start is called
	Log        *raftlog.Store
	Transport  *Transport
	// LeaderChange is notified when the leader changes or is lost, and when Raft shuts down.
	LeaderChange Signal
	// Tasks tracks the goroutines that must finish before the log is closed; see Wait.
	Tasks Tasks

	cfg      Config
	id       raft.ServerID
	port     *transport.Port
	cache    *logCache
	size     logSizeTracker
	written  lastIndex
	progress progress
	started  chan struct{} // closed when Start returns
	ended    chan struct{} // closed when Raft has shut down and will complete no more futures
	hung     atomic.Bool   // whether Shutdown timed out because the log's disk hangs
	changing chan struct{} // a lock that is held during a membership change or a leadership transfer
	triggers transferTriggers

	reloading   sync.Mutex    // serializes calls of reconfigure
	replacing   sync.Mutex    // held while replaceIfExited probes or replaces the leader
	leaderLost  atomic.Int64  // when this node last lost its leader, as Unix time in nanoseconds
	settledTerm atomic.Uint64 // the last term for which SettleTerm succeeded
}

// Open opens the Raft log, but doesn't start Raft yet. It returns a *boltfile.DamagedError if the log is damaged.
func Open(cfg Config) (*Raft, error) {
	r := &Raft{
		cfg:      cfg,
		started:  make(chan struct{}),
		ended:    make(chan struct{}),
		changing: make(chan struct{}, 1),
	}
	r.leaderLost.Store(time.Now().UnixNano())

	cfg.Log.Snapshot = r.Durable
	cfg.Log.Stored = func(index uint64, size int) {
		r.size.add(index, size)
		r.written.set(index)
	}
	cfg.Log.Leads = func() bool {
		select {
		case <-r.started:
			return r.Leading()
		default:
			return false
		}
	}

	log, err := raftlog.Open(cfg.Log)
	if err != nil {
		return nil, err
	}

	r.Log = log
	r.cache = &logCache{Store: log}
	return r, nil
}

// Ended returns a channel that is closed when Raft has shut down.
func (r *Raft) Ended() <-chan struct{} { return r.ended }

// Durable returns the index and term of the last entry that the state has durably applied. Both are 0 if the state is
// empty, or too damaged to serve as a snapshot.
func (r *Raft) Durable() (index, term uint64) {
	snapshots, err := r.cfg.State.Snapshots().List()
	if err != nil || len(snapshots) == 0 {
		return 0, 0
	}

	return snapshots[0].Index, snapshots[0].Term
}

func (r *Raft) raftConfig(id model.NodeID) *raft.Config {
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(id)
	cfg.ShutdownOnRemove = false // A removed node keeps running, so that it can report its removal.
	cfg.NoLegacyTelemetry = true
	cfg.Logger = newLogger(r.cfg.Logger)

	cfg.HeartbeatTimeout = r.cfg.Timeout
	cfg.ElectionTimeout = r.cfg.Timeout
	cfg.LeaderLeaseTimeout = r.cfg.Timeout * 3 / 4 // This is almost twice the longest gap between heartbeats.

	cfg.CommitTimeout = commitTimeout
	cfg.MaxAppendEntries = model.MaxAppend
	cfg.BatchApplyCh = true

	cfg.TrailingLogs = r.cfg.TrailingLogs
	cfg.SnapshotInterval = snapshotInterval
	cfg.SnapshotThreshold = min(snapshotThreshold, r.cfg.TrailingLogs)
	cfg.NoSnapshotRestoreOnStart = true // The state file is the snapshot, so there is nothing to restore.

	return cfg
}

// Bootstrap stores the initial configuration of a new cluster. It returns raft.ErrCantBootstrap if this node is already
// in a cluster.
func (r *Raft) Bootstrap(servers []raft.Server) error {
	// A process that was killed during an earlier attempt may have stored a term but no configuration. Raft would then
	// refuse to bootstrap forever (hashicorp/raft v1.7.3, BootstrapCluster).
	if r.LastIndex() == 0 && r.CurrentTerm() == 1 {
		if err := r.Log.SetTerm(0); err != nil {
			return err
		}
	}

	return r.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
}

// Start starts Raft as the server with the given ID, communicating over port. The node takes no part in elections until
// Transport.AllowVotes is called. Start fails if Raft rejects its settings or can't load its stored state.
func (r *Raft) Start(id model.NodeID, port *transport.Port) error {
	// NewRaft starts goroutines before r.Raft is assigned, so callbacks that use r.Raft wait for this channel.
	defer close(r.started)

	r.id = raft.ServerID(id)
	r.port = port
	cfg := r.raftConfig(id)
	r.setUpTransport(cfg)

	var err error
	r.Raft, err = raft.NewRaft(cfg, r.cfg.State, r.cache, r.Log, r.cfg.State.Snapshots(), r.Transport)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}

	r.RegisterObserver(raft.NewObserver(nil, false, r.observe))
	return nil
}

// setUpTransport creates r.Transport on top of the cluster port.
func (r *Raft) setUpTransport(cfg *raft.Config) {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider:   addresses{r},
		Stream:                  &stream{Listener: r.port.Listener(transport.ProtoRaft), raft: r},
		MaxPool:                 poolPerPeer,
		MaxRPCsInFlight:         maxAppendsInFlight,
		Timeout:                 r.RPCTimeout(),
		Logger:                  cfg.Logger,
		MsgpackUseNewTimeFormat: true,
	})

	t := newTransport(network, newPipelines(&r.written, r.cfg.Timeout))
	t.tasks = &r.Tasks
	t.state = r.cfg.State
	t.log = r.cache
	t.failed = r.Log.Failed
	t.answers = r.cfg.Answers
	t.drop = r.port.Drop
	t.retryInterval = min(r.cfg.Timeout/4, 250*time.Millisecond)
	t.idleTimeout = r.RPCTimeout()
	t.leads = func(id model.NodeID, term uint64) bool {
		<-r.started
		_, isMember := r.Server(id)
		return isMember && r.Leading() && r.CurrentTerm() == term
	}

	r.Transport = t
}

// observe reacts to changes of the leader and of the peers. It is registered as an observer's filter, so it runs in
// Raft's own goroutine and must not block. It always returns false, because the observer has no channel.
func (r *Raft) observe(observation *raft.Observation) bool {
	switch change := observation.Data.(type) {
	case raft.LeaderObservation:
		if change.LeaderID == "" {
			r.leaderLost.Store(time.Now().UnixNano())
		}
		r.LeaderChange.Notify()
	case raft.PeerObservation:
		r.triggers.observe(observation.Raft, change)
	}

	return false
}

// Run delivers incoming messages to Raft and keeps the log within its size limit, until ctx is canceled. It fails only
// if Raft rejects a change to its timeouts.
func (r *Raft) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.Transport.run(ctx) })
	group.Go(func() error { return r.watchLogSize(ctx) })
	group.Go(func() error { return r.slowHeartbeats(ctx) })
	return group.Wait()
}

// slowHeartbeats doubles the timeouts while this node is the leader, which halves the number of heartbeats that it
// sends. Raft sends each follower five to ten heartbeats per timeout, and that is most of an idle leader's work.
func (r *Raft) slowHeartbeats(ctx context.Context) error {
	wasLeading := false
	for {
		leaderChanged := r.LeaderChange.Wait()

		if leading := r.Leading(); leading != wasLeading {
			wasLeading = leading
			timeout := r.cfg.Timeout
			if leading {
				timeout *= 2
			}

			err := r.reconfigure(func(cfg *raft.ReloadableConfig) {
				cfg.HeartbeatTimeout = timeout
				cfg.ElectionTimeout = timeout
			})
			if err != nil {
				return err
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-leaderChanged:
		}
	}
}

// reconfigure changes some of Raft's settings at run time. It holds a lock because ReloadConfig replaces all settings
// at once, so concurrent changes would overwrite each other.
func (r *Raft) reconfigure(change func(*raft.ReloadableConfig)) error {
	r.reloading.Lock()
	defer r.reloading.Unlock()

	cfg := r.ReloadableConfig()
	change(&cfg)
	return r.ReloadConfig(cfg)
}

// Shutdown stops Raft. Calling it again afterwards does nothing. If the log's disk hangs, Raft can't stop; Shutdown
// then returns an error after five seconds, so that the process can still exit.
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
	future := r.Raft.Shutdown()
	defer r.LeaderChange.Notify()

	done := make(chan error, 1)
	go func() { done <- future.Error() }()

	select {
	case err := <-done:
		return err
	case <-time.After(hangTimeout):
		r.hung.Store(true)
		return errors.New("a write to the raft log hangs; shutting down without waiting for it")
	}
}

// Wait waits for the goroutines in r.Tasks to finish. Call it after Shutdown. It gives up after five seconds, in case a
// task is stuck in a call into Raft.
func (r *Raft) Wait() {
	tasksDone := r.Tasks.Close()
	if r.hung.Load() {
		return
	}

	select {
	case <-tasksDone:
	case <-time.After(hangTimeout):
		r.cfg.Logger.Warn("a call to raft hangs; stopping anyway")
	}
}

// Close stops Raft if it is still running, and closes its transport and its log. If the disk hangs, Close leaves the
// log open instead of blocking.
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
	case <-time.After(hangTimeout): // The disk can hang even though Raft has shut down cleanly.
	}
}

// RPCTimeout returns how long a request to another node may go without making progress before it fails.
func (r *Raft) RPCTimeout() time.Duration { return max(minRPCTimeout, 3*r.cfg.Timeout) }

// Leader returns the ID of the current leader, or false if this node doesn't know of a leader.
func (r *Raft) Leader() (model.NodeID, bool) {
	_, id := r.LeaderWithID()
	return model.NodeID(id), id != ""
}

// Leading reports whether this node is the leader.
func (r *Raft) Leading() bool { return r.State() == raft.Leader }

// WhileLeads returns a context that is canceled as soon as the given node is no longer the leader. Without it, a
// request to an unresponsive leader could hang for seconds after a new leader has been elected.
func (r *Raft) WhileLeads(ctx context.Context, leader model.NodeID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)

	go func() {
		defer cancel()
		for {
			leaderChanged := r.LeaderChange.Wait()
			if current, _ := r.Leader(); current != leader {
				return
			}

			select {
			case <-leaderChanged:
			case <-ctx.Done():
				return
			}
		}
	}()

	return ctx, cancel
}

// Leaderless returns how long this node has been without a leader, or 0 if it currently has one.
func (r *Raft) Leaderless() time.Duration {
	if _, hasLeader := r.Leader(); hasLeader {
		return 0
	}

	return time.Since(time.Unix(0, r.leaderLost.Load()))
}

// Committed returns the servers in the last committed configuration, and that configuration's log index. Passing the
// index to a membership change makes Raft reject the change if the configuration has changed since.
//
// Both values come from the state machine, because GetConfiguration never returns the index (hashicorp/raft v1.7.3).
func (r *Raft) Committed() (servers []raft.Server, index uint64) { return CommittedIn(r.cfg.State) }

// CommittedIn is like Raft.Committed, but needs only the state.
func CommittedIn(state State) (servers []raft.Server, index uint64) {
	snapshots, err := state.Snapshots().List()
	if err != nil || len(snapshots) == 0 {
		return nil, 0
	}

	return snapshots[0].Configuration.Servers, snapshots[0].ConfigurationIndex
}

// Servers returns the servers in the latest configuration, which may not be committed yet. The slice is a copy, so the
// caller may modify it.
func (r *Raft) Servers() []raft.Server {
	future := r.GetConfiguration()
	if future.Error() != nil {
		return nil
	}

	return slices.Clone(future.Configuration().Servers)
}

// Server looks up a node in the latest configuration. It returns false if the node isn't a member.
func (r *Raft) Server(id model.NodeID) (raft.Server, bool) {
	for _, server := range r.Servers() {
		if server.ID == raft.ServerID(id) {
			return server, true
		}
	}

	return raft.Server{}, false
}

// LastPosition returns this node's current term, and the term and index of its last log entry. It fails if that entry
// can't be read.
func (r *Raft) LastPosition() (Position, error) {
	var last raft.Log
	if index := r.LastIndex(); index > 0 {
		if err := r.cache.GetLog(index, &last); err != nil {
			return Position{}, err
		}
	}

	return Position{Term: r.CurrentTerm(), LastTerm: last.Term, LastIndex: last.Index}, nil
}

// SettleTerm waits until the leader has committed and applied an entry of the given term. Until then, a new leader
// doesn't know which entries its predecessor committed. After the first success in a term, SettleTerm returns
// immediately.
//
// SettleTerm returns raft.ErrLeadershipLost if the term is over, and also fails if the disk is full.
func (r *Raft) SettleTerm(ctx context.Context, term uint64) error {
	if r.settledTerm.Load() == term {
		return nil
	}

	// While nothing is being applied, barriers would only fill up Raft's apply queue.
	if r.cfg.State.WaitsForSpace() {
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

// HasOldEntryAfter reports whether the leader's log has an entry after the given index that it appended longer ago than
// age. An entry whose age the leader's own clock can't tell, because it is from another term or gone, counts as old.
func (r *Raft) HasOldEntryAfter(index uint64, age time.Duration) bool {
	if index >= r.LastIndex() {
		return false
	}

	var next raft.Log
	if !r.cache.getCached(index+1, &next) {
		return true
	}

	return next.Term != r.CurrentTerm() || time.Since(next.AppendedAt) > age
}

// LastVisible returns the index that the state must reach before a read, given a commit index. The result is the index
// of the newest command or configuration up to the commit index, or the state's applied index if that is higher.
//
// Raft doesn't pass no-ops and barriers to the state, so waiting for the commit index itself might take forever. Raft's
// own AppliedIndex can't be used either, because it advances before the entries are actually applied.
func (r *Raft) LastVisible(index uint64) uint64 {
	applied := r.cfg.State.AppliedIndex()
	for i := index; i > applied; i-- {
		var entry raft.Log
		if err := r.cache.GetLog(i, &entry); err != nil {
			// A snapshot has replaced the entry in the meantime, so the state already includes it.
			return r.cfg.State.AppliedIndex()
		}

		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration {
			return i
		}
	}

	return applied
}

// EntriesAfter yields the entries of this node's log that follow the given index, whether or not they are committed. It
// stops after an entry that can't be read.
func (r *Raft) EntriesAfter(index uint64) iter.Seq2[*raft.Log, error] {
	return func(yield func(*raft.Log, error) bool) {
		last := r.LastIndex()

		for i := index + 1; i <= last; i++ {
			entry := new(raft.Log)
			err := r.cache.GetLog(i, entry)
			if !yield(entry, err) || err != nil {
				return
			}
		}
	}
}
