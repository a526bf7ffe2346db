package raftnet

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Tasks tracks goroutines, so that a node can wait for them when it shuts down. Unlike a sync.WaitGroup, it rejects new
// tasks once the shutdown has begun. The zero value is ready to use, and it is safe for concurrent use.
type Tasks struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// Go runs fn in a new goroutine and returns true. After Close, it returns false without running fn.
func (t *Tasks) Go(fn func()) bool {
	if !t.Enter() {
		return false
	}

	go func() {
		defer t.Leave()
		fn()
	}()
	return true
}

// Enter registers the calling goroutine as a task and returns true. The caller must then call Leave when it is done.
// After Close, Enter returns false.
func (t *Tasks) Enter() bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.closed {
		return false
	}

	t.running.Add(1)
	return true
}

// Leave marks a task that was registered with Enter as finished.
func (t *Tasks) Leave() { t.running.Done() }

// Close prevents new tasks from starting. It returns a channel that is closed when all running tasks have finished.
func (t *Tasks) Close() <-chan struct{} {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()

	done := make(chan struct{})
	go func() {
		t.running.Wait()
		close(done)
	}()
	return done
}

// Append submits a command to Raft and waits until it is applied. timeout limits only the wait for Raft to accept the
// command. Append returns the same errors as Await.
//
// Append fails immediately while the disk is full. More commands would fill Raft's apply queue, and Raft could then no
// longer transfer leadership.
func (r *Raft) Append(ctx context.Context, cmd []byte, timeout time.Duration) (raft.ApplyFuture, error) {
	if r.cfg.State.WaitsForSpace() {
		return nil, errors.New("the leader's disk is full")
	}

	future := r.Apply(cmd, timeout)
	return future, r.Await(ctx, future)
}

// Await waits for a future and returns its error. It returns the context's error if ctx is canceled first, and
// raft.ErrRaftShutdown if Raft has shut down. Use it instead of Future.Error, which can hang after a change of leader
// (hashicorp/raft issue 498).
func (r *Raft) Await(ctx context.Context, future raft.Future) error {
	done, ok := r.watchFuture(future)
	if !ok {
		return raft.ErrRaftShutdown
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-done:
		return err
	}
}

// watchFuture returns a channel that receives the future's error. It returns false if the node is shutting down.
func (r *Raft) watchFuture(future raft.Future) (<-chan error, bool) {
	releaseOnShutdown(future, r.ended)

	done := make(chan error, 1)
	started := r.Tasks.Go(func() { done <- future.Error() })
	return done, started
}

// releaseOnShutdown makes a future complete when ended is closed. The library never completes a future that is still
// queued at shutdown. Futures have a ShutdownCh field for this purpose, but ApplyLog and Barrier don't set it
// (hashicorp/raft v1.7.3). This function can be removed once they do.
func releaseOnShutdown(future raft.Future, ended chan struct{}) {
	value := reflect.Indirect(reflect.ValueOf(future))
	if value.Kind() != reflect.Struct {
		return
	}

	field := value.FieldByName("ShutdownCh")
	settable := field.IsValid() && field.CanSet() && field.Type() == reflect.TypeOf(ended)
	if settable && field.IsNil() {
		field.Set(reflect.ValueOf(ended))
	}
}
