package raftnet

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Tasks counts goroutines, so that a node can wait for them before it ends. The zero value is ready to use.
type Tasks struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// Go runs fn in a goroutine. After Close it reports false instead.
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

// Enter counts the caller's goroutine until it calls Leave. After Close it reports false instead.
func (t *Tasks) Enter() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.running.Add(1)
	}
	return !t.closed
}

// Leave ends what a successful Enter began.
func (t *Tasks) Leave() { t.running.Done() }

// Close keeps new tasks from starting. The channel closes when the last one has ended.
func (t *Tasks) Close() <-chan struct{} {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		t.running.Wait()
		close(ended)
	}()
	return ended
}

// Append calls Apply and waits for its future. It refuses while the state waits for disk space: Raft can't transfer the
// leadership when its queue of entries to apply is full. Other errors are those of Await.
func (r *Raft) Append(ctx context.Context, cmd []byte, timeout time.Duration) (raft.ApplyFuture, error) {
	if r.cfg.State.WaitsForSpace() {
		return nil, errors.New("the leader's disk is full")
	}
	future := r.Apply(cmd, timeout)
	return future, r.Await(ctx, future)
}

// Await waits for a future or for ctx. After a leader change, a future may hang until Raft ends (issue 498). Await
// returns the error of the future or of ctx, or raft.ErrRaftShutdown after Raft has ended.
func (r *Raft) Await(ctx context.Context, f raft.Future) error {
	done, ok := r.watchFuture(f)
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

// watchFuture returns a channel for the future's error.
func (r *Raft) watchFuture(f raft.Future) (<-chan error, bool) {
	releaseOnShutdown(f, r.ended)
	done := make(chan error, 1)
	return done, r.Tasks.Go(func() { done <- f.Error() })
}

// releaseOnShutdown makes a future return when Raft ends. The library never answers a future that is still queued then.
// Futures have the field ShutdownCh for that, but the library sets it for some kinds only (hashicorp/raft v1.7.3, until
// ApplyLog and Barrier set it).
func releaseOnShutdown(f raft.Future, ended chan struct{}) {
	v := reflect.Indirect(reflect.ValueOf(f))
	if v.Kind() != reflect.Struct {
		return
	}
	field := v.FieldByName("ShutdownCh")
	if field.IsValid() && field.CanSet() && field.Type() == reflect.TypeOf(ended) && field.IsNil() {
		field.Set(reflect.ValueOf(ended))
	}
}
