package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// opKind is the kind of an operation on a tag.
type opKind byte

const (
	// opPush points the tag at a new manifest.
	opPush opKind = iota
	// opRead resolves the tag. Its result is a digest, or "" after a 404.
	opRead
	// opDelete deletes the tag. Its result is "" if the tag didn't exist.
	opDelete
	// opDeleteManifest deletes a manifest by digest, which also deletes the tag if it points at that manifest.
	opDeleteManifest
)

func (k opKind) String() string {
	return [...]string{"push", "read", "delete", "delete manifest"}[k]
}

// input is the operation that a client has requested.
type input struct {
	kind opKind
	// value is the digest of the manifest to push or delete.
	value string
	// loose makes the model accept any result of a deletion. It is set if a push with an unknown outcome was left out of
	// the history, because the deletion may have seen that push.
	loose bool
}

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

// unknownResult is the result of an indeterminate operation.
const unknownResult = "?"

// operation is one request in the history of a tag. Its times are nanoseconds since the start of the run.
type operation struct {
	in               input
	result           string
	call, returnedAt int64
	outcome          outcome
}

// history records the operations of all clients on one tag, so that they can be checked for linearizability. It is safe
// for concurrent use.
type history struct {
	repo, tag string

	mu                 sync.Mutex
	operations         []*operation
	indeterminateCount int
	// closed is set after the history's final check. Later operations aren't recorded.
	closed bool
}

// begin records that a client is about to send a request. Finish the operation with end, endIndeterminate or discard.
func (h *history) begin(now int64, kind opKind, value string) *operation {
	h.mu.Lock()
	defer h.mu.Unlock()

	op := &operation{in: input{kind: kind, value: value}, call: now}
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

// endIndeterminate records an operation as never returning, which allows it to take effect at any later time.
func (h *history) endIndeterminate(op *operation) {
	h.set(op, math.MaxInt64, unknownResult, indeterminate)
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

// register returns the sequential model of a tag: a register that holds a digest, or "" if the tag doesn't exist.
func register() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, in, out any) (bool, any) { return stepRegister(state.(string), in.(input), out.(string)) },
	}
}

// stepRegister reports whether an operation can have the given result while the tag has the digest current, and returns
// the tag's digest after the operation.
func stepRegister(current string, in input, result string) (possible bool, next string) {
	switch in.kind {
	case opPush:
		return true, in.value
	case opRead:
		return result == current, current
	case opDelete:
		existed := current != ""
		found := result != ""
		return result == unknownResult || in.loose || found == existed, ""
	case opDeleteManifest:
		if current == in.value {
			return true, ""
		}
	}

	return true, current
}

// checkable returns the operations that matter for the linearizability check. It leaves out pending and discarded
// operations, and indeterminate pushes whose digest no client has ever read.
func (h *history) checkable() []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()

	wasRead := map[string]bool{}
	for _, op := range h.operations {
		if op.in.kind == opRead && op.outcome == completed {
			wasRead[op.result] = true
		}
	}

	isUnobservedPush := func(op *operation) bool {
		return op.in.kind == opPush && op.outcome == indeterminate && !wasRead[op.in.value]
	}
	loose := slices.ContainsFunc(h.operations, isUnobservedPush)

	var operations []porcupine.Operation
	for i, op := range h.operations {
		if op.outcome == pending || op.outcome == discarded || isUnobservedPush(op) {
			continue
		}

		in := op.in
		in.loose = loose
		operations = append(operations, porcupine.Operation{
			ClientId: i,
			Input:    in,
			Call:     op.call,
			Output:   op.result,
			Return:   op.returnedAt,
		})
	}
	return operations
}

// check tests whether the history is linearizable, and describes the violation if it isn't. decided is false if the
// check timed out.
func (h *history) check(timeout time.Duration) (violation string, decided bool) {
	operations := h.checkable()
	switch porcupine.CheckOperationsTimeout(register(), operations, timeout) {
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

	in := op.Input.(input)
	return fmt.Sprintf("  %.3f-%s %s %.14s: %.14s", float64(op.Call)/1e9, returned, in.kind, in.value, op.Output)
}

// shortestFailingPrefix returns the shortest beginning of a history that isn't linearizable. Its last operations show
// what went wrong.
func shortestFailingPrefix(all []porcupine.Operation) []porcupine.Operation {
	for _, last := range all {
		cutoff := last.Call

		var prefix []porcupine.Operation
		for _, op := range all {
			// A read that ends after the cutoff may have seen a write that isn't part of the prefix.
			unfinishedRead := op.Input.(input).kind == opRead && op.Return > cutoff
			if op.Call <= cutoff && !unfinishedRead {
				prefix = append(prefix, op)
			}
		}

		if porcupine.CheckOperationsTimeout(register(), prefix, time.Second) == porcupine.Illegal {
			return prefix
		}
	}

	return all
}
