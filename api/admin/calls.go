package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/cluster"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/display"
	"pier/internal/jsonlimit"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/redact"
	"pier/internal/textfile"
	"pier/internal/units"
)

// maxRequest is the usual limit for a request body, in bytes. The settings of an identity provider or a trust rule can
// take up to half of that.
const maxRequest = 512 << 10

// maxDecoded is how much memory the lists and maps of a decoded request may take, in bytes.
const maxDecoded = 4 << 20

// maxTarget is the maximum size of a change's description in the audit log, in bytes. It leaves space for the other
// fields of an entry, which is limited to 64 KiB.
const maxTarget = 32 << 10

// handler implements one admin call. The session identifies the caller, who has already been authorized. Public calls
// get a session without any permissions.
type handler[In, Out any] func(ctx context.Context, s *httpguard.Session, in In) (Out, error)

// endpoint serves one call that package client declares. It has no type parameters, so that its methods are compiled
// only once.
type endpoint struct {
	path     string
	right    client.Right
	read     bool
	revokes  bool
	maxBytes int64

	decode func(data []byte) (client.Invocation, error)
	handle handler[any, any]
}

// callRoute returns the route for a call that package client declares.
func callRoute[In, Out any](call client.Call[In, Out], handle handler[In, Out]) route {
	e := &endpoint{path: call.Path, right: call.Right, read: call.Read, revokes: call.Revokes, maxBytes: call.MaxBytes}

	e.decode = func(data []byte) (client.Invocation, error) {
		var in In
		if err := decode(data, &in); err != nil {
			return client.Invocation{}, err
		}
		return call.With(in), nil
	}
	e.handle = func(ctx context.Context, s *httpguard.Session, in any) (any, error) {
		return handle(ctx, s, in.(In))
	}

	return e.route(handle, call.Stability)
}

func (e *endpoint) route(typedHandler any, stability client.Stability) route {
	method := http.MethodPost
	if e.read {
		method = http.MethodGet
	}

	return route{
		method: method, path: e.path, serve: e.serve, call: e, handle: typedHandler, right: e.right, stability: stability,
	}
}

// serve authorizes the caller, decodes the request, runs the handler, and writes its response as JSON.
func (e *endpoint) serve(a *Admin, w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	info.Object.Action = client.Prefix + e.path

	s, required, err := a.authorize(info, r, e.right)
	info.Object.Repository = string(required.Repo)
	if err != nil {
		return a.access.Challenge(r, err, required)
	}

	ctx, revoked := propose.TrackRevocations(r.Context())
	response, err := e.receive(a, r.WithContext(ctx), s)
	if revoked.Any() || (e.revokes && findsNothing(err)) {
		err = a.revocations.finish(r, s, err)
	}

	markIfStale(w, s.Stale)
	if err != nil {
		return a.access.Challenge(r, withoutSecrets(err), required)
	}
	return request.WriteJSON(w, response)
}

// markIfStale tells the client that something which the response lacks may exist after all. stale may be nil.
func markIfStale(w http.ResponseWriter, stale error) {
	switch {
	case errors.Is(stale, cluster.ErrBehind):
		w.Header().Set(model.HeaderStale, model.StaleBehind)
	case stale != nil:
		w.Header().Set(model.HeaderStale, model.StaleNoQuorum)
	}
}

// authorize checks that the sender of r may make a call, and returns the sender's session. It also returns the required
// permission, even on failure, so that the response can tell the client which token to request.
func (a *Admin) authorize(
	info *request.Info, r *http.Request, right client.Right,
) (*httpguard.Session, httpguard.Permission, error) {
	required, err := permission(r, right)
	if err != nil {
		return nil, required, err
	}

	if right == client.Public {
		return &httpguard.Session{Request: info}, required, nil // This session has no permissions.
	}

	s, err := a.access.Authorize(info, r, required)
	if err == nil && right == client.MayPull && s.Hides(required.Repo) {
		return nil, required, fsm.ErrNameUnknown
	}
	return s, required, err
}

