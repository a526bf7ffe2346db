package apitest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/fsm"
	"pier/internal/model"
)

// entries numbers the commands of a cluster. Its lock also guards each node's Log.
type entries struct {
	mu    sync.Mutex
	index uint64
}

// Log is a node's view of the cluster's log. It applies each command to the states of all nodes, in order.
type Log struct {
	node    *Node
	entries *entries

	alone, lagging bool
	aloneSince     time.Time
	backlog        []*raft.Log
}

func noQuorum() error {
	return &model.UnavailableError{Reason: "no quorum", RetryAfter: 2 * time.Second}
}

// Propose applies a command on this node, and on all nodes that don't lag.
func (l *Log) Propose(_ context.Context, cmd fsm.Command) (fsm.Answer, error) {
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
	entry := &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data, AppendedAt: time.UnixMilli(int64(index))}
	for _, n := range l.node.fixture.Nodes {
		if n.Log.backlog = append(n.Log.backlog, entry); n.Log != l && !n.Log.lagging {
			n.Log.flush()
		}
	}
	return fsm.DecodeAnswer(l.flush())
}

// Current applies the commands that this node lacks.
func (l *Log) Current(context.Context) error {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	if l.alone {
		return noQuorum()
	}
	l.flush()
	return nil
}

// flush applies the backlog and returns the last answer.
func (l *Log) flush() (last []byte) {
	for _, entry := range l.backlog {
		last, _ = l.node.State.Apply(entry).([]byte)
	}
	l.backlog = nil
	return last
}

// Lag makes the node apply commands only when it asks for the latest state or proposes a command.
func (l *Log) Lag() {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	l.lagging = true
}

// SetAlone takes the node's quorum away, or gives it back. Without a quorum, Propose and Current fail.
func (l *Log) SetAlone(alone bool) {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	l.alone, l.aloneSince = alone, time.Now()
}

// Leading returns false, so that no node does the leader's regular work.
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

// NextIndex takes an index for an entry that the test applies to a state itself.
func (l *Log) NextIndex() uint64 {
	l.entries.mu.Lock()
	defer l.entries.mu.Unlock()
	l.entries.index++
	return l.entries.index
}

// BlockingLog counts commands, and applies none until Open is closed.
type BlockingLog struct {
	*Log
	Came atomic.Int32
	Open chan struct{}
}

// Propose waits until Open is closed.
func (l *BlockingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	l.Came.Add(1)
	<-l.Open
	return l.Log.Propose(ctx, cmd)
}

// BlockLog gives the node a BlockingLog.
func (n *Node) BlockLog() *BlockingLog {
	log := &BlockingLog{Log: n.Log, Open: make(chan struct{})}
	n.UseLog(log)
	return log
}

// CheckLevel never returns an error, because all nodes of a fixture run the same version.
func (l *Log) CheckLevel(context.Context, int) error {
	return nil
}
