package outcome

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// Work counts as failing once its failures span minDuration, which is longer than an election or a failover takes.
	// Requests must also have failed minFailures times.
	minDuration = 30 * time.Second
	minFailures = 3

	// The recent requests are those within window, but at least minRecent and at most maxRecent. The same rule
	// therefore suits one request a minute and thousands a second.
	window    = 90 * time.Second
	minRecent = 4
	maxRecent = 100

	// reviewInterval is the shortest time between two chances for a streak of failed requests to end. Without it, a
	// busy node would soon find a run of successes by luck.
	reviewInterval = 15 * time.Second

	// quietPeriod is how long after the last failed request a streak ends, even if no request has succeeded.
	quietPeriod = 15 * time.Minute
)

// Tracker remembers the recent failures of a node's work. The zero value is ready to use, and a nil Tracker ignores
// all outcomes. It is safe for concurrent use.
type Tracker struct {
	mu      sync.Mutex
	streaks map[Work]*streak
}

// Failure describes work that keeps failing.
type Failure struct {
	Work  Work
	Since time.Time // when the first attempt failed
	Err   error     // the latest error
	// Subjects lists the content whose latest request has failed. It is empty if most other content works.
	Subjects []Subject
}

// streak begins with a failure, and lasts until the work has recovered.
type streak struct {
	first, last time.Time // the times of the first and the latest failure
	failures    int
	err         error

	requests []request // the latest requests, oldest first; empty for a job
	reviewed time.Time
}

type request struct {
	time    time.Time
	subject Subject
	failed  bool
}

// Request records that a request has failed with err, or has succeeded if err is nil. Don't record a client's mistake,
// an intended refusal, or a request whose client has hung up.
func (t *Tracker) Request(work Work, subject Subject, err error) {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.review(work)
	if err != nil {
		t.noteFailure(work, time.Now(), err)
	}

	if s := t.streaks[work]; s != nil {
		s.requests = append(s.requests, request{time: time.Now(), subject: subject, failed: err != nil})
		s.requests = s.requests[max(0, len(s.requests)-maxRecent):]
	}
}

// Recall records failed requests from before the node's start. times must be in ascending order.
func (t *Tracker) Recall(work Work, times []time.Time, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, at := range times {
		if time.Since(at) < quietPeriod {
			s := t.noteFailure(work, at, err)
			s.requests = append(s.requests, request{time: at, failed: true})
		}
	}
}

// Job records the result of a background job. The job counts as failing until it reports nil, so it must also do that
// when it has nothing left to do, for example because its node has stopped leading.
func (t *Tracker) Job(work Work, err error) {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if err == nil {
		delete(t.streaks, work)
		return
	}
	t.noteFailure(work, time.Now(), err)
}

// Failures returns the work that keeps failing, sorted by name.
func (t *Tracker) Failures() []Failure {
	if t == nil {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	var failures []Failure
	for work, s := range t.streaks {
		if (s.isLasting() || work.isRare()) && !s.hasRecovered() {
			failures = append(failures, Failure{Work: work, Since: s.first, Err: s.err, Subjects: s.failingSubjects()})
		}
	}

	slices.SortFunc(failures, func(a, b Failure) int { return cmp.Compare(a.Work, b.Work) })
	return failures
}

// Forget drops a Failure whose cause is known to have ended.
func (t *Tracker) Forget(work Work) { t.Job(work, nil) }

// noteFailure begins or continues a streak. The caller must hold t.mu.
func (t *Tracker) noteFailure(work Work, now time.Time, err error) *streak {
	if t.streaks == nil {
		t.streaks = make(map[Work]*streak)
	}

	s := t.streaks[work]
	if s == nil {
		s = &streak{first: now, reviewed: now}
		t.streaks[work] = s
	}

	s.last = now
	s.err = err
	s.failures++
	return s
}

// review ends the streak of work that has recovered. The caller must hold t.mu.
func (t *Tracker) review(work Work) {
	s := t.streaks[work]
	if s == nil || time.Since(s.reviewed) < reviewInterval {
		return
	}

	s.reviewed = time.Now()
	if s.hasRecovered() {
		delete(t.streaks, work)
	}
}

func (s *streak) isJob() bool { return len(s.requests) == 0 }

func (s *streak) isLasting() bool {
	return s.last.Sub(s.first) >= minDuration && (s.isJob() || s.failures >= minFailures)
}

// hasRecovered reports whether most of the recent requests have succeeded, or none has failed for quietPeriod.
func (s *streak) hasRecovered() bool {
	if s.isJob() {
		return false
	}

	return mostSucceed(s.recent()) || time.Since(s.last) >= quietPeriod
}

func (s *streak) recent() []request {
	recent := s.requests
	for len(recent) > minRecent && time.Since(recent[0].time) > window {
		recent = recent[1:]
	}
	return recent
}

// failingSubjects counts each subject once, so that a client's retries don't make a failure look widespread.
func (s *streak) failingSubjects() []Subject {
	latest := make(map[string]request)
	for _, r := range s.recent() {
		if r.subject.Reference != "" {
			latest[r.subject.Repository+":"+r.subject.Reference] = r
		}
	}
	if mostSucceed(slices.Collect(maps.Values(latest))) {
		return nil
	}

	var failing []Subject
	for _, r := range latest {
		if r.failed {
			failing = append(failing, r.subject)
		}
	}
	return failing
}

// mostSucceed asks for more than two thirds of the requests, and of their bytes. A simple majority wouldn't do, because
// an image needs all its blobs, and many faults spare the small ones.
func mostSucceed(requests []request) bool {
	var failed int
	var bytes, failedBytes float64

	for _, r := range requests {
		bytes += float64(r.subject.Size)
		if r.failed {
			failed++
			failedBytes += float64(r.subject.Size)
		}
	}

	return 3*failed < len(requests) && 3*failedBytes <= bytes
}
