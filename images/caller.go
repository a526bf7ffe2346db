package images

import (
	"context"

	"pier/fsm"
)

// Caller says who is asking. Package api/access makes one for each authorized request, and Internal makes one for
// Pier's own work.
type Caller struct {
	// Name is recorded with each change, for example in the history of a tag.
	Name string
	// Source is the caller's key in queues and limits, such as its address. Callers with one Source get one share.
	Source string
	// Rights must not be nil.
	Rights Rights
	// Relayed says that another node has authorized the call and passed it on. That node checks for a majority, looks
	// for room and for intact manifests elsewhere, and repeats a change after fsm.ErrAccessChanged.
	Relayed bool
	// Request may be nil.
	Request Request
}

// Rights keeps the decision current that allowed a call.
type Rights interface {
	// Version returns the version of the permissions that allowed the caller to make changes, or fsm.AnyAccess. It
	// returns an error if the caller may only read.
	Version() (uint64, error)
	// Recheck decides again with the permissions that the local state has now. It returns an error if they refuse.
	Recheck() error
	// MayPush reports whether the caller may push to a repository.
	MayPush(repo fsm.Repo) bool
	// MayAdmin reports whether the caller has the right admin on a repository.
	MayAdmin(repo fsm.Repo) bool
}

// Request holds resources for a call, such as memory or a connection.
type Request interface {
	// Yield says that the call waits for something that may take minutes. Until stop is called, the request may call
	// cancel if others need its resources.
	Yield(cancel context.CancelFunc) (stop func())
}

// Internal returns a caller with all rights. The name should have a space, unlike the names of users.
func Internal(name string) Caller { return Caller{Name: name, Source: name, Rights: allPermissions{}} }

type allPermissions struct{}

func (allPermissions) Version() (uint64, error) { return fsm.AnyAccess, nil }
func (allPermissions) Recheck() error           { return nil }
func (allPermissions) MayPush(fsm.Repo) bool    { return true }
func (allPermissions) MayAdmin(fsm.Repo) bool   { return true }
