package mirror

import (
	"context"
	"sync"
	"time"

	"pier/images/remote"
	"pier/internal/model"
)

// maxTasks bounds the number of tasks that run at a time.
const maxTasks = 4096

// tasks deduplicates work among concurrent requests, like singleflight. In addition, a task keeps running when its
// clients disconnect, and the node waits for all tasks when it shuts down.
type tasks struct {
	mu      sync.Mutex
	ctx     context.Context // the context of all tasks, or nil while none may start
	running map[string]*task
	work    sync.WaitGroup
}

type task struct {
	began time.Time
	done  chan struct{} // closed once value and err are set
	value any
	err   error
}

// allow lets tasks run under ctx. The returned function refuses further tasks, and waits for the running ones.
func (ts *tasks) allow(ctx context.Context) (wait func()) {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	ts.ctx = ctx
	ts.running = make(map[string]*task)

	return func() {
		ts.mu.Lock()
		ts.ctx = nil
		ts.mu.Unlock()

		ts.work.Wait()
	}
}

// start returns the running task with the given key, or starts do as that task. If no task may start, the returned task
// has already failed.
func (ts *tasks) start(key string, do func(context.Context) (any, error)) *task {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	if existing := ts.running[key]; existing != nil {
		return existing
	}

	t := &task{began: time.Now(), done: make(chan struct{})}
	ctx := ts.ctx
	if ctx == nil || len(ts.running) >= maxTasks {
		t.err = &model.UnavailableError{Reason: "this node can't query upstreams now; try again, or use another node"}
		close(t.done)
		return t
	}

	ts.running[key] = t
	ts.work.Go(func() {
		t.value, t.err = do(ctx)

		ts.mu.Lock()
		defer ts.mu.Unlock()

		delete(ts.running, key)
		close(t.done)
	})
	return t
}

func (t *task) wait(ctx context.Context) error {
	select {
	case <-t.done:
		return t.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// endsWithin waits until the task has ended or has run for the given time, and reports whether it has ended.
func (t *task) endsWithin(ctx context.Context, limit time.Duration) bool {
	_ = t.failureWithin(ctx, limit-time.Since(t.began))
	return t.hasEnded()
}

func (t *task) hasEnded() bool {
	select {
	case <-t.done:
		return true
	default:
		return false
	}
}

// failureWithin waits for the task and returns its error. It returns nil if the timeout passes or ctx ends first.
func (t *task) failureWithin(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if err := t.wait(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}

// share runs do as a task and waits for its result. If a task with the same key is running, it waits for that one
// instead. Canceling ctx ends only the wait.
func share[T any](ctx context.Context, ts *tasks, key string, do func(context.Context) (T, error)) (T, error) {
	background := remote.IsBackground(ctx)
	t := ts.start(key, func(ctx context.Context) (any, error) {
		if background {
			ctx = remote.InBackground(ctx)
		}
		return do(ctx)
	})

	var value T
	err := t.wait(ctx)
	if ctx.Err() == nil { // Otherwise the task may still be writing its value.
		value, _ = t.value.(T)
	}
	return value, err
}
