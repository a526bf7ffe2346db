package overview

import (
	"context"
	"hash/maphash"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/oci"
)

const (
	// overviewWait is how long a query waits for changed repositories to be counted, before it returns what is known.
	overviewWait = time.Second
	// overviewRetry is how long the overview waits before it tries again to read an unavailable report or signature.
	overviewRetry = time.Minute
)

// Overview keeps the findings and signatures of all images in memory, for the pages and metrics that cover the whole
// registry. It works only on demand: a query queues the repositories that have changed since they were counted, and Run
// reads the changed images in them. An idle node therefore does nothing, and pushes cost nothing until someone looks.
//
// Nothing has to notify the Overview. It compares versions instead: an overviewBasis for each repository, and a stamp
// for each image. It keeps about 70 bytes per image, 300 more per scanned image, and at most maxIndexed checksums of
// vulnerability IDs. Pages read the details of their rows from the reports. An Overview is safe for concurrent use.
type Overview struct {
	state      *fsm.State
	inspector  *inspect.Reader
	reports    *report.Reader
	signatures *images.Signatures
	logger     *slog.Logger

	seed      maphash.Seed
	inputs    atomic.Pointer[overviewInputs]
	monitored atomic.Pointer[monitored]
	wake      chan struct{}

	mu    sync.Mutex
	repos map[oci.Repo]*countedRepo
	queue []oci.Repo
	// queued has a channel for each repository in the queue, which is closed when the repository has been counted.
	queued map[oci.Repo]chan struct{}
}

// New returns an Overview of the images in the state. It counts nothing until Run is called.
func New(state *fsm.State, all *images.Images, logger *slog.Logger) *Overview {
	return &Overview{
		state:      state,
		inspector:  all.Inspector,
		reports:    all.Reports,
		signatures: all.Signatures,
		logger:     logger,
		seed:       maphash.MakeSeed(),
		wake:       make(chan struct{}, 1),
		repos:      make(map[oci.Repo]*countedRepo),
		queued:     make(map[oci.Repo]chan struct{}),
	}
}

// View returns the findings in the repositories that match a pattern and that the viewer may pull. It waits up to a
// second for changed repositories to be counted, and marks the remaining ones with Tally.Counting. View fails if the
// pattern is invalid, ctx ends, or the state can't be read.
func (o *Overview) View(ctx context.Context, viewer images.Viewer, pattern string) (*SecurityView, error) {
	var names []oci.Repo
	err := viewer.EachRepository(ctx, pattern, "", func(name oci.Repo) (bool, error) {
		names = append(names, name)
		return true, nil
	})
	if err != nil {
		return nil, err
	}

	return o.ViewOf(ctx, viewer, names)
}

// ViewOf is like View for the named repositories. The caller must have checked that the viewer may pull them.
func (o *Overview) ViewOf(ctx context.Context, viewer images.Viewer, names []oci.Repo) (*SecurityView, error) {
	return o.view(ctx, names, viewer.SeesInUse(), viewer.MayPush)
}

func (o *Overview) view(
	ctx context.Context, names []oci.Repo, seesInUse bool, mayPush func(oci.Repo) bool,
) (*SecurityView, error) {
	inputs, err := o.currentInputs()
	if err != nil {
		return nil, err
	}

	view := &SecurityView{overview: o, showsUse: seesInUse, repos: make([]viewedRepo, 0, len(names))}
	for _, name := range slices.Sorted(slices.Values(names)) {
		basis, err := o.basisOf(name, inputs)
		if images.IsUnknown(err) {
			continue
		}
		if err != nil {
			return nil, err
		}

		view.repos = append(view.repos, viewedRepo{name: name, wanted: basis, done: o.request(name, basis)})
	}

	ctx, cancel := context.WithTimeout(ctx, overviewWait)
	defer cancel()

	for i := range view.repos {
		repo := &view.repos[i]
		repo.counted, repo.counting = o.await(ctx, repo)
		repo.showsUntagged = seesInUse && repo.counted.untagged.Images > 0 && mayPush(repo.name)
	}
	return view, nil
}

// request queues a repository, and returns a channel that is closed when it has been counted. It returns nil if the
// counts already match the basis.
func (o *Overview) request(name oci.Repo, basis overviewBasis) <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.repos[name].isCurrent(basis) {
		return nil
	}

	if o.queued[name] == nil {
		o.queued[name] = make(chan struct{})
		o.queue = append(o.queue, name)
		o.wakeUp()
	}
	return o.queued[name]
}

func (o *Overview) wakeUp() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// await waits until a requested repository has been counted, or ctx ends. It returns the latest counts in either case.
func (o *Overview) await(ctx context.Context, repo *viewedRepo) (counted *countedRepo, counting bool) {
	if repo.done != nil {
		select {
		case <-repo.done:
		case <-ctx.Done():
			counting = true
		}
	}

	// The counts of another repository that once had this name may be none of the viewer's business.
	counted = o.lookUp(repo.name)
	if counted == nil || !counted.basis.content.IsSameRepository(repo.wanted.content) {
		return &countedRepo{}, true
	}
	return counted, counting && counted.basis != repo.wanted
}

func (o *Overview) lookUp(name oci.Repo) *countedRepo {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.repos[name]
}

// Run counts the repositories that queries have asked for, until ctx ends. It always returns nil.
func (o *Overview) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-o.wake:
			o.countQueued(ctx)
		}
	}
}

// countQueued counts repositories until the queue is empty.
func (o *Overview) countQueued(ctx context.Context) {
	counter := overviewCounter{Overview: o, indexed: o.forgetDeleted(), busySince: time.Now()}

	for ctx.Err() == nil {
		name, done := o.dequeue()
		if done == nil {
			return
		}

		counted, err := counter.count(ctx, name)
		if images.IgnoreUnknown(err) != nil && ctx.Err() == nil {
			o.logger.Warn("can't count the findings of a repository", "repository", name, "err", err)
		}

		o.store(name, counted)
		close(done)
	}
}

// dequeue removes the next repository from the queue. The channel is nil if the queue is empty.
func (o *Overview) dequeue() (oci.Repo, chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if len(o.queue) == 0 {
		return "", nil
	}

	name := o.queue[0]
	o.queue = o.queue[1:]

	done := o.queued[name]
	delete(o.queued, name)
	return name, done
}

// store replaces the counts of a repository, or removes them if counted is nil.
func (o *Overview) store(name oci.Repo, counted *countedRepo) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if counted == nil {
		delete(o.repos, name)
	} else {
		o.repos[name] = counted
	}
}

// forgetDeleted removes the counts of deleted and renamed repositories. It returns how many vulnerability IDs the
// remaining repositories hold.
func (o *Overview) forgetDeleted() (indexed int) {
	o.mu.Lock()
	repos := maps.Clone(o.repos)
	o.mu.Unlock()

	for name, counted := range repos {
		if _, err := o.state.ContentVersion(name); err != nil {
			o.store(name, nil)
		} else {
			indexed += counted.indexed
		}
	}
	return indexed
}
