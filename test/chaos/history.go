package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"pier/test/kit/tagmodel"
)

// outcome says what a client knows about the effect of its operation.
type outcome byte

const (
	// pending means that the request is still in progress.
	pending outcome = iota
	// completed means that the node gave a definite response: a success or a 404.
	completed
	// indeterminate means that the operation may have taken effect, or may still do so later.
	indeterminate
	// discarded means that the operation had no effect, or that its response proves nothing.
	discarded
)

// operation is one request in the history of a tag. Its times are nanoseconds since the start of the run.
type operation struct {
	in               tagmodel.Input
	result           string
	call, returnedAt int64
	outcome          outcome
}

// history records the operations of all clients on one tag, so that they can be checked for linearizability. It is safe
// for concurrent use.
type history struct {
	repo, tag string
	// isGrant is set if the operations add, revoke and read a grant instead of a tag; see late.go.
	isGrant bool

	mu                 sync.Mutex
	operations         []*operation
	indeterminateCount int
	// closed is set after the history's final check. Later operations aren't recorded.
	closed bool
}

// begin records that a client is about to send a request. Finish the operation with end, endIndeterminate or discard.
func (h *history) begin(now int64, kind tagmodel.Kind, value string) *operation {
	h.mu.Lock()
	defer h.mu.Unlock()

	op := &operation{in: tagmodel.Input{Kind: kind, Value: value}, call: now}
	if !h.closed {
		h.operations = append(h.operations, op)
	}
	return op
}

func (h *history) set(op *operation, now int64, result string, o outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()

	op.returnedAt = now
	op.result = result
	op.outcome = o
	if o == indeterminate {
		h.indeterminateCount++
	}
}

func (h *history) end(op *operation, now int64, result string) {
	h.set(op, now, result, completed)
}

// endIndeterminate records that a client has given up on an operation, which may still take effect for a while.
func (h *history) endIndeterminate(op *operation, now int64) {
	h.set(op, now, tagmodel.Unknown, indeterminate)
}

func (h *history) discard(op *operation) {
	h.set(op, 0, "", discarded)
}

func (h *history) length() int {
	h.mu.Lock()
	defer h.mu.Unlock()

	return len(h.operations)
}

// usable reports whether clients can add more operations without making the history too expensive to check.
func (h *history) usable() bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	return !h.closed && len(h.operations) < maxHistory && h.indeterminateCount < 8
}

func (h *history) close() {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.operations = nil
	h.closed = true
}

// checkable returns the operations that matter for the linearizability check. It leaves out pending and discarded
// operations, and indeterminate pushes whose digest no client has ever read.
func (h *history) checkable() []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()

	wasRead := map[string]bool{}
	for _, op := range h.operations {
		if op.in.Kind == tagmodel.Read && op.outcome == completed {
			wasRead[op.result] = true
		}
	}

	isUnobservedPush := func(op *operation) bool {
		return op.in.Kind == tagmodel.Push && op.outcome == indeterminate && !wasRead[op.in.Value]
	}
	loose := slices.ContainsFunc(h.operations, isUnobservedPush)

	var operations []porcupine.Operation
	for i, op := range h.operations {
		if op.outcome == pending || op.outcome == discarded || isUnobservedPush(op) {
			continue
		}

		in := op.in
		in.Loose = loose
		operations = append(operations, porcupine.Operation{
			ClientId: i,
			Input:    in,
			Call:     op.call,
			Output:   op.result,
			Return:   op.returnedAt,
		})
	}
	return tagmodel.WithDeadlines(operations)
}

// check tests whether the history is linearizable, and describes the violation if it isn't. decided is false if the
// check timed out.
func (h *history) check(timeout time.Duration) (violation string, decided bool) {
	operations := h.checkable()
	switch porcupine.CheckOperationsTimeout(tagmodel.Register(), operations, timeout) {
	case porcupine.Ok:
		return "", true
	case porcupine.Unknown:
		return "", false
	}

	const maxShown = 14
	prefix := shortestFailingPrefix(operations)

	var lines []string
	for _, op := range prefix[max(0, len(prefix)-maxShown):] {
		lines = append(lines, formatOperation(op))
	}
	return fmt.Sprintf("%s:%s isn't linearizable:\n%s", h.repo, h.tag, strings.Join(lines, "\n")), true
}

func formatOperation(op porcupine.Operation) string {
	returned := "never"
	if op.Return != math.MaxInt64 {
		returned = fmt.Sprintf("%.3f", float64(op.Return)/1e9)
	}

	in := op.Input.(tagmodel.Input)
	return fmt.Sprintf("  %.3f-%s %s %.14s: %.14s", float64(op.Call)/1e9, returned, in.Kind, in.Value, op.Output)
}

// shortestFailingPrefix returns the shortest beginning of a history that isn't linearizable. Its last operations show
// what went wrong.
func shortestFailingPrefix(all []porcupine.Operation) []porcupine.Operation {
	for _, last := range all {
		cutoff := last.Call

		var prefix []porcupine.Operation
		for _, op := range all {
			// A read that ends after the cutoff may have seen a write that isn't part of the prefix.
			unfinishedRead := op.Input.(tagmodel.Input).Kind == tagmodel.Read && op.Return > cutoff
			if op.Call <= cutoff && !unfinishedRead {
				prefix = append(prefix, op)
			}
		}

		if porcupine.CheckOperationsTimeout(tagmodel.Register(), prefix, time.Second) == porcupine.Illegal {
			return prefix
		}
	}

	return all
}
