package raftnet

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// maxAppendsInFlight is how many appends a pipeline sends before it waits for a response. A client links several layers
// at once, and each commit is announced in an append of its own. With Raft's default of 2, they wait for each other.
const maxAppendsInFlight = 8

// lastIndex tracks the index of the newest entry in this node's log, so that idle pipelines can wait for a new entry.
type lastIndex struct {
	index   atomic.Uint64
	changed Signal
	// transferring is true during a leadership transfer. Pipelines must not wait then, because Raft gives them little time
	// to bring the new leader up to date.
	transferring atomic.Bool
}

func (l *lastIndex) set(index uint64) {
	l.index.Store(index)
	l.changed.Notify()
}

// after returns a channel that is closed as soon as the log has an entry beyond index, or a leadership transfer is in
// progress. It may also be closed earlier.
func (l *lastIndex) after(index uint64) <-chan struct{} {
	changed := l.changed.Wait()
	if l.index.Load() > index || l.transferring.Load() {
		l.changed.Notify()
	}

	return changed
}

// beginTransfer wakes all pipelines for a leadership transfer, and keeps them from waiting until done is called.
func (l *lastIndex) beginTransfer() (done func()) {
	l.transferring.Store(true)
	l.changed.Notify()

	return func() { l.transferring.Store(false) }
}

// boundedPipeline wraps one of Raft's replication pipelines to solve two problems.
//
// First, it closes the pipeline as soon as an append is rejected or times out. At that point Raft stops reading
// responses before it stops sending, so a sender with a full pipeline would block forever. The follower would get
// no more entries, and this node couldn't shut down (hashicorp/raft v1.7.3, pipelineReplicate; issue 612).
//
// Second, it lets an idle leader sleep. Raft sends each follower an append every CommitTimeout, so that followers learn
// about commits quickly. The wrapper skips appends that only repeat the previous one, and produces no response for
// them. This doesn't affect the leader's lease, which relies on heartbeats that are sent outside of the pipeline.
type boundedPipeline struct {
	raft.AppendPipeline
	log       *lastIndex
	interval  time.Duration // the minimum time between two identical appends
	responses chan raft.AppendFuture
	ended     chan struct{}
	end       func() // closes ended; safe to call more than once

	sent    appendSummary // the last append that was actually sent
	sentAt  time.Time
	skipped int // number of appends skipped since sentAt
}

// maxSkips is the number of consecutive skipped appends after which each further skip sleeps for a millisecond. During
// a leadership transfer, Raft issues appends in a tight loop until the follower responds, which would otherwise keep a
// CPU core busy (hashicorp/raft v1.7.3, leadershipTransfer).
const maxSkips = 100

// appendSummary is what an append tells a follower about the leader: its term, the index and term of the last entry
// sent, and the commit index.
type appendSummary struct{ term, index, indexTerm, commit uint64 }

func summaryOf(request *raft.AppendEntriesRequest) appendSummary {
	summary := appendSummary{
		term:      request.Term,
		index:     request.PrevLogEntry,
		indexTerm: request.PrevLogTerm,
		commit:    request.LeaderCommitIndex,
	}

	if len(request.Entries) > 0 {
		last := request.Entries[len(request.Entries)-1]
		summary.index = last.Index
		summary.indexTerm = last.Term
	}

	return summary
}

// redundant reports whether an append only repeats one that was sent less than p.interval ago.
func (p *boundedPipeline) redundant(request *raft.AppendEntriesRequest, now time.Time) bool {
	return len(request.Entries) == 0 && summaryOf(request) == p.sent && now.Sub(p.sentAt) < p.interval
}

// waitUntilDue holds back a redundant append, and returns true once it is due to be sent anyway. It returns false as
// soon as Raft may have something new to send. The wait must be limited, because Raft can't notice a loss of leadership
// while it is blocked here.
func (p *boundedPipeline) waitUntilDue(request *raft.AppendEntriesRequest) bool {
	// There is no signal for commits, so Raft has to keep polling while an entry is uncommitted.
	if request.LeaderCommitIndex < request.PrevLogEntry {
		return false
	}

	due := time.NewTimer(time.Until(p.sentAt.Add(p.interval)))
	defer due.Stop()

	select {
	case <-p.log.after(request.PrevLogEntry):
		return false
	case <-p.ended:
		return false
	case <-due.C:
		return true
	}
}

// AppendEntries sends an append, unless it is redundant and can be skipped. For a skipped append it returns a nil
// future, which Raft ignores. Raft never calls this method concurrently.
func (p *boundedPipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.redundant(args, time.Now()) && !p.waitUntilDue(args) {
		p.skipped++
		if p.skipped > maxSkips {
			time.Sleep(time.Millisecond)
		}
		return nil, nil
	}

	limitSize(args)
	p.sent = summaryOf(args)
	p.sentAt = time.Now()
	p.skipped = 0

	return p.AppendPipeline.AppendEntries(args, resp)
}

// Consumer returns a channel with the follower's responses, up to and including the first rejection.
func (p *boundedPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// forwardResponses passes the follower's responses on to Raft. After a rejection it closes the pipeline, which unblocks
// a sender that is waiting for a free slot or for a new entry.
func (p *boundedPipeline) forwardResponses() {
	defer func() { _ = p.Close() }()

	for {
		var future raft.AppendFuture
		select {
		case future = <-p.AppendPipeline.Consumer():
		case <-p.ended:
			return
		}

		accepted := future.Response().Success
		select {
		case p.responses <- future:
		case <-p.ended:
			return
		}

		if !accepted {
			return
		}
	}
}

// Close closes the pipeline and unblocks its sender. It is safe to call more than once.
func (p *boundedPipeline) Close() error {
	p.end()
	return p.AppendPipeline.Close()
}

// pipelines is the set of open pipelines. They must all be closed before Raft is shut down, because the shutdown waits
// for their appends.
type pipelines struct {
	log      *lastIndex
	interval time.Duration

	mu         sync.Mutex
	open       map[*boundedPipeline]struct{} // nil once end has been called
	forwarders sync.WaitGroup
}

func newPipelines(log *lastIndex, interval time.Duration) *pipelines {
	return &pipelines{log: log, interval: interval, open: make(map[*boundedPipeline]struct{})}
}

// add wraps a pipeline in a boundedPipeline and adds it to the set. During shutdown, it closes the pipeline and returns
// raft.ErrPipelineShutdown instead.
func (s *pipelines) add(inner raft.AppendPipeline) (raft.AppendPipeline, error) {
	pipeline := &boundedPipeline{
		AppendPipeline: inner,
		log:            s.log,
		interval:       s.interval,
		responses:      make(chan raft.AppendFuture, 1),
		ended:          make(chan struct{}),
	}
	pipeline.end = sync.OnceFunc(func() {
		close(pipeline.ended)

		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, pipeline)
	})

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.open == nil {
		return nil, errors.Join(raft.ErrPipelineShutdown, inner.Close())
	}

	s.open[pipeline] = struct{}{}
	s.forwarders.Go(pipeline.forwardResponses)
	return pipeline, nil
}

// end closes all pipelines, waits for their goroutines, and prevents new pipelines from being added.
func (s *pipelines) end() {
	s.mu.Lock()
	open := s.open
	s.open = nil
	s.mu.Unlock()

	for pipeline := range open {
		_ = pipeline.Close()
	}
	s.forwarders.Wait()
}
