package cluster

import (
	"sync"
)

// parallel calls do for each item in a goroutine of its own, and waits for all calls to return.
func parallel[T any](items []T, do func(i int, item T)) {
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { do(i, item) })
	}
	calls.Wait()
}
