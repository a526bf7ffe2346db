package request

import "context"

type stoppingKey struct{}

// WithStopping returns a context for http.Server.BaseContext that carries the stopping channel. Handlers retrieve the
// channel by calling Stopping. The server must close the channel when it begins to shut down.
func WithStopping(stopping <-chan struct{}) context.Context {
	return context.WithValue(context.Background(), stoppingKey{}, stopping)
}

// Stopping returns a channel that is closed when the request's server begins to shut down, or nil if ctx doesn't come
// from WithStopping. A shutdown waits for running requests, so a handler that streams indefinitely must watch the
// channel.
func Stopping(ctx context.Context) <-chan struct{} {
	stopping, _ := ctx.Value(stoppingKey{}).(<-chan struct{})
	return stopping
}
