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
	"time"

	"pier/internal/model"
)

const (
	// maxResponseSize is the maximum number of bytes of a response that the client reads into memory.
	maxResponseSize = 16 << 20
	// maxResultSize replaces maxResponseSize for the result of an admin call, which may hold all in-use lists.
	maxResultSize = 512 << 20
	// maxIdleConns is the number of idle connections kept for reuse. It is enough for the 24 concurrent requests that
	// an import makes.
	maxIdleConns = 32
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
	// Lookup returns the IP addresses of a host. If there are several, the client connects to a node that is ready. If
	// both Lookup and Dial are nil, the system's resolver is used.
	Lookup func(ctx context.Context, host string) ([]string, error)
	// Warn is called with the text of each Warning header in a response. It may be nil.
	Warn func(text string)
	// NoteStale is called with the value of model.HeaderStale in each response that has one. After a denial without that
	// header, it is called with "", because the node has a leader then. NoteStale may be nil.
	NoteStale func(reason string)
	// NoteRevocation, if set, makes the calls that take access away return before the change holds on every node. It is
	// called after each of them. If pending was true the last time, the caller must finish with AwaitRevocations.
	NoteRevocation func(pending bool)
	// ReadTimeout limits each call that is declared as a Read. Zero means no limit.
	ReadTimeout time.Duration
}

// Client calls the API of one node. It is safe for concurrent use. Apart from Options.ReadTimeout, requests have
// no overall timeout, so use their context to set one. When the node responds with an error status, methods return an
// error that is or wraps an *Error.
type Client struct {
	opts    Options
	baseURL string
	// address is the node's URL or socket path, as shown in error messages.
	address string
	http    *http.Client
	// auth is nil if the client has no token or secret to authenticate with.
	auth *tokenCache
	// isStrict is set in the result of Strict.
	isStrict bool
}

// New returns a client for the node that the options describe. It doesn't connect until the first request.
func New(opts Options) *Client {
	if opts.Dial == nil && opts.Lookup == nil {
		opts.Lookup = net.DefaultResolver.LookupHost
	}
	if opts.Dial == nil {
		opts.Dial = (&net.Dialer{Timeout: connectTimeout}).DialContext
	}

	if opts.Server != "" {
		return newServerClient(opts)
	}
	return newSocketClient(opts)
}

func newServerClient(opts Options) *Client {
	baseURL := strings.TrimSuffix(opts.Server, "/")
	if !strings.Contains(baseURL, "://") {
		baseURL = "http://" + baseURL
	}

	transport := opts.Login.Transport()
	transport.DialContext = opts.Dial
	transport.MaxIdleConnsPerHost = maxIdleConns
	if opts.Lookup != nil {
		transport.DialContext = nodeDialer{baseURL, opts.Login, opts.Lookup, opts.Dial}.dialContext
	}

	c := &Client{
		opts:    opts,
		baseURL: baseURL,
		address: baseURL,
		http:    &http.Client{Transport: transport, CheckRedirect: refuseRedirect},
	}
	if opts.Login.Token != "" {
		c.auth = &tokenCache{
			lock:   make(chan struct{}, 1),
			tokens: make(map[string]accessToken),
		}
	}
	return c
}

func newSocketClient(opts Options) *Client {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return opts.Dial(ctx, "unix", opts.Socket)
		},
		MaxIdleConnsPerHost: maxIdleConns,
	}

	return &Client{
		opts:    opts,
		baseURL: "http://pier",
		address: opts.Socket,
		http:    &http.Client{Transport: transport},
	}
}

// refuseRedirect keeps the HTTP client from following redirects, which could send a password or a token to another
// server, or downgrade from HTTPS to HTTP.
func refuseRedirect(r *http.Request, _ []*http.Request) error {
	return fmt.Errorf("the server redirects to %s://%s; if you trust that address, connect to it directly",
		r.URL.Scheme, r.URL.Host)
}

// Health checks that the node is ready to serve pulls and, if push is true, to accept pushes as well. It returns an
// *Error if the node responds that it isn't ready.
func (c *Client) Health(ctx context.Context, push bool) error {
	path := "/readyz"
	if push {
		path += "?for=push"
	}
	return c.call(ctx, http.MethodGet, path, controlScope, nil, nil)
}

// call sends in as a JSON body and decodes the JSON response into out. Either may be nil.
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

// send makes a request with an access token for the scope, or without a token if the scope is empty. A status other
// than 2xx is returned as an *Error. On success, the caller must close the response body.
func (c *Client) send(
	ctx context.Context, method, path, scope, mediaType string, body io.Reader,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.baseURL+path, body)
	if err != nil {
		return nil, err
	}

	if err := c.authorize(req, scope); err != nil {
		return nil, err
	}
	if mediaType != "" {
		req.Header.Set("Content-Type", mediaType)
	}

	return c.do(req)
}

// do sends a prepared request and reports the response's Warning headers. A status other than 2xx is returned as an
// *Error. On success, the caller must close the response body.
func (c *Client) do(req *http.Request) (*http.Response, error) {
	send := c.roundTrip
	if c.isStrict {
		send = c.roundTripStrictly
	}

	if c.opts.NoteRevocation != nil && req.Method == http.MethodPost {
		req.Header.Set(model.HeaderRevocation, model.RevocationPending)
	}

	resp, err := send(req)
	if err != nil {
		return nil, err
	}

	if revocation := resp.Header.Get(model.HeaderRevocation); revocation != "" && c.opts.NoteRevocation != nil {
		c.opts.NoteRevocation(revocation == model.RevocationPending)
	}

	// A node that has been restored without its cluster secret refuses old tokens, but accepts the credentials.
	if resp.StatusCode == http.StatusUnauthorized && c.auth != nil {
		c.auth.isDoubtful.Store(true)
	}

	for _, text := range Warnings(resp.Header) {
		if c.opts.Warn != nil {
			c.opts.Warn(text)
		}
	}

	stale := resp.Header.Get(model.HeaderStale)
	isDenial := resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden
	if c.opts.NoteStale != nil && (stale != "" || isDenial) {
		c.opts.NoteStale(stale)
	}

	if resp.StatusCode/100 != 2 {
		return nil, ReadError(resp)
	}
	return resp, nil
}

