package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"time"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/remote"
	"pier/images/report"
	"pier/internal/disk"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/outcome"
)

// unansweredLimit is how long a client may have waited for its response before hanging up is no longer its own fault.
const unansweredLimit = 25 * time.Second

// intendedRefusals have the status of a fault only so that clients try again.
var intendedRefusals = []error{blobsync.ErrUploadBusy, model.ErrNeedsUpgrade}

// provokableFaults are the faults that a client can cause on a sound node: with a flood, with costly or oversized
// content, or by changing something during its own requests. They are a problem if they last, but never an outage.
var provokableFaults = []error{
	limits.ErrBusy, context.Canceled,
	inspect.ErrLate, report.ErrPending, disk.ErrNoSpace, blobsync.ErrNodesFull,
	fsm.ErrAccessChanged, fsm.ErrBlobReplaced, fsm.ErrNotMirrored,
}

func isAnyOf(err error, targets []error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// recordOutcome tells the tracker how a request has ended. A relayed request fails on the node that has served it,
// because only that node has the fault.
func (a *API) recordOutcome(info *request.Info, r *http.Request, elapsed time.Duration) {
	info.Attempt.Subject.Size = max(info.Attempt.Subject.Size, info.Received())

	isServed := info.Fault == nil && info.Refusal == nil && info.Status() < http.StatusBadRequest
	if isServed && info.IsPushOrPull() {
		a.handshakes.recordServed(r)
	}
	if request.IsCheck(r) {
		return
	}

	if info.Fault != nil {
		a.recordFailure(info, r)
		return
	}
	if info.Refusal != nil {
		a.recordIfUnanswered(info, r, elapsed-info.Transferring())
		a.recordIfStalled(info)
		return
	}

	if isPushOrPull(r) {
		a.cfg.Outcomes.Request(outcome.Admission, outcome.Subject{}, nil)
	}
	if isLogin(info, r) {
		a.cfg.Outcomes.Request(outcome.Logins, outcome.Subject{}, nil)
	}
	if attempt := info.Attempt; attempt.IsCompletedBy(info.Status()) {
		a.cfg.Outcomes.Request(attempt.Work, attempt.Subject, nil)
	}
}

// recordIfUnanswered records a failure if the client has given up on a request that hung in this node.
func (a *API) recordIfUnanswered(info *request.Info, r *http.Request, waited time.Duration) {
	hasGivenUp := r.Context().Err() != nil && waited >= unansweredLimit
	if !hasGivenUp || info.Attempt.Work == "" {
		return
	}

	phases, _ := info.Phases.Summary()
	err := fmt.Errorf("a client gave up after %s without a response; the node waited for %v",
		waited.Round(time.Second), phases)
	a.cfg.Outcomes.Request(info.Attempt.Work, outcome.Subject{Size: info.Attempt.Subject.Size}, err)
}

// recordIfStalled records a failure if a download has hung on its way to the client. A client can fake that, so the
// failure has no reference, and never counts toward an outage.
func (a *API) recordIfStalled(info *request.Info) {
	hasBegun := info.Answered() && info.Status() < http.StatusMultipleChoices
	if info.Attempt.Work != outcome.LayerPulls || !hasBegun || info.LongestStall() < unansweredLimit {
		return
	}

	err := fmt.Errorf("a download by %s stalled for %s, and then broke off; check the network and any proxy on the way",
		info.Address, info.LongestStall().Round(time.Second))
	a.cfg.Outcomes.Request(outcome.LayerPulls, outcome.Subject{Size: info.Attempt.Subject.Size}, err)
}

func (a *API) recordFailure(info *request.Info, r *http.Request) {
	// Package httpguard records the failures of identity providers under their names.
	if isAnyOf(info.Fault, intendedRefusals) || httpguard.IsProviderFault(info.Fault) {
		return
	}

	work := info.Attempt.Work
	switch {
	case work != "":
	case isLogin(info, r):
		work = outcome.Logins
	case isPushOrPull(r):
		work = outcome.Admission
	default:
		return
	}

	subject := info.Attempt.Subject
	if isAnyOf(info.Fault, provokableFaults) || dependsOnUpstream(info) {
		subject.Reference = ""
	}
	a.cfg.Outcomes.Request(work, subject, info.Fault)
}

// isLogin reports whether a request has exchanged credentials for a token or a session, or has tried to.
func isLogin(info *request.Info, r *http.Request) bool {
	isUnidentified := info.Caller.Name == "" && info.Fault != nil
	return info.Login && (r.URL.Path == httpguard.TokenPath || info.Object.Action == request.ActionLogin || isUnidentified)
}

// dependsOnUpstream reports whether an upstream may be to blame for a failed request.
func dependsOnUpstream(info *request.Info) bool {
	kind, _ := info.Attempt.Work.Split()
	_, isRemote := errors.AsType[*remote.Error](info.Fault)
	_, isOfFile := errors.AsType[*fs.PathError](info.Fault)

	isLocal := isOfFile || errors.Is(info.Fault, errPanicked)
	return isRemote || (kind == outcome.Upstream && !isLocal)
}
