package fsm

import "pier/internal/model"

// CommandID identifies a command, so that it is applied only once even if a retry puts it into the log twice.
type CommandID struct {
	// Node is the node that proposed the command. If Node is empty, the command isn't deduplicated.
	Node model.NodeID
	// Epoch is the node's boot epoch, which increases each time the node starts.
	Epoch uint64
	// Seq numbers the commands that the node has proposed since it started.
	Seq uint64
	// Done tells the state that the node no longer needs the results of its commands with Seq <= Done.
	Done uint64
}

// Command is a change to the replicated state. Each command is one entry in the Raft log.
//
// The comment on each command lists the errors that the state can refuse it with. In addition, a command that would
// store a malformed name is refused with ErrNameInvalid, ErrTagInvalid, ErrDigestInvalid or ErrIDInvalid, and any
// command is refused with ErrStale if the node that proposed it has stopped waiting for the result.
type Command interface {
	// apply validates the command and then changes the state. If it returns an error, it has changed nothing.
	apply(*change) (Result, error)
}

// Result is what a successful command returns. Its type is Done unless the command's comment names another type.
type Result any

// Done is the result of a successful command that has nothing else to report.
type Done struct{}
