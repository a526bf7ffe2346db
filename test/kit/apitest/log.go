package apitest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/fsm"
	"pier/internal/late"
	"pier/internal/model"
)

// entries holds the last log index that the cluster has assigned. Its lock also guards the Log of every node.
type entries struct {
	mu    sync.Mutex
	index uint64
}

// Log stands in for Raft on one node. It applies each command to the states of all nodes, in the same order. It is safe
// for concurrent use.
type Log struct {
	node    *Node
	entries *entries

	// alone is set while the node has no quorum.
	alone      bool
	aloneSince time.Time
	// servesStale lets reads fall back to the local state while the node is alone.
	servesStale atomic.Bool
	hasLease    atomic.Bool

	// While lagging is set, the commands of other nodes wait in backlog instead of being applied.
	lagging bool
	backlog []*raft.Log
}

func noQuorum() error {
	return &model.UnavailableError{Reason: "no quorum", RetryAfter: 2 * time.Second}
}

// Propose applies a command on this node and on all nodes that aren't lagging, and returns the command's result or
// error. It returns a *model.UnavailableError if the node has no quorum.
func (l *Log) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if err := late.Confirm(ctx, time.Time{}); err != nil {
		return nil, err
	}

	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()

	if l.alone {
		return nil, noQuorum()
	}

	l.entries.index++
	index := l.entries.index
	data, err := fsm.Encode(fsm.CommandID{Node: l.node.ID, Epoch: 1, Seq: index}, cmd)
	if err != nil {
		return nil, err
	}

	entry := &raft.Log{
		Index:      index,
		Term:       1,
		Type:       raft.LogCommand,
		Data:       data,
		AppendedAt: time.UnixMilli(l.node.fixture.LogEpoch + int64(index)),
	}
	for _, n := range l.node.fixture.Nodes {
		n.Log.backlog = append(n.Log.backlog, entry)
		if n.Log != l && !n.Log.lagging {
			n.Log.flush()
		}
	}

	return fsm.DecodeResult(l.flush())
}

// AllowBackups stores a Raft configuration in each node's state, which a copy of that state needs.
func (f *Fixture) AllowBackups() {
	f.entries.mu.Lock()
	defer f.entries.mu.Unlock()

	f.entries.index++
	for _, n := range f.Nodes {
		n.Log.flush()
		n.State.StoreConfiguration(f.entries.index, raft.Configuration{})
	}
}

// Current brings the node's state up to date. It returns a *model.UnavailableError if the node has no quorum.
func (l *Log) Current(context.Context) error {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	if l.alone {
		return noQuorum()
	}
	l.flush()
	return nil
}

// flush applies the backlog, and returns the encoded result of the last command.
func (l *Log) flush() (last []byte) {
	for _, entry := range l.backlog {
		last, _ = l.node.State.Apply(entry).([]byte)
	}
	l.backlog = nil
	return last
}

// Lag makes the node fall behind. From now on, it catches up only when it calls Current or Propose.
func (l *Log) Lag() {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	l.lagging = true
}

// SetAlone makes the node lose its quorum if alone is true, and regain it if alone is false. Without a quorum, Propose
// and Current fail.
func (l *Log) SetAlone(alone bool) {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()

	l.alone = alone
	l.aloneSince = time.Now()
}

// CurrentAtStandstill returns cause, because the disks of these nodes never fail.
func (l *Log) CurrentAtStandstill(_ context.Context, cause error, _ func([]byte) bool) error {
	return cause
}

// AwaitLease catches up for the node's first lease, which then never ends. It always succeeds, so a node that is alone
// behaves as in the first seconds without a quorum.
func (l *Log) AwaitLease(ctx context.Context) error {
	if !l.hasLease.Load() && l.Current(ctx) == nil {
		l.hasLease.Store(true)
	}
	return nil
}

// ServeStale does what the setting serve-stale does.
func (l *Log) ServeStale() { l.servesStale.Store(true) }

// ServesStale reports whether ServeStale has been called.
func (l *Log) ServesStale() bool { return l.servesStale.Load() }

// Leading always returns false, so that no node runs the leader's background jobs.
func (l *Log) Leading() bool { return false }

// Leaderless returns how long the node has been without a quorum.
func (l *Log) Leaderless() time.Duration {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	if !l.alone {
		return 0
	}
	return time.Since(l.aloneSince)
}

// NextIndex reserves a log index for an entry that the test applies directly to a state.
func (l *Log) NextIndex() uint64 {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	l.entries.index++
	return l.entries.index
}

// BlockingLog is a Log that holds back all proposals until the test closes the Open channel.
type BlockingLog struct {
	*Log
	// Came counts the calls of Propose, including those that are still blocked.
	Came atomic.Int32
	Open chan struct{}
}

// Propose waits until Open is closed, and then returns the result or error of Log.Propose.
func (l *BlockingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.Came.Add(1)
	<-l.Open
	return l.Log.Propose(ctx, cmd)
}

// BlockLog makes the node's proposals block until the test closes the Open channel of the returned log.
func (n *Node) BlockLog() *BlockingLog {
	log := &BlockingLog{Log: n.Log, Open: make(chan struct{})}
	n.UseLog(log)
	return log
}