// receive reserves memory for a request, reads it, and performs the call. The caller was authorized for the repository
// in the query, so a request whose body names a different one is rejected.
func (e *endpoint) receive(a *Admin, r *http.Request, s *httpguard.Session) (any, error) {
	limit := cmp.Or(e.maxBytes, maxRequest)
	size := limit
	if r.ContentLength >= 0 {
		size = min(r.ContentLength, limit)
	}

	memory, err := s.Request.Hold(int(size))
	if err != nil {
		return nil, err
	}
	defer memory.Release()

	data, err := readRequest(r, limit)
	if err != nil {
		return nil, err
	}

	// The slot comes first, because decoding can take several times maxDecoded in memory.
	slot, err := a.takeSlot(r.Context(), s, e.right)
	if err != nil {
		return nil, err
	}
	defer slot.ReleaseAndRest()

	call, err := e.decode(data)
	if err != nil {
		return nil, err
	}

	queried := r.URL.Query().Get("repository")
	if call.PerRepo && call.Repo != queried {
		return nil, invalidf("the query and the body name different repositories")
	}
	if !call.PerRepo && !call.Read && queried != "" {
		return nil, invalidf("this call has no query; put its fields into the body")
	}

	reserved, err := a.reserveForRead(r.Context(), s, call)
	if err != nil {
		return nil, err
	}
	defer reserved.Release()

	ctx := withReportClient(r.Context(), s, slot, reserved)
	return e.perform(ctx, a, s, call)
}

// perform runs an authorized call. It records the call's target for the audit log, waits until the local state is
// fresh enough, and invokes the handler.
func (e *endpoint) perform(ctx context.Context, a *Admin, s *httpguard.Session, call client.Invocation) (any, error) {
	if err := setAuditTarget(s, call.Target); err != nil {
		return nil, err
	}

	// Changes must be authorized against the latest state. The state machine rechecks permissions when it applies a
	// command, but changes to the cluster itself get no such second check.
	if !call.Read && call.Right != client.Public && !s.IsOperator() {
		if err := s.Wait(ctx, propose.Latest); err != nil {
			return nil, err
		}
	}

	response, err := a.auditor.audited(ctx, s, call, e.handle)
	if err != nil {
		return response, err
	}

	changesAccess := !call.Read && strings.HasPrefix(call.Path, "/access/")
	if changesAccess && call.Path != client.DisableAccess.Path {
		a.guard.warnIfOpen(s)
	}
	return response, nil
}

// takeSlot waits until the caller's team may run another call. Administrators never wait, and get a nil permit.
func (a *Admin) takeSlot(ctx context.Context, s *httpguard.Session, right client.Right) (*limits.Permit, error) {
	if !needsSlot(right) || s.IsAdmin() {
		return nil, nil
	}
	return s.Who().AwaitSlot(ctx, &a.slots)
}

// needsSlot reports whether calls that require the given permission count toward auth.CallSlots.
func needsSlot(right client.Right) bool {
	return right >= client.LoggedIn || right == client.AdminUnlessOpen || right == client.MayReadStatus
}

var errTargetTooLarge = apierr.New(413, apierr.Unsupported,
	"the change is too large for a line of the audit log; split it into smaller changes")

// setAuditTarget records the description of a change for the audit log. If the description is too long, setAuditTarget
// records its beginning with an ellipsis, and returns an error, so that the caller can reject the change.
func setAuditTarget(s *httpguard.Session, target string) (err error) {
	s.Request.Object.Target, err = auditTarget(target)
	return err
}

func auditTarget(description string) (string, error) {
	target := display.Line(redact.SecretsInList(description))

	// The limit applies to the line of JSON, in which quotes and backslashes take two bytes.
	size := 0
	for i, r := range target {
		size += utf8.RuneLen(r)
		if r == '"' || r == '\\' {
			size++
		}
		if size > maxTarget {
			return target[:i] + "…", errTargetTooLarge
		}
	}

	return target, nil
}

// CallFromPage makes an admin call on behalf of a visitor of the web UI. The call is authorized and audited as if it
// had arrived through the API. CallFromPage returns httpguard.ErrLogin if the visitor must log in. Errors from the
// call itself are returned as they are, unless they quote a secret.
//
// A call that creates a credential must also pass httpguard.Session.Reauthenticate, with the form's "current" field.
func CallFromPage[In, Out any](
	a *Admin, info *request.Info, r *http.Request, call client.Call[In, Out], in In,
) (Out, error) {
	if !call.Read {
		if err := client.CleanRequest(&in); err != nil {
			return *new(Out), invalid(err)
		}
	}

	ctx, revoked := propose.TrackRevocations(r.Context())
	response, err := a.callFromPage(info, r.WithContext(ctx), call.With(in))
	if revoked.Any() {
		err = cmp.Or(err, a.revocations.await(ctx, info))
	}

	out, _ := response.(Out) // The response is nil if the handler hasn't run.
	return out, err
}

