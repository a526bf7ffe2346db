package wait

import (
	"context"
	"sync"
)

// InBackground runs work in a goroutine. Calling stop cancels the context of work, and waits until work has returned.
func InBackground(ctx context.Context, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var running sync.WaitGroup
	running.Go(func() { work(ctx) })

	return func() {
		cancel()
		running.Wait()
	}
}
