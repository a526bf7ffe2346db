package request

import "context"

type stoppingKey struct{}

// WithStopping returns the base context of a server that closes a channel when it begins to stop.
func WithStopping(stopping <-chan struct{}) context.Context {
	return context.WithValue(context.Background(), stoppingKey{}, stopping)
}

// Stopping returns the channel that is closed when a request's server begins to stop, or nil. The server waits for its
// requests, so one without an end of its own must end then.
func Stopping(ctx context.Context) <-chan struct{} {
	stopping, _ := ctx.Value(stoppingKey{}).(<-chan struct{})
	return stopping
}
