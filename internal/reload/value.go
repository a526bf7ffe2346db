package reload

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/wait"
)

// interval is the time between two checks for a change.
const interval = time.Second

// Value holds a value that can change while it is in use. A new value that is unusable doesn't replace it. It
// is safe for concurrent use.
type Value[T any] struct {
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

// New loads the first value, and returns the error of load if that fails. Later, load returns nil if nothing has
// changed. what names the value in the log.
func New[T any](what string, load func() (*T, error), logger *slog.Logger) (*Value[T], error) {
	v := &Value[T]{what: what, load: load, logger: logger}
	v.latest.Store(new(loaded[T]))
	if v.Refresh(); v.Current() == nil {
		return nil, v.Fault()
	}
	return v, nil
}

// Run checks for a new value until ctx ends.
func (v *Value[T]) Run(ctx context.Context) error {
	wait.Every(ctx, interval, v.Refresh)
	return nil
}

// Refresh checks for a new value now.
func (v *Value[T]) Refresh() {
	v.busy.Lock()
	defer v.busy.Unlock()
	next, err := v.load()
	current, fault := v.Current(), v.Fault()
	if err != nil && current != nil && (fault == nil || fault.Error() != err.Error()) {
		v.logger.Error("the new "+v.what+" is unusable; the previous one stays in use", "err", err)
	}
	if next != nil && current != nil {
		v.logger.Info("loaded a new " + v.what)
	}
	v.latest.Store(&loaded[T]{value: cmp.Or(next, current), fault: err})
}

// Current returns the value in use.
func (v *Value[T]) Current() *T { return v.latest.Load().value }

// Fault returns why the newest value isn't in use, or nil.
func (v *Value[T]) Fault() error { return v.latest.Load().fault }
