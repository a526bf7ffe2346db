package main

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

type opKind byte

const (
	opPush           opKind = iota // of a new manifest with the tag
	opRead                         // its result is a digest, or "" for a 404
	opDelete                       // of the tag
	opDeleteManifest               // by digest, which deletes its tags too
)

func (k opKind) String() string { return [...]string{"push", "read", "delete", "delete manifest"}[k] }

// input is what a client asked for.
type input struct {
	kind  opKind
	value string
	// loose means that a deletion's result proves nothing: a push without an answer may have come before it.
	loose bool
}

type outcome byte

const (
	pending       outcome = iota
	completed             // with success, or a plain no
	indeterminate         // it may have had its effect, or may have it later
	discarded             // it had no effect, or its answer proves nothing
)

type operation struct {
	in               input
	result           string
	call, returnedAt int64
	outcome          outcome
}

// history is what clients did with one tag.
type history struct {
	repo, tag string

	mu                 sync.Mutex
	operations         []*operation
	indeterminateCount int
	closed             bool // it was checked; later operations don't count
}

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
	op.returnedAt, op.result, op.outcome = now, result, o
	if o == indeterminate {
		h.indeterminateCount++
	}
}

func (h *history) end(op *operation, now int64, result string) { h.set(op, now, result, completed) }
func (h *history) endIndeterminate(op *operation)              { h.set(op, math.MaxInt64, "?", indeterminate) }
func (h *history) discard(op *operation)                       { h.set(op, 0, "", discarded) }

func (h *history) length() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.operations)
}

// usable reports whether the history can grow and still be checked in time.
func (h *history) usable() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.closed && len(h.operations) < maxHistory && h.indeterminateCount < 8
}

func (h *history) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.operations, h.closed = nil, true
}

// register is the model of a tag: a register that holds a digest.
func register() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, in, out any) (bool, any) {
			now, i, result := state.(string), in.(input), out.(string)
			switch i.kind {
			case opPush:
				return true, i.value
			case opRead:
				return result == now, now
			case opDelete:
				return result == "?" || i.loose || (result != "") == (now != ""), ""
			}
			if now == i.value {
				return true, ""
			}
			return true, now
		},
	}
}

// checkable returns the operations that prove something. A push without an answer that no client ever read isn't missed.
func (h *history) checkable() []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	seen := map[string]bool{}
	for _, op := range h.operations {
		if op.in.kind == opRead && op.outcome == completed {
			seen[op.result] = true
		}
	}
	unread := func(op *operation) bool {
		return op.in.kind == opPush && op.outcome == indeterminate && !seen[op.in.value]
	}
	loose := false
	for _, op := range h.operations {
		loose = loose || unread(op)
	}
	var out []porcupine.Operation
	for i, op := range h.operations {
		if op.outcome == pending || op.outcome == discarded || unread(op) {
			continue
		}
		in := op.in
		in.loose = loose
		out = append(out,
			porcupine.Operation{ClientId: i, Input: in, Call: op.call, Output: op.result, Return: op.returnedAt})
	}
	return out
}

// check says what is wrong with the history; decided is false when the time didn't suffice.
func (h *history) check(within time.Duration) (fault string, decided bool) {
	all := h.checkable()
	switch porcupine.CheckOperationsTimeout(register(), all, within) {
	case porcupine.Ok:
		return "", true
	case porcupine.Unknown:
		return "", false
	}
	var lines []string
	short := shortestFailingPrefix(all)
	for _, op := range short[max(0, len(short)-14):] {
		returned := "never"
		if op.Return != math.MaxInt64 {
			returned = fmt.Sprintf("%.3f", float64(op.Return)/1e9)
		}
		in := op.Input.(input)
		lines = append(lines,
			fmt.Sprintf("  %.3f-%s %s %.14s: %.14s", float64(op.Call)/1e9, returned, in.kind, in.value, op.Output))
	}
	return fmt.Sprintf("%s:%s isn't linearizable:\n%s", h.repo, h.tag, strings.Join(lines, "\n")), true
}

// shortestFailingPrefix is the shortest beginning of a history that fails: it says more than the whole.
func shortestFailingPrefix(all []porcupine.Operation) []porcupine.Operation {
	for n := range all {
		var part []porcupine.Operation
		end := all[n].Call
		for _, op := range all {
			if op.Call <= end && (op.Return <= end || op.Input.(input).kind != opRead) {
				part = append(part, op)
			}
		}
		if porcupine.CheckOperationsTimeout(register(), part, time.Second) == porcupine.Illegal {
			return part
		}
	}
	return all
}
