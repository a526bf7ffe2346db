package fsm

import "pier/internal/model"

// CommandID identifies a command, so that a command that is in the log twice is applied only once. Seq numbers the
// node's commands since its start, and Epoch rises with each start. The node no longer needs the answers to its
// commands with Seq <= Done.
type CommandID struct {
	Node  model.NodeID
	Epoch uint64
	Seq   uint64
	Done  uint64
}

// Command is one entry of the Raft log.
//
// Each command's comment names the errors with which the state refuses it. A command that would store a malformed name
// is also refused, with ErrNameInvalid, ErrTagInvalid, ErrDigestInvalid or ErrIDInvalid. Any command is refused with
// ErrStale if its node no longer waits for it.
type Command interface {
	// apply checks the command, then changes the state. An error means that nothing was changed.
	apply(*change) (Answer, error)
}

// Answer is the result of a command. Its type is Done unless the command's comment names another one.
type Answer any

// Done reports success.
type Done struct{}
