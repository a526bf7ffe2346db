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

// Value holds the most recent usable version of a value that can be reloaded. It is safe for concurrent use.
type Value[T any] struct {
	what   string             // names the value in log messages
	load   func() (*T, error) // returns a nil value if nothing has changed
	logger *slog.Logger
	busy   sync.Mutex // serializes the calls of load
	latest atomic.Pointer[loaded[T]]
}

// loaded pairs the value that is in use with the error of the latest attempt to reload it.
type loaded[T any] struct {
	value *T
	fault error
}

// New calls load to get the initial value, and returns load's error if that fails. On later calls, load should return
// nil, nil if nothing has changed. The what argument names the value in log messages, for example "certificate".
func New[T any](what string, load func() (*T, error), logger *slog.Logger) (*Value[T], error) {
	v := &Value[T]{what: what, load: load, logger: logger}
	v.latest.Store(new(loaded[T]))

	v.Refresh()
	if v.Current() == nil {
		return nil, v.Fault()
	}

	return v, nil
}

// Run calls Refresh every second until ctx is canceled. It always returns nil.
func (v *Value[T]) Run(ctx context.Context) error {
	wait.Every(ctx, interval, v.Refresh)
	return nil
}

// Refresh reloads the value now. If that fails, the previous value stays in use, and Fault returns the error. An error
// that persists is logged only once.
func (v *Value[T]) Refresh() {
	v.busy.Lock()
	defer v.busy.Unlock()

	next, err := v.load()
	previous := v.latest.Load()

	isReload := previous.value != nil
	isNewError := err != nil && (previous.fault == nil || previous.fault.Error() != err.Error())
	if isReload && isNewError {
		v.logger.Error("the new "+v.what+" is unusable; the previous one stays in use", "err", err)
	}
	if isReload && next != nil {
		v.logger.Info("loaded a new " + v.what)
	}

	v.latest.Store(&loaded[T]{value: cmp.Or(next, previous.value), fault: err})
}

// Current returns the most recent value that was loaded successfully. It never blocks.
func (v *Value[T]) Current() *T { return v.latest.Load().value }

// Fault returns the error of the latest attempt to reload the value, or nil if that attempt succeeded.
func (v *Value[T]) Fault() error { return v.latest.Load().fault }
