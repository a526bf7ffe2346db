// Package tagmodel is the sequential model of one tag, against which Porcupine checks that a history is linearizable.
// Start with [Register].
package tagmodel

import (
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the kind of an operation on a tag.
type Kind byte

const (
	// Push points the tag at a new manifest.
	Push Kind = iota
	// Read resolves the tag. Its result is a digest, or "" after a 404.
	Read
	// Delete deletes the tag. Its result is "" if the tag didn't exist.
	Delete
	// DeleteManifest deletes a manifest by digest, which also deletes the tag if it points at that manifest.
	DeleteManifest
)

func (k Kind) String() string {
	return [...]string{"push", "read", "delete", "delete manifest"}[k]
}

// Input is the operation that a client has requested.
type Input struct {
	Kind Kind
	// Value is the digest of the manifest to push or delete.
	Value string
	// Loose makes the model accept any result of a deletion. It is set if a push with an unknown outcome was left out of
	// the history, because the deletion may have seen that push.
	Loose bool
}

// Unknown is the result of an abandoned change: one that has failed, or for which its client has stopped waiting.
const Unknown = "?"

// Window is how long after a newer change the manual still allows an abandoned one to take effect.
const Window = 2 * time.Second

// Register returns the sequential model of a tag: a register that holds a digest, or "" if the tag doesn't exist. An
// abandoned change may or may not take effect.
func Register() porcupine.Model {
	model := porcupine.NondeterministicModel{
		Init: func() []any { return []any{""} },
		Step: func(state, in, out any) []any {
			possible, next := stepRegister(state.(string), in.(Input), out.(string))
			switch {
			case out == Unknown:
				return []any{state, next}
			case possible:
				return []any{next}
			default:
				return nil
			}
		},
	}

	return model.ToModel()
}

// WithDeadlines returns a copy of a history in which each abandoned change returns at the last moment at which it may
// take effect. That is Window after the first acknowledgment of a change that began after the client had given up, and
// never if there is no such change. In the input, an abandoned change returns when its client gave up. All times are in
// nanoseconds.
func WithDeadlines(history []porcupine.Operation) []porcupine.Operation {
	result := slices.Clone(history)

	for i, abandoned := range history {
		if abandoned.Output != Unknown {
			continue
		}

		result[i].Return = math.MaxInt64
		for _, newer := range history {
			if isAcknowledgedChange(newer) && newer.Call > abandoned.Return {
				result[i].Return = min(result[i].Return, newer.Return+int64(Window))
			}
		}
	}

	return result
}

func isAcknowledgedChange(op porcupine.Operation) bool {
	kind := op.Input.(Input).Kind
	deletedNothing := kind == Delete && op.Output == ""
	return kind != Read && op.Output != Unknown && !deletedNothing
}

// stepRegister reports whether an operation can have the given result while the tag has the digest current, and returns
// the tag's digest after the operation.
func stepRegister(current string, in Input, result string) (possible bool, next string) {
	switch in.Kind {
	case Push:
		return true, in.Value
	case Read:
		return result == current, current
	case Delete:
		existed := current != ""
		found := result != ""
		return in.Loose || found == existed, ""
	case DeleteManifest:
		if current == in.Value {
			return true, ""
		}
	}

	return true, current
}
