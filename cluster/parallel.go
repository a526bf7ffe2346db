package cluster

import (
	"sync"
)

// parallel calls do for all items at once, and returns when all calls have returned.
func parallel[T any](items []T, do func(i int, item T)) {
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { do(i, item) })
	}
	calls.Wait()
}