func (a *Admin) callFromPage(info *request.Info, r *http.Request, call client.Invocation) (any, error) {
	// The audit log treats each POST as a change, so a form's lookups must not leave their names in the request.
	if call.Read && r.Method == http.MethodPost {
		change := info.Object
		defer func() { info.Object = change }()
	}

	info.Object = request.Object{Action: client.Prefix + call.Path}

	required := httpguard.Permission{Need: needs[call.Right]}
	if call.PerRepo {
		var err error
		required, err = repositoryPermission(call.Right, call.Repo)
		if err != nil {
			return nil, err
		}
		info.Object.Repository = string(required.Repo)
	}

	s, err := a.access.AuthorizePage(info, r, required)
	if err != nil {
		return nil, err
	}

	if createsCredential(call.Request) {
		if err := s.Reauthenticate(r.Context(), r.PostForm.Get("current")); err != nil {
			return nil, err
		}
	}

	// A page already holds a slot for rendering, which other visitors would miss while it waited for a second one.
	if r.Method == http.MethodPost {
		slot, err := a.takeSlot(r.Context(), s, call.Right)
		if err != nil {
			return nil, err
		}
		defer slot.ReleaseAndRest()
	}

	i := slices.IndexFunc(a.routes, func(route route) bool { return !route.peer && route.path == call.Path })
	response, err := a.routes[i].call.perform(r.Context(), a, s, call)
	return response, withoutSecrets(err)
}

// withoutSecrets returns err, unless it quotes a secret that the caller has put in the wrong place. It then returns an
// error with the same status that doesn't.
func withoutSecrets(err error) error {
	if err == nil || redact.Secrets(err.Error()) == err.Error() {
		return err
	}

	response := *apierr.From(err)
	response.Message = redact.Secrets(response.Message)

	blamed := model.InputOf(err)
	if blamed.Input == "" {
		return &response
	}
	return model.Blamef(blamed.Input, &response, "%s", redact.Secrets(cmp.Or(blamed.Problem, blamed.Error())))
}

// createsCredential reports whether a request creates, extends or reassigns a way to log in that can outlive a browser
// session. client.PasswordChange isn't listed, because that call checks the current password itself.
func createsCredential(in any) bool {
	switch in := in.(type) {
	case client.TokenRequest, client.UserRequest, client.RobotRequest, client.RotateRequest, client.InviteRequest,
		client.TrustRequest:
		return true
	case client.PrincipalChange:
		return in.Password != nil || in.TTL != nil || in.Unbind || in.Login != nil || in.Secret != nil
	default:
		return false
	}
}

// latest wraps a handler so that it first waits for the local state to catch up with the cluster. The handler may see
// stale data in the cases that propose.LatestOrStale names.
func latest[In, Out any](handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *httpguard.Session, in In) (Out, error) {
		if err := s.Wait(ctx, propose.LatestOrStale); err != nil {
			var zero Out
			return zero, err
		}
		return handle(ctx, s, in)
	}
}

// do builds a handler from a function that needs no session.
func do[In, Out any](f func(context.Context, In) (Out, error)) handler[In, Out] {
	return func(ctx context.Context, _ *httpguard.Session, in In) (Out, error) {
		return f(ctx, in)
	}
}

// run builds a handler from a function that needs no session and returns only an error.
func run[In any](f func(context.Context, In) error) handler[In, client.None] {
	return func(ctx context.Context, _ *httpguard.Session, in In) (client.None, error) {
		return client.None{}, f(ctx, in)
	}
}

// action builds a handler from a function of package accounts that has no result.
func action[In any](f func(context.Context, accounts.Session, In) error) handler[In, client.None] {
	return func(ctx context.Context, s *httpguard.Session, in In) (client.None, error) {
		return client.None{}, f(ctx, s, in)
	}
}

// withResult builds a handler from a function of package accounts that has a result.
func withResult[In, Out any](f func(context.Context, accounts.Session, In) (Out, error)) handler[In, Out] {
	return func(ctx context.Context, s *httpguard.Session, in In) (Out, error) {
		return f(ctx, s, in)
	}
}

