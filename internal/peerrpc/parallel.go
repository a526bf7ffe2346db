package peerrpc

import (
	"context"
	"sync"

	"pier/internal/model"
)

// CallAll requests path from all nodes at once, without a body. It returns the responses of the nodes that succeed
// before ctx ends.
func CallAll[T any](ctx context.Context, client Client, nodes []model.NodeID, path string) map[model.NodeID]T {
	return AskAll(ctx, nodes, func(id model.NodeID) (response T, err error) {
		err = client.Call(ctx, id, path, nil, &response)
		return response, err
	})
}

// AskAll calls ask concurrently for all nodes, and returns the results of the calls that succeed before ctx ends. It
// doesn't wait for the remaining calls, because a call that reads this node's own disk can't be canceled.
func AskAll[T any](ctx context.Context, nodes []model.NodeID, ask func(model.NodeID) (T, error)) map[model.NodeID]T {
	type reply struct {
		node   model.NodeID
		result T
		err    error
	}

	replies := make(chan reply, len(nodes))
	for _, id := range nodes {
		go func() {
			result, err := ask(id)
			replies <- reply{id, result, err}
		}()
	}

	results := make(map[model.NodeID]T, len(nodes))
	for range nodes {
		select {
		case <-ctx.Done():
			return results
		case r := <-replies:
			if r.err == nil {
				results[r.node] = r.result
			}
		}
	}

	return results
}

// Each calls do for each item in a goroutine of its own, and waits for all calls to return. Unlike AskAll,
// it suits callers that need to know why a node has failed.
func Each[T any](items []T, do func(i int, item T)) {
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { do(i, item) })
	}
	calls.Wait()
}
