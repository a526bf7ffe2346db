package auth

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/wait"
)

// reloadInterval is the time between two checks for a change.
const reloadInterval = time.Second

// reloader holds a value that can change while it is in use. A new value that is unusable doesn't replace it.
type reloader[T any] struct {
	what   string             // for the log
	load   func() (*T, error) // returns nil if nothing changed
	logger *slog.Logger
	busy   sync.Mutex // held during load
	latest atomic.Pointer[loaded[T]]
}

// loaded is the value in use. If a newer value is unusable, fault is the reason.
type loaded[T any] struct {
	value *T
	fault error
}

// start loads the first value.
func (r *reloader[T]) start() error {
	r.latest.Store(new(loaded[T]))
	r.Refresh()
	if r.current() == nil {
		return r.Fault()
	}
	return nil
}

// Run checks for a new value until ctx ends.
func (r *reloader[T]) Run(ctx context.Context) error {
	wait.Every(ctx, reloadInterval, r.Refresh)
	return nil
}

// Refresh checks for a new value now.
func (r *reloader[T]) Refresh() {
	r.busy.Lock()
	defer r.busy.Unlock()
	next, err := r.load()
	current, fault := r.current(), r.Fault()
	if err != nil && current != nil && (fault == nil || fault.Error() != err.Error()) {
		r.logger.Error("the new "+r.what+" is unusable; the previous one stays in use", "err", err)
	}
	if next != nil && current != nil {
		r.logger.Info("loaded a new " + r.what)
	}
	r.latest.Store(&loaded[T]{value: cmp.Or(next, current), fault: err})
}

func (r *reloader[T]) current() *T { return r.latest.Load().value }

// Fault returns why the newest value isn't in use, or nil.
func (r *reloader[T]) Fault() error { return r.latest.Load().fault }
