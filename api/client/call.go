package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
)

// Prefix is the URL path prefix of all admin API calls.
const Prefix = "/api/v1"

// PathOpenAPI is the path of the OpenAPI document, relative to Prefix. Reading it requires no authentication.
const PathOpenAPI = "/openapi.json"

// Right is the permission that a call requires. A client that connects through the node's control socket passes every
// permission check.
type Right int

// These are the permissions that a call can require. The pattern ** stands for all repositories.
const (
	// Admin requires the admin permission on **. While access control is off, the call can be made only through the
	// control socket.
	Admin Right = iota
	// AdminUnlessOpen requires the admin permission on **. While access control is off, anyone can make the call.
	AdminUnlessOpen
	// MayReadStatus requires the monitor or backup permission on **. While access control is off, anyone can make the
	// call.
	MayReadStatus
	// MayMonitor requires the monitor permission on **. While access control is off, the call can be made only through
	// the control socket.
	MayMonitor
	// MayBackUp requires the backup permission on **. While access control is off, the call can be made only through
	// the control socket.
	MayBackUp
	// Public allows anyone to make the call without authenticating.
	Public
	// LoggedIn requires authentication if access control is on. An access token must include the scope
	// registry:catalog:*. The response covers only repositories that the caller may pull from.
	LoggedIn
	// AnyLogin requires a user or robot if access control is on. An access token must include the scope
	// registry:catalog:* or cluster:pier:admin.
	AnyLogin
	// OwnAccount requires a user who has logged in with a password or through an identity provider.
	OwnAccount
	// MayReport requires the report permission on at least one pattern. An access token must include the scope
	// registry:catalog:*. While access control is off, anyone can make the call.
	MayReport
	// MayManage requires the admin permission on **, or the owner permission on a namespace. An owner sees and changes
	// only what belongs to that namespace. While access control is off, the call can be made only through the control
	// socket.
	MayManage
	// MayManageUnlessOpen is like MayManage, but anyone can make the call while access control is off.
	MayManageUnlessOpen
	// MayPull, MayPush, MayDelete and MayAdmin require the corresponding permission on the repository that the request
	// names. If the request names no repository, they require the admin permission on **.
	MayPull
	MayPush
	MayDelete
	MayAdmin
)

// Auditing says how a call gets into the replicated audit log.
type Auditing int

const (
	// AuditWithChange stores the record in the same log entry as each command that the call proposes. If a successful
	// call proposes no command, the record gets an entry of its own.
	AuditWithChange Auditing = iota
	// AuditAhead stores the record before the call begins, and adds the outcome afterwards. It is meant for changes that
	// other nodes or background work carry out.
	AuditAhead
	// AuditLocally marks a call that changes nothing in this cluster, such as a test. Only the node's own log has it.
	AuditLocally
)

// Stability says how long a call stays compatible; see docs/reference/stability.md.
type Stability string

const (
	// Stable calls are public, and keep their names. This is the default.
	Stable Stability = ""
	// Provisional calls are public, but may change in a minor release.
	Provisional Stability = "provisional"
	// Internal calls exist only for Pier's own commands and pages.
	Internal Stability = "internal"
)

// NotComputed is the value of a count or a size that the node hasn't determined.
const NotComputed = -1

// None is an empty object. It is used by calls that take no arguments or return no result.
type None struct{}

