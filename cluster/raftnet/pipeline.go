package raftnet

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// lastIndex is the newest entry in this node's log. Pipelines wait for the next one.
type lastIndex struct {
	index   atomic.Uint64
	changed Signal
	// transferring is set during a transfer of leadership: Raft then gives the pipelines little time to finish.
	transferring atomic.Bool
}

func (l *lastIndex) set(index uint64) {
	l.index.Store(index)
	l.changed.Notify()
}

// after returns a channel that closes when the log has an entry after index.
func (l *lastIndex) after(index uint64) <-chan struct{} {
	changed := l.changed.Wait()
	if l.index.Load() > index || l.transferring.Load() {
		l.changed.Notify()
	}
	return changed
}

// beginTransfer wakes the pipelines and keeps them from waiting until done is called.
func (l *lastIndex) beginTransfer() (done func()) {
	l.transferring.Store(true)
	l.changed.Notify()
	return func() { l.transferring.Store(false) }
}

// boundedPipeline closes at the first refused append. An append without an answer within the transport's timeout counts
// as refused. After a refusal, Raft stops reading the answers before it stops sending. Without the close, a sender with
// two appends in flight would wait for room for ever: the follower would get no more entries, and this node couldn't
// stop (hashicorp/raft v1.7.3, pipelineReplicate; issue 612).
//
// It also lets an idle leader sleep. Raft makes an append per follower in each CommitTimeout, so that followers learn
// soon what is committed. An append that repeats the last one isn't sent, and has no answer. The leader's lease doesn't
// depend on appends, but on heartbeats, which don't use pipelines.
type boundedPipeline struct {
	raft.AppendPipeline
	log       *lastIndex    // the log that is sent
	interval  time.Duration // between appends that repeat the last one
	responses chan raft.AppendFuture
	ended     chan struct{}
	end       func() // closes ended, once

	sent   appendSummary
	sentAt time.Time
	// skipped counts the appends that weren't sent, since the last one that was.
	skipped int
}

// maxSkips is the number of skipped appends in a row after which each further one takes a millisecond. During a
// transfer of leadership, Raft asks for appends without a pause until the follower has answered. That would keep a
// processor busy (hashicorp/raft v1.7.3, leadershipTransfer).
const maxSkips = 100

// appendSummary is what a follower knows of the leader's log after an append.
type appendSummary struct{ term, index, indexTerm, commit uint64 }

func summaryOf(a *raft.AppendEntriesRequest) appendSummary {
	s := appendSummary{a.Term, a.PrevLogEntry, a.PrevLogTerm, a.LeaderCommitIndex}
	if len(a.Entries) > 0 {
		last := a.Entries[len(a.Entries)-1]
		s.index, s.indexTerm = last.Index, last.Term
	}
	return s
}

// redundant reports whether an append repeats the last one, and the interval isn't over.
func (p *boundedPipeline) redundant(a *raft.AppendEntriesRequest, now time.Time) bool {
	return len(a.Entries) == 0 && summaryOf(a) == p.sent && now.Sub(p.sentAt) < p.interval
}

// waitUntilDue waits for a new log entry. It returns true if the interval ends first, so that the repeated append is
// due. The wait is limited because Raft can't notice during it that this node no longer leads.
func (p *boundedPipeline) waitUntilDue(a *raft.AppendEntriesRequest) bool {
	if a.LeaderCommitIndex < a.PrevLogEntry {
		return false // an entry isn't committed yet: Raft must call again, since no signal reports a commit
	}
	interval := time.NewTimer(time.Until(p.sentAt.Add(p.interval)))
	defer interval.Stop()
	select {
	case <-p.log.after(a.PrevLogEntry):
		return false
	case <-p.ended:
		return false
	case <-interval.C:
		return true
	}
}

// AppendEntries sends an append. An append that repeats the last one is sent only if no new log entry arrives within
// the interval. Raft makes one call at a time, and ignores the returned future.
func (p *boundedPipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.redundant(args, time.Now()) && !p.waitUntilDue(args) {
		if p.skipped++; p.skipped > maxSkips {
			time.Sleep(time.Millisecond)
		}
		return nil, nil
	}
	limitSize(args)
	p.sent, p.sentAt, p.skipped = summaryOf(args), time.Now(), 0
	return p.AppendPipeline.AppendEntries(args, resp)
}

// Consumer returns the answers up to the first refusal.
func (p *boundedPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// forwardResponses passes the answers to Raft, and ends the pipeline after a refusal: this wakes a sender that waits for
// room or for an entry.
func (p *boundedPipeline) forwardResponses() {
	defer func() { _ = p.Close() }()
	for {
		select {
		case answer := <-p.AppendPipeline.Consumer():
			accepted := answer.Response().Success
			select {
			case p.responses <- answer:
			case <-p.ended:
				return
			}
			if !accepted {
				return
			}
		case <-p.ended:
			return
		}
	}
}

// Close may be called more than once.
func (p *boundedPipeline) Close() error {
	p.end()
	return p.AppendPipeline.Close()
}

// pipelines has all open pipelines. They must be closed before Raft's shutdown, which waits for their appends.
type pipelines struct {
	log      *lastIndex
	interval time.Duration

	mu         sync.Mutex
	open       map[*boundedPipeline]struct{} // nil after the end
	forwarders sync.WaitGroup
}

func newPipelines(log *lastIndex, interval time.Duration) *pipelines {
	return &pipelines{log: log, interval: interval, open: make(map[*boundedPipeline]struct{})}
}

func (s *pipelines) add(p raft.AppendPipeline) (raft.AppendPipeline, error) {
	b := &boundedPipeline{
		AppendPipeline: p, log: s.log, interval: s.interval,
		responses: make(chan raft.AppendFuture, 1), ended: make(chan struct{}),
	}
	b.end = sync.OnceFunc(func() {
		close(b.ended)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, b)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		return nil, errors.Join(raft.ErrPipelineShutdown, p.Close())
	}
	s.open[b] = struct{}{}
	s.forwarders.Go(b.forwardResponses)
	return b, nil
}

// end closes all pipelines. No more can be added.
func (s *pipelines) end() {
	s.mu.Lock()
	all := s.open
	s.open = nil
	s.mu.Unlock()
	for p := range all {
		_ = p.Close()
	}
	s.forwarders.Wait()
}
