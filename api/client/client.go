package client

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

const (
	maxAnswer = 16 << 20
	// maxIdle is how many connections stay open between requests. An import makes up to 24 requests at a time.
	maxIdle = 32
)

// Options configures a Client. Set either Socket or Server.
type Options struct {
	// Socket is the path of the node's control socket. It is ignored if Server is set.
	Socket string
	// Server is the URL of the node's API. If it has no scheme, http is assumed.
	Server string
	// Login holds the credentials for Server. The control socket needs none.
	Login Login
	// Dial opens connections to the socket or the server. If it is nil, a net.Dialer is used.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Warn is called with the text of each Warning header in a response. It may be nil.
	Warn func(text string)
}

// Client calls the API of one node. It is safe for concurrent use. Calls end with their context. If the node refuses a
// call, the error is an *Error.
type Client struct {
	base   string
	at     string // the node's address, for errors
	http   *http.Client
	socket bool
	login  *bearer // nil without a login
	warn   func(text string)
}

// New makes a client; it connects with the first call.
func New(o Options) *Client {
	if o.Dial == nil {
		o.Dial = (&net.Dialer{Timeout: connectWait}).DialContext
	}
	if o.Server != "" {
		transport := o.Login.transport()
		transport.DialContext, transport.MaxIdleConnsPerHost = o.Dial, maxIdle
		base := strings.TrimSuffix(o.Server, "/")
		if !strings.Contains(base, "://") {
			base = "http://" + base
		}
		c := &Client{base: base, at: base, http: &http.Client{Transport: transport, CheckRedirect: stay}, warn: o.Warn}
		if o.Login.Token != "" {
			c.login = &bearer{login: o.Login, busy: make(chan struct{}, 1), tokens: make(map[string]accessToken)}
		}
		return c
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return o.Dial(ctx, "unix", o.Socket) }
	socket := &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: maxIdle}}
	return &Client{base: "http://pier", at: o.Socket, socket: true, http: socket, warn: o.Warn}
}

// stay refuses redirects: they could send a password or a token to another server, or from HTTPS to HTTP.
func stay(r *http.Request, _ []*http.Request) error {
	return fmt.Errorf("it redirects to %s://%s; use that address if it is the right one", r.URL.Scheme, r.URL.Host)
}

// Health returns nil if the node can serve pulls, or if push is true, also pushes.
func (c *Client) Health(ctx context.Context, push bool) error {
	path := "/readyz"
	if push {
		path += "?for=push"
	}
	return c.call(ctx, http.MethodGet, path, controlScope, nil, nil)
}

// call makes a request with a token of the scope.
func (c *Client) call(ctx context.Context, method, path, scope string, in, out any) error {
	var body io.Reader
	if in != nil {
		data, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(data)
	}
	resp, err := c.send(ctx, method, path, scope, "", body)
	if err != nil {
		return err
	}
	return decode(resp, out)
}

// send makes a request with a token for the scope, or without a token if the scope is empty. The caller closes the
// answer's body. If the node refuses, the error is an *Error.
func (c *Client) send(
	ctx context.Context, method, path, scope, mediaType string, body io.Reader,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err == nil {
		err = c.authorize(req, scope)
	}
	if err != nil {
		return nil, err
	}
	if mediaType != "" {
		req.Header.Set("Content-Type", mediaType)
	}
	return c.do(req)
}

// do makes an authorized request. The caller closes the answer's body. If the node refuses, the error is an *Error.
func (c *Client) do(req *http.Request) (*http.Response, error) {
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.noAnswer(err)
	}
	for _, header := range resp.Header.Values("Warning") {
		if text, err := strconv.Unquote(strings.TrimPrefix(header, "299 - ")); err == nil && c.warn != nil {
			c.warn(text)
		}
	}
	if resp.StatusCode/100 != 2 {
		return nil, errorOf(resp)
	}
	return resp, nil
}

// decode decodes an answer into out, which may be nil.
func decode(resp *http.Response, out any) error {
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return fmt.Errorf("read the node's answer: %w", err)
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("decode the node's answer: %w", err)
	}
	return nil
}

func (c *Client) noAnswer(err error) error {
	var outer *url.Error // names a URL that the user never typed
	if errors.As(err, &outer) {
		err = outer.Err
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("only root and the user that runs the node may use %s: %w", c.at, err)
	}
	var untrusted x509.UnknownAuthorityError
	if errors.As(err, &untrusted) {
		return fmt.Errorf("the certificate of the node at %s is not trusted here "+
			"(`pier ca install HOST:PORT`, or `pier login --ca FILE`): %w", c.at, err)
	}
	if c.socket {
		return fmt.Errorf("no answer from the node at %s "+
			"(is `pier serve` running, and is --data-dir its directory? for another machine, set --server): %w", c.at, err)
	}
	return fmt.Errorf("no answer from the node at %s: %w", c.at, err)
}

// errorOf returns the *Error of an answer. For a 500 its message has the request ID, which the node's log has too.
func errorOf(resp *http.Response) error {
	defer func() { _ = resp.Body.Close() }()
	data, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	status := resp.StatusCode
	var body struct {
		Errors []struct {
			Code, Message string
			Detail        any
		} `json:"errors"`
	}
	e := &Error{Status: status, Code: "UNKNOWN", Message: fmt.Sprintf("%d: %.200s", status, bytes.TrimSpace(data))}
	if json.Unmarshal(data, &body) == nil && len(body.Errors) > 0 {
		e.Code, e.Message = body.Errors[0].Code, body.Errors[0].Message
		detail, _ := body.Errors[0].Detail.(map[string]any)
		e.Setting, _ = detail["setting"].(string)
	}
	if id := resp.Header.Get("X-Request-Id"); id != "" && status == http.StatusInternalServerError {
		e.Message += ": " + id
	}
	return e
}

// Error is an error response from a node.
type Error struct {
	// Status is the HTTP status code.
	Status int
	// Code is the machine-readable error code, or UNKNOWN if the response wasn't in the API's error format.
	Code string
	// Message is the human-readable explanation.
	Message string
	// Setting is the name of the invalid setting that Message begins with. It is empty for other errors.
	Setting string
}

func (e *Error) Error() string { return e.Message }

// StatusCode returns the HTTP status code. It lets other packages inspect the error without importing this one.
func (e *Error) StatusCode() int { return e.Status }
