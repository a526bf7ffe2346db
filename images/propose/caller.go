package propose

import (
	"context"
	"errors"

	"pier/fsm"
	"pier/internal/limits"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Caller identifies the client on whose behalf an operation runs. Package httpguard creates a Caller for each
// authorized request, and Internal creates one for Pier's own work.
type Caller struct {
	// Name is recorded with each change, for example in the history of a tag.
	Name string
	// Source identifies the caller in queues and limits, for example by its address. Callers with the same Source
	// share one allowance.
	Source string
	// Permissions gives access to the caller's permissions. It must not be nil.
	Permissions Permissions
	// IsOperator is set if the request has come through the control socket, which works without a quorum.
	IsOperator bool
	// Relayed is set if another node has authorized the request and forwarded it here. The forwarding node is then
	// responsible for checking for a majority, for turning to other nodes if a disk is full or a manifest is damaged,
	// and for retrying after fsm.ErrAccessChanged.
	Relayed bool
	// Inspecting is set if the caller reads a manifest without using its image. Such a read isn't recorded as a pull.
	Inspecting bool
	// Scanning is set if the request says that it is part of a scan. See Scans for the effect on reads. An attachment
	// that is pushed in this way replaces the caller's earlier result.
	Scanning bool
	// Pushing is set if the caller looks a manifest up in order to decide whether to push it.
	Pushing bool
	// IsRuntime is set if a container runtime is pulling. No permission then exempts the caller from a signature policy.
	IsRuntime bool
	// SyncStart is the log index at which a sync run of an upstream began. It is 0 for all other callers.
	SyncStart uint64
	// Request lets a slow operation give up the resources of its request. It may be nil.
	Request Request
}

// Scans reports whether the caller's reads from a repository are part of a scan. Such reads don't count as a use of the
// image, and must not reach an upstream.
func (c Caller) Scans(repo oci.Repo) bool {
	return c.Scanning || c.Permissions.ReadsOnlyToScan(repo)
}

// IsScanner reports whether the caller may attach the results of scans to a repository, but push nothing else.
func (c Caller) IsScanner(repo oci.Repo) bool {
	return !c.Permissions.MayPush(repo) && c.Permissions.MayScan(repo)
}

// PushesResults reports whether the caller's pushes to a repository are the results of scans.
func (c Caller) PushesResults(repo oci.Repo) bool { return c.Scanning || c.IsScanner(repo) }

// AwaitSlot acquires one unit of a pool for a caller that has a Request, and returns the errors of limits.Pool.Acquire.
// The request yields while it waits, so that a few clients' queues can't use up the node's limit on requests.
func (c Caller) AwaitSlot(ctx context.Context, slots *limits.Pool) (*limits.Permit, error) {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	stop := c.Request.Yield(func() { cancel(limits.ErrFlood) })
	defer stop()

	slot, err := slots.Acquire(waiting, c.Source, 1, nil)
	if errors.Is(err, context.Canceled) {
		return nil, context.Cause(waiting)
	}
	return slot, err
}

// EndTurn releases the permit of a costly change. A tenant then rests, so that it can't keep the state machine busy.
func (c Caller) EndTurn(turn *limits.Permit) {
	if c.Permissions.IsTenant() {
		turn.ReleaseAndRest()
	} else {
		turn.Release()
	}
}

// Permissions describes what a caller may do, and can authorize the caller again after permissions have changed.
type Permissions interface {
	// Version returns the version of the permissions under which the caller was authorized to make changes, or
	// fsm.AnyAccess. It returns an error if the caller may only read.
	Version() (uint64, error)
	// Recheck authorizes the request again, using the permissions that are now in the local state. It returns an error
	// if the request is no longer allowed.
	Recheck() error
	// MayPush reports whether the caller may push to a repository.
	MayPush(repo oci.Repo) bool
	// MayScan reports whether the caller has the scan permission on a repository, which the push permission includes.
	MayScan(repo oci.Repo) bool
	// ReadsOnlyToScan reports whether the caller's permissions make each of its reads from a repository a scan.
	ReadsOnlyToScan(repo oci.Repo) bool
	// MayAdmin reports whether the caller has the admin permission on a repository.
	MayAdmin(repo oci.Repo) bool
	// MayLoosen reports whether the caller may move a repository away from the rules of a namespace's policies, or from
	// those of the administrators if the namespace is empty.
	MayLoosen(rulesOf pattern.Namespace, repo oci.Repo) bool
	// MayOverride is like MayLoosen, but for removing the tags that those rules make immutable.
	MayOverride(rulesOf pattern.Namespace, repo oci.Repo) bool
	// MayReadUnsigned reports whether a signature policy only warns the caller. ofAdministrators says whether the
	// administrators' policies require the missing signature.
	MayReadUnsigned(repo oci.Repo, scanning, ofAdministrators bool) bool
	// IsTenant reports whether the limits on the cost of changes apply. They don't apply to administrators.
	IsTenant() bool
	// NamespacesAround returns the namespaces that have an owner and contain a repository, whoever the caller is. It
	// fails if the permissions can't be read.
	NamespacesAround(repo oci.Repo) ([]pattern.Namespace, error)
}

// Request is a client request that holds limited resources, such as memory or a connection.
type Request interface {
	// Yield announces a wait that may take minutes. Until stop is called, the implementation may call cancel to abort
	// the wait if other requests need the resources.
	Yield(cancel context.CancelFunc) (stop func())
}

// Internal returns a Caller with all permissions, for work that Pier does on its own. The name should contain a space,
// so that it can't be mistaken for a user name.
func Internal(name string) Caller {
	return Caller{Name: name, Source: name, Permissions: allPermissions{}}
}

type allPermissions struct{}

func (allPermissions) Version() (uint64, error) { return fsm.AnyAccess, nil }
func (allPermissions) Recheck() error           { return nil }
func (allPermissions) MayPush(oci.Repo) bool    { return true }
func (allPermissions) MayScan(oci.Repo) bool    { return true }
func (allPermissions) MayAdmin(oci.Repo) bool   { return true }

func (allPermissions) ReadsOnlyToScan(oci.Repo) bool                { return false }
func (allPermissions) MayLoosen(pattern.Namespace, oci.Repo) bool   { return true }
func (allPermissions) MayOverride(pattern.Namespace, oci.Repo) bool { return true }
func (allPermissions) MayReadUnsigned(oci.Repo, bool, bool) bool    { return true }
func (allPermissions) IsTenant() bool                               { return false }

func (allPermissions) NamespacesAround(oci.Repo) ([]pattern.Namespace, error) { return nil, nil }