// Call declares one call of the admin API, with request type In and response type Out. The server uses the declaration
// to route, authorize and audit requests. Clients make the call with Do or Run.
type Call[In, Out any] struct {
	// Path is the URL path, relative to Prefix.
	Path string
	// Stability says whether scripts can rely on the call.
	Stability Stability
	// Right is the permission that the caller needs. The default is Admin.
	Right Right
	// Read marks a call that changes nothing. Such a call is sent as a GET with the request in the query string, so
	// every field of the request must encode as a JSON string. All other calls are sent as a POST with a JSON body.
	Read bool
	// Slow exempts a Read from the client's ReadTimeout, because its duration grows with the size of the registry.
	Slow bool
	// Repo returns the repository on which the caller needs the permission. The client also sends that name as the
	// "repository" query parameter. Repo is nil for calls that aren't authorized per repository.
	Repo func(In) string
	// To returns the other name of a renamed repository, on which the caller also needs permissions. The function may
	// be nil.
	To func(In) string
	// Target summarizes what a request changes, for the audit log. The result must not contain secrets. Target may be
	// nil.
	Target func(In) string
	// Audit says how a call that isn't a Read gets into the replicated audit log.
	Audit Auditing
	// Revokes marks a call that removes some access. If it finds nothing to remove, it waits for all nodes nevertheless,
	// because it may repeat a call that was interrupted while it waited.
	Revokes bool
	// MaxBytes limits the size of the request's body. The default is 512 KiB.
	MaxBytes int64
}

// Invocation is a Call together with one request. Go compiles a generic function again for each of the 140 calls, so
// the code that sends and serves requests works with this type instead.
type Invocation struct {
	Path       string
	Right      Right
	Read, Slow bool
	Audit      Auditing

	// Request has the call's type In.
	Request any
	// PerRepo is true if the call is authorized per repository, even if Repo is empty.
	PerRepo bool
	// Repo, To and Target are the results of the call's functions with these names. They are empty if it has none.
	Repo, To, Target string
}

// With returns the invocation of the call with the given request.
func (call Call[In, Out]) With(in In) Invocation {
	return Invocation{
		Path: call.Path, Right: call.Right, Read: call.Read, Slow: call.Slow, Audit: call.Audit,

		Request: in,
		PerRepo: call.Repo != nil,
		Repo:    textOf(call.Repo, in),
		To:      textOf(call.To, in),
		Target:  textOf(call.Target, in),
	}
}

func textOf[In any](describe func(In) string, in In) string {
	if describe == nil {
		return ""
	}
	return describe(in)
}

// Do sends the request to the client's node and returns the decoded response. If the node responds with an error
// status, Do returns an *Error.
func (call Call[In, Out]) Do(ctx context.Context, c *Client, in In) (out Out, err error) {
	err = c.invoke(ctx, call.With(in), &out)
	return out, err
}

// invoke sends a request, and decodes the response into out.
func (c *Client) invoke(ctx context.Context, call Invocation, out any) (err error) {
	method := http.MethodPost
	body := call.Request
	query := url.Values{}

	if call.Read {
		method = http.MethodGet
		body = nil
		query, err = Query(call.Request)
		if err != nil {
			return err
		}
	}

	if call.Read && !call.Slow && c.opts.ReadTimeout > 0 {
		limited, cancel := context.WithTimeout(ctx, c.opts.ReadTimeout)
		defer cancel()
		ctx = limited
	}

	scope := controlScope
	if call.Repo != "" {
		query.Set("repository", call.Repo)
		scope += " repository:" + call.Repo + ":*"
	}
	if call.To != "" {
		scope += " repository:" + call.To + ":*"
	}
	if call.Right == OwnAccount {
		scope = accountScope
	}
	if call.Path == GetStatus.Path {
		scope = statusScope
	}

	path := Prefix + call.Path
	if len(query) > 0 {
		path += "?" + query.Encode()
	}

	return c.call(ctx, method, path, scope, body, out)
}

// Run is like Do, but discards the response. If the node responds with an error status, Run returns an *Error.
func (call Call[In, Out]) Run(ctx context.Context, c *Client, in In) error {
	_, err := call.Do(ctx, c, in)
	return err
}

// Query encodes the request of a read-only call as URL query parameters. It returns an error if a field of the request
// doesn't encode as a JSON string.
func Query(in any) (url.Values, error) {
	data, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}

	var fields map[string]string
	if err := json.Unmarshal(data, &fields); err != nil {
		return nil, err
	}

	query := url.Values{}
	for name, value := range fields {
		query.Set(name, value)
	}
	return query, nil
}
