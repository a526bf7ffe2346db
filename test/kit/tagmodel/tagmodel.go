// Package tagmodel is the sequential model of one tag, against which Porcupine checks that a history is linearizable.
// Start with [Register].
package tagmodel

import "github.com/anishathalye/porcupine"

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

// Unknown is the result of an indeterminate operation.
const Unknown = "?"

// Register returns the sequential model of a tag: a register that holds a digest, or "" if the tag doesn't exist.
func Register() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, in, out any) (bool, any) { return stepRegister(state.(string), in.(Input), out.(string)) },
	}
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
		return result == Unknown || in.Loose || found == existed, ""
	case DeleteManifest:
		if current == in.Value {
			return true, ""
		}
	}

	return true, current
}
