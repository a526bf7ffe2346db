package request

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"pier/api/access/auth"
	"pier/api/apierr"
	"pier/internal/late"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/timing"
)

// HeaderID is the header that carries a request's ID, both in the request and in its response.
const HeaderID = "X-Request-Id"

// HeaderIntended tells a relaying node that a response is an intended refusal, although it has the status of a fault.
const HeaderIntended = "Pier-Intended-Refusal"

// RoutePeer is the value of Info.Route for requests that come from other nodes.
const RoutePeer = "relay"

// ActionLogin is the value of Object.Action for a successful login to the web UI.
const ActionLogin = "login"

// maxID is the maximum length of a request ID that a client may choose.
const maxID = 64

// Info holds what the node knows about one request and its response. Handlers receive it as their http.ResponseWriter,
// and call Of to access its fields. The middleware and the handlers fill in the fields as they process the request.
type Info struct {
	writer
	body     *progressReader // nil if the request has no body
	operator bool            // the request came through the control socket
	pools    *Pools          // nil if the request has no limits
	permit   *limits.Permit  // comes from pools.Requests or pools.Transfers

	isPushOrPull bool // see BeginPushOrPull

	// ID identifies the request in logs, and in the X-Request-Id header.
	ID string
	// Route is the endpoint's name in metrics. It is never a path, since that would allow any number of label values.
	Route string
	// Address is the client's IP address, without a port.
	Address string
	// Source identifies the client for per-client limits: by its address at first, and by its account after
	// authentication.
	Source string
	// Delivered returns how many bytes the client has acknowledged on its connection. It may be nil.
	Delivered func() int64
	// OnPushOrPull is called by BeginPushOrPull. It may be nil.
	OnPushOrPull func()
	// IsLeaderless reports whether the node works, but knows no leader. It may be nil.
	IsLeaderless func() bool

	// Forward lets another node serve a read that has failed with the given error, because this node is behind. It reports
	// whether it has responded. It may be nil.
	Forward func(info *Info, r *http.Request, err error) bool
	// Behind is set if this node has no lease, and must relay the request if it is a pull. It names the node to ask.
	Behind error

	// Caller identifies the client in logs. Don't use it for authorization, which requires an httpguard.Session.
	Caller auth.Caller
	// Login is true if the client sent credentials, whether or not they were valid.
	Login bool
	// Claimed is the account name in the client's credentials, provided that such a user or robot exists.
	Claimed string
	// ClaimedDisabled is true if that account is disabled, which the client isn't told.
	ClaimedDisabled bool
	// Mirror is true if the client uses Pier as a mirror of another registry.
	Mirror bool
	// LoginIgnored is true if a mirror client or a kubelet sent invalid credentials, and was served as an anonymous
	// client.
	LoginIgnored bool

	// Object tells the audit log what the request reads or changes.
	Object Object
	// Attempt tells `pier doctor` which work has succeeded or failed with this request.
	Attempt Attempt
	// Advice holds the steps that a change leaves to do, for the web UI to show after a form.
	Advice []string
	// Phases says what the request has waited for.
	Phases timing.Phases
	// Refusal is the error that the client was given, or nil if there was none.
	Refusal *apierr.Error
	// RefusedByPeer is true if this node has passed on another node's response with HeaderIntended.
	RefusedByPeer bool
	// Fault is the underlying error if this node has failed to serve the request. It is logged, but not shown to the
	// client.
	Fault error
}

// Object describes what a request reads or changes, for the audit log.
type Object struct {
	// Action names the endpoint. If it is empty, the audit log records the request only if access was denied.
	Action string

	Repository string
	Reference  string
	Digest     string
	Target     string

	// Namespace is the namespace to which a changed robot, grant or rule belongs. Its owners may see the change.
	Namespace string
	// Replicated is true if the replicated state has a record of the request.
	Replicated bool
	// Repeated is true for a push that has caused no event, because it changed nothing.
	Repeated bool
}

