package accounts

import (
	"context"
	"fmt"
	"time"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
)

// Session is an authorized request. *httpguard.Session implements it, and documents the methods.
type Session interface {
	// These methods say who the caller is, and what the caller manages.
	Caller() auth.Caller
	IsAdmin() bool
	IsTenant() bool
	Owns(pattern.Namespace) bool
	Manages(nameOrPattern string) bool

	// These methods declare the namespace that the request changes, and fail unless the caller owns it.
	ActIn(pattern.Namespace) error
	ChooseNamespace(requested string, patterns ...string) (pattern.Namespace, error)

	// These methods read and change the replicated state, and fail if the caller has lost the permission.
	Wait(context.Context, propose.Freshness) error
	Snapshot(context.Context, propose.Freshness) (*Snapshot, error)
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	ProposeIf(context.Context, fsm.Command, func(*Snapshot) error) (fsm.Result, error)

	// These methods check names and passwords as a login would.
	IsAccountName(ctx context.Context, name string) (bool, error)
	CheckPassword(ctx context.Context, password string) error

	// These methods add messages for the user to the response.
	Warn(text string)
	Advise(steps []string, listings string)
}

// Accounts makes the changes that need more of a node than a Session offers. It is safe for concurrent use.
type Accounts struct {
	state    *fsm.State
	mirror   *mirror.Mirror
	snapshot func() (*Snapshot, error)
	now      func() time.Time
	hasher   auth.Hasher
}

// New returns the accounts in state. snapshot returns this node's current permissions, without waiting for a quorum.
func New(
	state *fsm.State, m *mirror.Mirror, snapshot func() (*Snapshot, error), now func() time.Time, hasher auth.Hasher,
) *Accounts {
	return &Accounts{state: state, mirror: m, snapshot: snapshot, now: now, hasher: hasher}
}

// latestAccess waits for the latest state, and returns its access records.
func (a *Accounts) latestAccess(ctx context.Context, s Session) (fsm.Access, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return fsm.Access{}, err
	}
	return a.state.Access()
}

func refuse(reason images.Refusal, format string, args ...any) error {
	return &images.RequestError{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

func invalid(err error) error { return model.KeepBlame(err, invalidf("%v", err)) }

func invalidf(format string, args ...any) error { return refuse(images.Invalid, format, args...) }

func conflict(format string, args ...any) error { return refuse(images.Conflict, format, args...) }

func forbidden(format string, args ...any) error { return refuse(images.Forbidden, format, args...) }

// convertAll converts each element of a list. The result is never nil, so that an empty list is [] in JSON.
func convertAll[In, Out any](list []In, convert func(In) Out) []Out {
	converted := make([]Out, len(list))
	for i, element := range list {
		converted[i] = convert(element)
	}
	return converted
}
