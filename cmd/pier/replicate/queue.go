package replicate

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"pier/internal/wait"
)

const (
	// wholeRepository is the reference that stands for all selected images of a repository.
	wholeRepository = ""
	// maxReferences is how many references a task names before it covers its whole repository instead.
	maxReferences = 1000
)

// imageBackoff spaces the attempts to copy an image that has failed.
var imageBackoff = wait.Backoff{First: 5 * time.Second, Longest: 10 * time.Minute}

// task is the work that is due in one repository.
type task struct {
	repo string
	// references holds the tags and digests to look at, or wholeRepository.
	references map[string]bool
	// since is the time from which the destination may lack something that the task brings. It is zero until a
	// routine comparison begins.
	since time.Time
}

// changed returns the argument for Replicator.CopyRepository.
func (t *task) changed() []string {
	if t.references[wholeRepository] {
		return nil
	}
	return slices.Sorted(maps.Keys(t.references))
}

func (t *task) covers(reference string) bool {
	return t.references[wholeRepository] || t.references[reference]
}

// retry postpones the next attempt for a reference that has failed.
type retry struct {
	since time.Time // like task.since
	delay time.Duration
	at    time.Time // zero once the reference is due again
}

// queue holds the work that hasn't succeeded yet. It isn't safe for concurrent use.
type queue struct {
	// due and running hold tasks by repository.
	due, running map[string]*task
	// retries holds the failures by repository and reference.
	retries map[string]map[string]*retry

	// urgent and backlog give the order of the due tasks. Changes are urgent, and go ahead of comparisons and retries.
	// Both may list a repository that is no longer due.
	urgent, backlog line
}

func newQueue() queue {
	return queue{
		due:     make(map[string]*task),
		running: make(map[string]*task),
		retries: make(map[string]map[string]*retry),
	}
}

// add makes a reference due. since is like task.since.
func (q *queue) add(repo, reference string, since time.Time) {
	t := q.due[repo]
	if t == nil {
		t = &task{repo: repo, references: make(map[string]bool)}
		q.due[repo] = t
	}

	if len(t.references) >= maxReferences {
		reference = wholeRepository
	}
	t.references[reference] = true
	t.since = earliest(t.since, since)

	q.backlog.join(repo)
}

// addUrgent is like add, but lets the repository go ahead of the backlog.
func (q *queue) addUrgent(repo, reference string, since time.Time) {
	q.add(repo, reference, since)
	q.urgent.join(repo)
}

// addRetries makes the failed references due whose delay has passed.
func (q *queue) addRetries() {
	for repo, retries := range q.retries {
		for reference, r := range retries {
			if !r.at.IsZero() && !time.Now().Before(r.at) {
				r.at = time.Time{}
				q.add(repo, reference, r.since)
			}
		}
	}
}

// take returns the next task and marks it as running. It returns nil if all due tasks have to wait for a running one.
func (q *queue) take() *task {
	isIdle := func(repo string) bool { return q.running[repo] == nil }

	for {
		repo, found := q.urgent.leave(isIdle)
		if !found {
			repo, found = q.backlog.leave(isIdle)
		}
		if !found {
			return nil
		}

		if t := q.due[repo]; t != nil {
			delete(q.due, repo)
			q.running[repo] = t
			t.since = cmp.Or(t.since, time.Now())
			return t
		}
	}
}

// finish ends a task whose attempt has run to its end, and schedules the references that have failed.
func (q *queue) finish(t *task, failed []string) {
	delete(q.running, t.repo)

	previous := q.retries[t.repo]
	next := make(map[string]*retry)
	for reference, r := range previous {
		if !t.covers(reference) {
			next[reference] = r
		}
	}

	for _, reference := range failed {
		last := cmp.Or(previous[reference], &retry{})
		delay := imageBackoff.After(last.delay)

		// An image that has failed before has been missing since then, whichever other work its task had.
		next[reference] = &retry{since: cmp.Or(last.since, t.since), delay: delay, at: time.Now().Add(delay)}
	}

	q.retries[t.repo] = next
	if len(next) == 0 {
		delete(q.retries, t.repo)
	}
}

// putBack makes a task due again after its attempt has ended early. It goes behind the others, in case only its own
// repository is to blame.
func (q *queue) putBack(t *task) {
	delete(q.running, t.repo)

	for reference := range t.references {
		q.add(t.repo, reference, t.since)
	}
}

// currentAt returns the time before which all changes have been copied. seenUntil is the time before which all changes
// have been added to the queue.
func (q *queue) currentAt(seenUntil time.Time) time.Time {
	current := seenUntil

	for _, tasks := range []map[string]*task{q.due, q.running} {
		for _, t := range tasks {
			current = earliest(current, t.since)
		}
	}
	for _, retries := range q.retries {
		for _, r := range retries {
			current = earliest(current, r.since)
		}
	}

	return current
}

// earliest returns the earlier of two times, where the zero time stands for none.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// line is a first-in, first-out queue in which each repository has at most one place. The zero value is empty.
type line struct {
	repos     []string
	isWaiting map[string]bool
}

func (l *line) join(repo string) {
	if l.isWaiting == nil {
		l.isWaiting = make(map[string]bool)
	}

	if !l.isWaiting[repo] {
		l.isWaiting[repo] = true
		l.repos = append(l.repos, repo)
	}
}

// leave removes and returns the first repository that may leave.
func (l *line) leave(mayLeave func(repo string) bool) (repo string, found bool) {
	i := slices.IndexFunc(l.repos, mayLeave)
	if i < 0 {
		return "", false
	}
	repo = l.repos[i]

	// Only a few repositories are ahead of this one, whereas thousands may be behind it.
	copy(l.repos[1:], l.repos[:i])
	l.repos = l.repos[1:]

	delete(l.isWaiting, repo)
	return repo, true
}
