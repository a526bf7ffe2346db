package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
)

// Prefix is the path below which the admin API answers.
const Prefix = "/api/v1"

// PathOpenAPI is the path of the OpenAPI document that describes all calls. It needs no login.
const PathOpenAPI = "/openapi.json"

// Right is the permission that a call needs. The operator, who uses the node's own socket, may make every call.
type Right int

const (
	// Admin needs the right admin on **. While access control is off, only the operator can make such calls.
	Admin Right = iota
	// AdminUnlessOpen needs the right admin on **, and nothing while access control is off.
	AdminUnlessOpen
	// MayReadStatus needs the right monitor or backup on **, and nothing while access control is off.
	MayReadStatus
	// MayMonitor and MayBackUp need the right monitor or backup on **. While access control is off, they are as Admin.
	MayMonitor
	MayBackUp
	// Public needs nothing.
	Public
	// LoggedIn needs a login if access control is on. If the login is a token, its scope must include
	// registry:catalog:*. The answer has only what the caller may pull.
	LoggedIn
	// OwnAccount needs a user that has logged in with a password or at a provider.
	OwnAccount
	// MayPull, MayPush, MayDelete and MayAdmin need that right on the call's repository, or admin on ** if it names
	// none.
	MayPull
	MayPush
	MayDelete
	MayAdmin
)

// None is the request of a call that takes nothing, and the answer of a call that returns nothing.
type None struct{}

// Call declares one call of the admin API. The server routes, authorizes and audits requests by it; clients make them
// with Do and Run.
type Call[In, Out any] struct {
	Path  string // below Prefix
	Right Right
	// Read makes the call a GET, which changes nothing and has its request in the query. In JSON, all fields of the
	// request must be strings.
	Read bool
	// Repo returns the repository on which the caller needs the right. The client also sends it as the query
	// parameter repository.
	Repo func(In) string
	// To returns the repository's new name, on which the caller needs rights too. It may be nil.
	To func(In) string
	// Target names what a request changes, for the audit log. It must return no secret. It may be nil.
	Target func(In) string
}

// Do makes the call. If the node refuses it, the error is an *Error.
func (call Call[In, Out]) Do(ctx context.Context, c *Client, in In) (out Out, err error) {
	method, body, query, scope := http.MethodPost, any(in), url.Values{}, controlScope
	if call.Read {
		method, body = http.MethodGet, nil
		if query, err = call.Query(in); err != nil {
			return out, err
		}
	}
	if call.Repo != nil && call.Repo(in) != "" {
		query.Set("repository", call.Repo(in))
		scope += " repository:" + call.Repo(in) + ":*"
	}
	if call.To != nil && call.To(in) != "" {
		scope += " repository:" + call.To(in) + ":*"
	}
	if call.Right == OwnAccount {
		scope = accountScope
	}
	path := Prefix + call.Path
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	err = c.call(ctx, method, path, scope, body, &out)
	return out, err
}

// Run makes the call and drops its answer. If the node refuses it, the error is an *Error.
func (call Call[In, Out]) Run(ctx context.Context, c *Client, in In) error {
	_, err := call.Do(ctx, c, in)
	return err
}

// Query encodes the request of a Read call as a query.
func (call Call[In, Out]) Query(in In) (url.Values, error) {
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

// DecodeQuery returns the JSON of a request that came in a query.
func DecodeQuery(query url.Values) ([]byte, error) {
	fields := make(map[string]string, len(query))
	for name := range query {
		fields[name] = query.Get(name)
	}
	return json.Marshal(fields)
}