// New starts tracking a request. Pass both results to the handlers in place of w and r.
//
// Reading the returned request's body fails if the client sends less than 1 KiB within bodyIdle. operator is true if
// the request came through the node's control socket.
func New(w http.ResponseWriter, r *http.Request, bodyIdle time.Duration, operator bool) (*Info, *http.Request) {
	info := &Info{ID: r.Header.Get(HeaderID), Route: "other", operator: operator}
	if !IsToken(info.ID, maxID) {
		info.ID = rand.Text()
	}
	if operator {
		info.Caller = auth.Operator()
	}

	info.ResponseWriter = w
	info.control = http.NewResponseController(w)
	info.idle = briefTimeout
	info.head = r.Method == http.MethodHead

	// Replace the body in a shallow copy of the request, because the HTTP server still needs the original body.
	r = r.WithContext(info.Phases.Attach(r.Context()))
	info.body = newProgressReader(&info.progress, r, bodyIdle)

	return info, r
}

// Of returns the Info behind a handler's ResponseWriter. It panics if the handler runs outside the API's middleware.
func Of(w http.ResponseWriter) *Info { return w.(*Info) }

// Operator reports whether the request came through the node's control socket.
func (info *Info) Operator() bool { return info.operator }

// IsCheck reports whether a request comes from `pier doctor --image`, which reports its own results. They don't count
// toward a node's health. In a quiet registry, the check's successes would outnumber the failures of all real clients,
// and without those successes, nothing would show that its own failures have ended.
func IsCheck(r *http.Request) bool { return r.UserAgent() == model.CheckAgent }

// BeginPushOrPull records that the request has been authorized, and moves images: it is part of a push, a pull or a
// backup. Only such requests delay a planned stop, or show that clients accept the node's certificate. Call it at most
// once.
func (info *Info) BeginPushOrPull() {
	info.isPushOrPull = true
	if info.OnPushOrPull != nil {
		info.OnPushOrPull()
	}
}

// IsPushOrPull reports whether BeginPushOrPull has been called.
func (info *Info) IsPushOrPull() bool { return info.isPushOrPull }

// Received returns how many bytes of the request body have been read so far.
func (info *Info) Received() int64 {
	if info.body == nil {
		return 0
	}
	return info.body.count.Load()
}

// Transferring returns how much of the time so far has passed while the request body was being read, or since the
// response began.
func (info *Info) Transferring() time.Duration {
	var total time.Duration
	if info.body != nil {
		total = time.Duration(info.body.lastRead.Load() - info.body.firstRead.Load())
	}
	if !info.firstWrite.IsZero() {
		total += time.Since(info.firstWrite)
	}

	return total
}

// LimitBody requires the rest of the request body to arrive within timeout, even if the client keeps making progress.
func (info *Info) LimitBody(timeout time.Duration) {
	if info.body == nil {
		return
	}

	info.body.wholeBody = true
	info.body.idle = timeout
	info.body.left = timeout
}

// Fail sends the error response that apierr.From chooses for err. If the response has already begun, the only way to
// signal a failure is to close the connection, so Fail then panics with http.ErrAbortHandler.
func (info *Info) Fail(r *http.Request, err error) {
	if info.TryForward(r, err) {
		return
	}

	response := info.RecordError(r, err)
	if info.Answered() {
		panic(http.ErrAbortHandler)
	}

	// The other nodes may have an account or a grant that this one hasn't heard of.
	isDenial := response.Status == http.StatusUnauthorized || response.Status == http.StatusForbidden
	if isDenial && info.IsLeaderless != nil && info.IsLeaderless() {
		info.Header().Set(model.HeaderStale, model.StaleNoQuorum)
	}

	response = response.NoteQuorum(err, info.IsLeaderless)
	if errors.Is(err, model.ErrUnproven) && info.writeWithStatusText(r, response, unprovenText) {
		return
	}
	response.Write(info)
}

// TryForward calls Forward, if there is one, and reports whether another node has served the request instead.
func (info *Info) TryForward(r *http.Request, err error) bool {
	return info.Forward != nil && info.Forward(info, r, err)
}

// RecordError notes for the log and the metrics that the request has ended with err. It returns the response, which the
// caller must send or show.
func (info *Info) RecordError(r *http.Request, err error) *apierr.Error {
	response := apierr.From(err)

	// A disconnecting client makes handlers fail in many ways, and none of them should count as a server error.
	isClientGone := r.Context().Err() != nil || info.writeFailed || errors.Is(err, late.ErrAbandoned)
	if response.IsFault() && isClientGone {
		response = apierr.From(apierr.ErrClientGone)
	}
	if response.IsFault() {
		info.Fault = err
	}

	info.Refusal = response
	return response
}

