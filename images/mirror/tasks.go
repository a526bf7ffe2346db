package mirror

import (
	"context"
	"sync"
	"time"

	"pier/images/remote"
	"pier/internal/model"
)

// maxTasks bounds the tasks that run at a time.
const maxTasks = 4096

// tasks runs work that several requests share, and that goes on when their clients have left.
type tasks struct {
	mu      sync.Mutex
	ctx     context.Context // nil while no task may begin
	running map[string]*task
	work    sync.WaitGroup
}

type task struct {
	done  chan struct{}
	value any // set before done is closed, as err is
	err   error
}

// allow lets tasks run until ctx ends. The returned function waits for them.
func (t *tasks) allow(ctx context.Context) (wait func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ctx, t.running = ctx, make(map[string]*task)
	return func() {
		t.mu.Lock()
		t.ctx = nil
		t.mu.Unlock()
		t.work.Wait()
	}
}

// start returns the running task with a key, or starts do as that task.
func (t *tasks) start(key string, do func(context.Context) (any, error)) *task {
	t.mu.Lock()
	defer t.mu.Unlock()
	if k := t.running[key]; k != nil {
		return k
	}
	k, ctx := &task{done: make(chan struct{})}, t.ctx
	if ctx == nil || len(t.running) >= maxTasks {
		k.err = &model.UnavailableError{Reason: "this node can't ask upstreams now; try again, or use another node"}
		close(k.done)
		return k
	}
	t.running[key] = k
	t.work.Go(func() {
		k.value, k.err = do(ctx)
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.running, key)
		close(k.done)
	})
	return k
}

func (k *task) wait(ctx context.Context) error {
	select {
	case <-k.done:
		return k.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// failureWithin returns the task's error if it ends within that time and before ctx, and otherwise nil.
func (k *task) failureWithin(ctx context.Context, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	if err := k.wait(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}

// share returns the result of do, or that of the running task with the same key.
func share[T any](ctx context.Context, t *tasks, key string, do func(context.Context) (T, error)) (T, error) {
	patient := remote.IsBackground(ctx)
	k := t.start(key, func(ctx context.Context) (any, error) {
		if patient {
			ctx = remote.InBackground(ctx)
		}
		return do(ctx)
	})
	var value T
	err := k.wait(ctx)
	if ctx.Err() == nil {
		value, _ = k.value.(T)
	}
	return value, err
}
