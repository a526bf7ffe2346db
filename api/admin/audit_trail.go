package admin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/audit"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/late"
	"pier/internal/pattern"
)

const (
	// recordTimeout limits how long a call waits to replicate a record that doesn't travel with a command.
	recordTimeout = 5 * time.Second
	// shareDepth is how many segments of a name decide whose space an audit record takes.
	shareDepth = 6
)

// auditor replicates the audit records of admin calls.
type auditor struct {
	own *audit.Log
	log *propose.GuardedLog
}

// audited invokes a handler, and makes sure that a change leaves a replicated audit record. A call never fails for the
// lack of one: it is then only in this node's own log.
func (a auditor) audited(
	ctx context.Context, s *httpguard.Session, call client.Invocation, handle handler[any, any],
) (any, error) {
	in := call.Request
	if call.Read || call.Audit == client.AuditLocally {
		return handle(ctx, s, in)
	}

	t := &trail{auditor: a, session: s, path: call.Path, right: call.Right, id: rand.Text(), began: time.Now().UTC()}
	t.byAdmin = s.IsAdmin()
	t.affected = affectedNamespace(in)

	if call.Audit == client.AuditAhead {
		t.store(ctx, t.line(http.StatusAccepted))
		response, err := handle(ctx, s, in)
		t.finishAhead(ctx, err)
		return response, err
	}

	response, err := handle(propose.WithAuditTrail(ctx, t), s, in)
	t.finish(ctx, err)
	return response, err
}

// affectedNamespace returns the innermost namespace around the pattern of a grant or policy, or "". An administrator's
// rule belongs to no namespace, but the owners whom it affects should still see the change.
func affectedNamespace(in any) string {
	var text string
	switch in := in.(type) {
	case client.Grant:
		text = in.Pattern
	case client.Policy:
		text = in.Pattern
	}

	literal, _, _ := strings.Cut(text, "*")
	namespace, _ := pattern.ParseNamespace(path.Dir(literal))
	return string(namespace)
}

// trail is the audit record of one call in progress. It implements propose.AuditTrail.
type trail struct {
	auditor
	session  *httpguard.Session
	path     string
	right    client.Right
	byAdmin  bool
	id       string // differs from the request's ID, which the client can choose
	began    time.Time
	affected string // see affectedNamespace

	mu     sync.Mutex
	ended  bool
	stored []byte // the body of the record in the state, or nil
}

// Record describes the call as far as its handler has filled in request.Object.
func (t *trail) Record() (fsm.AuditRecord, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ended {
		return fsm.AuditRecord{}, false
	}
	return t.record(t.line(http.StatusOK)), true
}

// auditPart is one of several changes that a call makes in one command. It is recorded like the call that would make
// this change alone, so that filters find it, and the owners whom it affects see it.
type auditPart struct {
	path, target string
	request      any
}

// recordsOfParts returns the audit records for the parts of the call to which ctx belongs.
func recordsOfParts(ctx context.Context, parts []auditPart) []fsm.AuditRecord {
	t, isAudited := propose.AuditTrailOf(ctx).(*trail)
	if !isAudited {
		return nil
	}

	records := make([]fsm.AuditRecord, len(parts))
	for i, part := range parts {
		line := t.line(http.StatusOK)
		line.Action = strings.TrimSuffix(line.Action, t.path) + part.path
		line.Target, _ = auditTarget(part.target)
		line.Namespace = cmp.Or(line.Namespace, affectedNamespace(part.request))

		records[i] = t.record(line)
		records[i].ID += "-" + strconv.Itoa(i)
	}
	return records
}

// Stored notes which version of the record the state has.
func (t *trail) Stored(record fsm.AuditRecord) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.stored = record.Body
}

// end keeps work that outlives the call from using the record. It returns the body that the state has, or nil.
func (t *trail) end() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.ended = true
	return t.stored
}

// finish stores the record of a call that proposed no command, and updates a record that is no longer accurate.
func (t *trail) finish(ctx context.Context, failure error) {
	changedNothing := t.end() == nil && failure != nil
	if changedNothing {
		return
	}

	// The status stays 200, so that a caller can't disguise a change as a refusal by disconnecting.
	line := t.line(http.StatusOK)
	line.Incomplete = failure != nil
	t.store(ctx, line)

	if t.end() == nil {
		t.own.CountUnreplicated()
		return
	}
	t.session.Request.Object.Replicated = failure == nil
}

// finishAhead adds the outcome to a record that was stored before its call began.
func (t *trail) finishAhead(ctx context.Context, failure error) {
	if failure == nil {
		t.finish(ctx, nil)
		return
	}

	if t.end() != nil {
		t.session.Request.Object.Replicated = t.store(ctx, t.line(apierr.From(failure).Status))
	}
}

// store replicates a line in a log entry of its own, unless the state already has it. It reports whether it succeeded.
func (t *trail) store(ctx context.Context, line client.AuditLine) bool {
	record := t.record(line)
	if bytes.Equal(record.Body, t.end()) {
		return true
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(late.WithoutChecks(ctx)), recordTimeout)
	defer cancel()

	if err := t.log.StoreAuditRecord(ctx, record); err != nil {
		return false
	}

	t.Stored(record)
	return true
}

func (t *trail) line(status int) client.AuditLine {
	line := t.own.Describe(t.session.Request, http.MethodPost, status)
	line.Time = t.began
	line.Namespace = cmp.Or(line.Namespace, t.affected)
	return line
}

func (t *trail) record(line client.AuditLine) fsm.AuditRecord {
	body, _ := request.EncodeJSON(line) // A line has only fields that can be encoded.

	place := strings.Split(cmp.Or(line.Namespace, line.Repository), "/")
	place = place[:min(len(place), shareDepth)]

	return fsm.AuditRecord{ID: t.id, Share: t.share(line, place), Scope: place[0], Body: body}
}

// share decides whose space a record takes. place holds the segments of the changed namespace or repository.
func (t *trail) share(line client.AuditLine, place []string) []string {
	// The colon sets a caller apart from the segments of a name.
	caller := line.Kind + ":" + line.Principal
	leaf := []string{caller, line.Action}

	// Pipelines make these calls all day, sometimes with an administrator's credentials.
	isRoutine := t.right == client.MayPush || t.right == client.MayReport || t.right == client.MayBackUp
	byOwner := t.session.Manages(line.Repository) || t.session.Owns(pattern.Namespace(line.Namespace))

	switch {
	case t.byAdmin && !isRoutine:
		return slices.Concat([]string{fsm.AuditAdministrators}, leaf)
	case t.right == client.MayAdmin:
		// The action comes early, so that garbage collections, which cost nothing to repeat, can't displace purges.
		return slices.Concat([]string{fsm.AuditPurges, place[0], line.Action}, place[1:], []string{caller})
	case byOwner && !isRoutine:
		return slices.Concat([]string{fsm.AuditOwners}, place, leaf)
	case line.Kind == "robot":
		// An owner can create many robots, but all their names begin with the namespace and a hyphen.
		team, _, _ := strings.Cut(caller, "-")
		return slices.Concat([]string{fsm.AuditUsers, team}, leaf)
	default:
		return slices.Concat([]string{fsm.AuditUsers}, leaf)
	}
}