// get builds a handler from a function that needs neither a session nor a request.
func get[Out any](f func(context.Context) (Out, error)) handler[client.None, Out] {
	return func(ctx context.Context, _ *httpguard.Session, _ client.None) (Out, error) {
		return f(ctx)
	}
}

// needs maps the permission that a call declares to the one that package httpguard checks.
var needs = map[client.Right]httpguard.Need{
	client.MayManageUnlessOpen: httpguard.ManageUnlessOpen,

	client.Admin:           httpguard.Admin,
	client.AdminUnlessOpen: httpguard.AdminUnlessOpen,
	client.Public:          httpguard.Admin,
	client.LoggedIn:        httpguard.Catalog,
	client.AnyLogin:        httpguard.Self,
	client.MayPull:         httpguard.Pull,
	client.MayPush:         httpguard.Push,
	client.MayDelete:       httpguard.Delete,
	client.MayAdmin:        httpguard.Purge,
	client.OwnAccount:      httpguard.Account,
	client.MayReadStatus:   httpguard.Status,
	client.MayMonitor:      httpguard.Monitor,
	client.MayReport:       httpguard.Report,
	client.MayManage:       httpguard.Manage,
	client.MayBackUp:       httpguard.Backup,
}

// permission returns the permission that a request requires. The repository is taken from the query string, so that
// the caller can be authorized before the body is read.
func permission(r *http.Request, right client.Right) (httpguard.Permission, error) {
	isPerRepository := right >= client.MayPull
	if !isPerRepository {
		return httpguard.Permission{Need: needs[right]}, nil
	}
	return repositoryPermission(right, r.URL.Query().Get("repository"))
}

// repositoryPermission returns the permission that a call on the named repository requires. If the name is empty, the
// call requires the admin permission on the whole registry.
func repositoryPermission(right client.Right, name string) (httpguard.Permission, error) {
	if name == "" {
		return httpguard.Permission{Need: httpguard.Admin}, nil
	}

	repo, err := oci.ParseRepo(name)
	return httpguard.Permission{Need: needs[right], Repo: repo}, err
}

// readRequest returns the parameters of a request as JSON: the body of a POST, or the converted query string of a GET.
// It always reads the body to its end, which clears the connection's read deadline. Otherwise a slow call, such as a
// drain, would exceed the deadline.
func readRequest(r *http.Request, limit int64) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(nil, io.NopCloser(textfile.NewReader(r.Body)), limit))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, apierr.New(413, apierr.Unsupported, "the request is larger than %s; send less at a time",
			units.FormatSize(limit))
	}
	if err != nil {
		return nil, err
	}

	query, err := client.DecodeQuery(r.URL.RawQuery)
	if err != nil {
		return nil, invalid(err)
	}

	if r.Method == http.MethodGet {
		if !slices.Contains([]string{"", "{}"}, string(bytes.TrimSpace(body))) {
			return nil, invalidf("a GET request has no body; put its parameters into the query")
		}
		return query, nil
	}

	for name := range r.URL.Query() {
		if name != "repository" {
			return nil, invalidf("unknown parameter %.40q; a POST request has its fields in the body", name)
		}
	}
	return body, nil
}

// decode unmarshals a JSON request into in. A request that client.DecodeRequest refuses causes an error with status
// 400, and too many elements one with status 413.
func decode(data []byte, in any) error {
	if err := jsonlimit.Check(data, in, maxDecoded); err != nil {
		return apierr.New(413, apierr.Unsupported, "%v; send less at a time", err)
	}

	if err := client.DecodeRequest(data, in); err != nil {
		return invalidf("invalid request: %v", err)
	}
	return nil
}

// invalidf returns an API error with status 400 and a formatted message.
func invalidf(format string, args ...any) error {
	return apierr.New(400, apierr.Invalid, format, args...)
}

// invalid turns err into an API error with status 400.
func invalid(err error) error {
	return model.KeepBlame(err, invalidf("%v", err))
}

// convertAll converts each element of a list. The result is never nil, so that an empty list is [] in JSON.
func convertAll[In, Out any](list []In, convert func(In) Out) []Out {
	converted := make([]Out, len(list))
	for i, element := range list {
		converted[i] = convert(element)
	}
	return converted
}

// toStrings converts tags, digests and the like to plain strings. The result is never nil.
func toStrings[S ~string](list []S) []string {
	return convertAll(list, func(s S) string { return string(s) })
}