// RecordRelayed is like RecordError, for the response of another node that the caller passes on. It does nothing if
// that response isn't an error. It removes HeaderIntended, so call it before you copy the header. body may be nil.
func (info *Info) RecordRelayed(response *http.Response, body []byte) {
	if response.StatusCode < http.StatusBadRequest {
		return
	}

	info.RefusedByPeer = response.Header.Get(HeaderIntended) != ""
	response.Header.Del(HeaderIntended)

	var parsed apierr.Body
	if err := json.Unmarshal(body, &parsed); err != nil || len(parsed.Errors) == 0 {
		return
	}

	first := parsed.Errors[0]
	info.Refusal = &apierr.Error{Status: response.StatusCode, Code: first.Code, Message: first.Message}
}

// Handle turns a function that returns an error into an http.Handler, which sends that error to the client with
// Info.Fail. The handler must run inside the API's middleware.
func Handle(serve func(w http.ResponseWriter, r *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := serve(w, r); err != nil {
			Of(w).Fail(r, err)
		}
	})
}

// KnownMethod returns the request's HTTP method, or "other" for a method that the API doesn't use. This keeps clients
// from creating any number of label values in metrics and logs.
func KnownMethod(r *http.Request) string {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodPatch, http.MethodDelete:
		return r.Method
	}
	return "other"
}

// MaxValues is how many header values, or how many form values, one request may have. Each value takes up memory while
// the request waits to be served.
const MaxValues = 100

// CountValues returns the total number of values in an http.Header or url.Values.
func CountValues(fields map[string][]string) (n int) {
	for _, values := range fields {
		n += len(values)
	}
	return n
}

// IsToken reports whether s consists of 1 to limit ASCII letters, digits, hyphens and underscores.
func IsToken(s string, limit int) bool {
	if s == "" || len(s) > limit {
		return false
	}

	for _, c := range []byte(s) {
		isLetter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
		isDigit := '0' <= c && c <= '9'
		if !isLetter && !isDigit && c != '-' && c != '_' {
			return false
		}
	}

	return true
}

// EncodeJSON is like json.Marshal, and returns the same errors, but it doesn't escape <, > and &. Those escapes could
// make a client's text, such as an annotation, six times as large.
func EncodeJSON(v any) ([]byte, error) {
	var buf bytes.Buffer
	encoder := json.NewEncoder(&buf)
	encoder.SetEscapeHTML(false)

	err := encoder.Encode(v)
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), err
}

// WriteJSON responds with status 200 and v as JSON. If the node has no memory to spare for a large response, WriteJSON
// returns limits.ErrBusy or limits.ErrFlood without writing anything. It also fails if v can't be encoded or sent.
func WriteJSON(w http.ResponseWriter, v any) error {
	body, err := EncodeJSON(v)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}

	if info, ok := w.(*Info); ok {
		memory, err := info.Hold(cap(body))
		if err != nil {
			return err
		}
		defer memory.Release()
	}

	return WriteBody(w, "application/json", body)
}

// WriteBody responds with status 200 and a body of the given media type. It fails if the client disconnects or reads
// too slowly.
func WriteBody(w http.ResponseWriter, mediaType string, body []byte) error {
	header := w.Header()
	header.Set("Content-Type", mediaType)
	header.Set("Content-Length", strconv.Itoa(len(body)))
	header.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusOK)

	_, err := w.Write(body)
	return err
}

// Warn adds a Warning header to the response. The pier command shows the text to its user.
func (info *Info) Warn(text string) {
	info.Header().Add("Warning", "299 - "+strconv.QuoteToASCII(text))
}

// maxAdvice limits the steps in one response, because reverse proxies accept only a few KiB of headers.
const maxAdvice = 20

// Advise tells the user what a change leaves to do, in warnings that the web UI shows too. listings names the commands
// that show the rest if there are too many steps.
func (info *Info) Advise(steps []string, listings string) {
	if more := len(steps) - maxAdvice; more > 0 {
		steps = append(steps[:maxAdvice:maxAdvice], fmt.Sprintf("this list omits %d more; see %s", more, listings))
	}

	info.Advice = append(info.Advice, steps...)
	for _, step := range steps {
		info.Warn(step)
	}
}