func (c *Client) roundTrip(req *http.Request) (*http.Response, error) {
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, Unreachable(c.connectionError(err))
	}
	return resp, nil
}

// Warnings returns the texts of a response's Warning headers.
func Warnings(header http.Header) []string {
	var texts []string
	for _, value := range header.Values("Warning") {
		if text, err := strconv.Unquote(strings.TrimPrefix(value, "299 - ")); err == nil {
			texts = append(texts, text)
		}
	}
	return texts
}

// decode reads and closes the response body, and decodes it as JSON into out unless out is nil.
func decode(resp *http.Response, out any) error {
	defer func() { _ = resp.Body.Close() }()

	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResultSize))
	if err != nil {
		return Unreachable(fmt.Errorf("read the node's response: %w", err))
	}
	if out == nil {
		return nil
	}

	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("decode the node's response: %w", err)
	}
	return nil
}

// connectionError wraps a transport error with the node's address and, for common causes, a hint on how to fix it.
func (c *Client) connectionError(err error) error {
	// Strip the url.Error, because its message contains a request URL that the user never typed.
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		err = urlErr.Err
	}

	var untrusted x509.UnknownAuthorityError
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("only root and the user that runs the node may use %s: %w", c.address, err)

	case errors.As(err, &untrusted):
		return fmt.Errorf("the certificate of the node at %s is not trusted here "+
			"(`pier setup HOST:PORT`, or `pier auth login --ca FILE`): %w", c.address, err)

	case c.opts.Server == "":
		return fmt.Errorf("no answer from the node at %s "+
			"(is `pier serve` running, and is --data-dir its directory? "+
			"for a registry on another machine, run `pier auth login HOST:PORT` or set --server): %w",
			c.address, err)

	default:
		return fmt.Errorf("no answer from the node at %s: %w", c.address, err)
	}
}

// ReadError converts an error response to an *Error, and closes its body. For status 500, it appends the request ID
// to the message, so that the user can find the cause in the node's log.
func ReadError(resp *http.Response) *Error {
	defer func() { _ = resp.Body.Close() }()

	// The raw body is the fallback for responses that aren't in the API's error format, such as a proxy's error page.
	data, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	apiErr := &Error{
		Status:  resp.StatusCode,
		Code:    codeOfStatus(resp.StatusCode),
		Message: fmt.Sprintf("%d: %.200s", resp.StatusCode, bytes.TrimSpace(data)),
	}

	var body struct {
		Errors []struct {
			Code, Message string
			Detail        any
		} `json:"errors"`
	}
	err := json.Unmarshal(data, &body)
	apiErr.IsForeign = err != nil || len(body.Errors) == 0
	if !apiErr.IsForeign {
		first := body.Errors[0]
		detail, _ := first.Detail.(map[string]any)

		apiErr.Code = first.Code
		apiErr.Message = first.Message
		apiErr.Setting, _ = detail["setting"].(string)
		apiErr.AwaitsScan = detail["awaits_scan"] == true
		apiErr.Rule, _ = detail["rule"].(string)
		apiErr.NoQuorum = detail["no_quorum"] == true
	}

	requestID := resp.Header.Get("X-Request-Id")
	if requestID != "" && resp.StatusCode == http.StatusInternalServerError {
		apiErr.Message += ": " + requestID
	}
	return apiErr
}

// StatusOf returns the HTTP status of the *Error in err's chain, or 0 if there is no such error.
func StatusOf(err error) int {
	if apiErr, ok := errors.AsType[*Error](err); ok {
		return apiErr.Status
	}
	return 0
}

// Error is an error response from a node.
type Error struct {
	// Status is the HTTP status code.
	Status int
	// Code is the machine-readable error code, or UNKNOWN if the response wasn't in the API's error format. A proxy's
	// status 502, 503 or 504 counts as UNAVAILABLE.
	Code string
	// Message is the human-readable explanation.
	Message string
	// Setting names the setting that the node rejected, in which case Message begins with that name. Setting is empty
	// if the error isn't about a setting.
	Setting string
	// AwaitsScan is true if a release gate has refused a tag, and the same request may succeed after the next scan.
	AwaitsScan bool
	// Rule names the policy rule that has refused the request, such as "quota". It is empty for other errors.
	Rule string
	// NoQuorum is true if the request has failed because the node reaches no majority of its cluster.
	NoQuorum bool
	// IsForeign is true if the response wasn't in the API's error format, so that it probably comes from a proxy.
	IsForeign bool
}

func (e *Error) Error() string { return e.Message }

// IsUnknownCall reports whether a node has refused a request because its version lacks the call.
func IsUnknownCall(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && refusal.Status == http.StatusNotFound && strings.HasPrefix(refusal.Message, "no such endpoint")
}

// Is makes the error match model.ErrNoQuorum if NoQuorum is set.
func (e *Error) Is(target error) bool { return e.NoQuorum && target == model.ErrNoQuorum }

// StatusCode returns the HTTP status code. It lets other packages inspect the error without importing this one.
func (e *Error) StatusCode() int { return e.Status }
