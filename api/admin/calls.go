package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
)

// maxRequest is how many bytes a request may have. The settings of a provider or a trust rule may take half of that.
const maxRequest = 512 << 10

// maxTarget bounds the description of a change in the audit log. A line of that log has at most 64 KiB.
const maxTarget = 32 << 10

// handler answers a call. The session is the caller's; for a public call it allows nothing.
type handler[In, Out any] func(ctx context.Context, s *access.Session, in In) (Out, error)

// callRoute connects a declared call with its handler.
func callRoute[In, Out any](call client.Call[In, Out], handle handler[In, Out]) route {
	e := route{method: http.MethodPost, path: call.Path, handle: handle, right: call.Right}
	if call.Read {
		e.method = http.MethodGet
	}
	e.serve = func(a *Admin, w http.ResponseWriter, r *http.Request) error {
		x := request.Of(w)
		x.Object.Action = client.Prefix + call.Path
		s := &access.Session{Request: x} // allows nothing
		p, err := permission(r, call.Right)
		if err == nil && call.Right != client.Public {
			s, err = a.access.Authorize(x, r, p)
		}
		x.Object.Repository = string(p.Repo)
		var out Out
		if err == nil {
			out, err = receive(a, r, s, call, handle, p.Repo)
		}
		if err == nil {
			return request.WriteJSON(w, out)
		}
		return a.access.Challenge(r, err, p)
	}
	return e
}

// receive reads a request and performs the call. repo is the repository that the caller was authorized for.
func receive[In, Out any](
	a *Admin, r *http.Request, s *access.Session, call client.Call[In, Out], handle handler[In, Out], repo fsm.Repo,
) (out Out, err error) {
	size := maxRequest
	if r.ContentLength >= 0 {
		size = int(min(r.ContentLength, maxRequest))
	}
	memory, err := s.Request.Hold(size)
	if err != nil {
		return out, err
	}
	defer memory.Release()
	data, err := readRequest(r)
	if err != nil {
		return out, err
	}
	return perform(r.Context(), a, s, call, handle, func() (in In, err error) {
		if err = decode(data, &in); err == nil && call.Repo != nil && call.Repo(in) != string(repo) {
			err = apierr.New(400, apierr.Invalid, "the query and the body name different repositories")
		}
		return in, err
	})
}

// perform waits until the local state is fresh enough, notes the call's target for the audit log, and calls handle. A
// call that doesn't need the right admin first waits for a turn, so that one client can't delay all others. The request
// is decoded after that wait, since decoding may take ten times its size in memory.
func perform[In, Out any](
	ctx context.Context, a *Admin, s *access.Session, call client.Call[In, Out], handle handler[In, Out],
	decode func() (In, error),
) (out Out, err error) {
	if call.Right >= client.LoggedIn || call.Right == client.AdminUnlessOpen || call.Right == client.MayReadStatus {
		turn, err := a.slots.Acquire(ctx, s.Request.Source, 1, nil)
		if err != nil {
			return out, err
		}
		defer turn.Release()
	}
	in, err := decode()
	if err != nil {
		return out, err
	}
	if call.Target != nil {
		o := &s.Request.Object
		if o.Target = apierr.Printable(call.Target(in)); len(o.Target) > maxTarget {
			o.Target = o.Target[:maxTarget]
			return out, apierr.New(413, apierr.Unsupported,
				"the change is too large for a line of the audit log; split it into smaller changes")
		}
	}
	if call.Right != client.Public && !s.IsOperator() {
		fresh := images.Latest // the state checks permissions again only for commands, not for cluster changes
		if call.Read {
			fresh = images.SinceStart
		}
		if err := s.Wait(ctx, fresh); err != nil {
			return out, err
		}
	}
	out, err = handle(ctx, s, in)
	if err == nil && !call.Read && strings.HasPrefix(call.Path, "/access/") && call.Path != client.DisableAccess.Path {
		a.guard.warnIfOpen(s)
	}
	return out, err
}

// CallFromPage makes a call for the visitor of a web page, with the permission and the audit line of the call itself.
// It returns access.ErrLogin if the visitor must log in first, and otherwise the errors of the call.
func CallFromPage[In, Out any](
	a *Admin, x *request.Info, r *http.Request, call client.Call[In, Out], in In,
) (out Out, err error) {
	x.Object = request.Object{Action: client.Prefix + call.Path}
	p := access.Permission{Need: needs[call.Right]}
	if call.Repo != nil && call.Repo(in) == "" {
		p.Need = access.Admin
	} else if call.Repo != nil {
		if p.Repo, err = fsm.ParseRepo(call.Repo(in)); err != nil {
			return out, err
		}
		x.Object.Repository = string(p.Repo)
	}
	s, err := a.access.AuthorizePage(x, r, p)
	if err != nil {
		return out, err
	}
	i := slices.IndexFunc(a.routes, func(e route) bool { return !e.peer && e.path == call.Path })
	handle := a.routes[i].handle.(handler[In, Out])
	return perform(r.Context(), a, s, call, handle, func() (In, error) { return in, nil })
}

// latest returns a handler that first waits for the latest state. Without a quorum, it uses the local state.
func latest[In, Out any](handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *access.Session, in In) (out Out, err error) {
		if err := s.Wait(ctx, images.LatestOrStale); err != nil {
			return out, err
		}
		return handle(ctx, s, in)
	}
}

// do, run and get turn functions that need no session into handlers.
func do[In, Out any](f func(context.Context, In) (Out, error)) handler[In, Out] {
	return func(ctx context.Context, _ *access.Session, in In) (Out, error) { return f(ctx, in) }
}

func run[In any](f func(context.Context, In) error) handler[In, client.None] {
	return func(ctx context.Context, _ *access.Session, in In) (client.None, error) {
		return client.None{}, f(ctx, in)
	}
}

func get[Out any](f func(context.Context) (Out, error)) handler[client.None, Out] {
	return func(ctx context.Context, _ *access.Session, _ client.None) (Out, error) { return f(ctx) }
}

// needs maps the right that a call declares to an access.Need.
var needs = map[client.Right]access.Need{
	client.Admin: access.Admin, client.AdminUnlessOpen: access.AdminUnlessOpen, client.Public: access.Admin,
	client.LoggedIn: access.Catalog, client.MayPull: access.Pull, client.MayPush: access.Push,
	client.MayDelete: access.Delete, client.MayAdmin: access.Purge, client.OwnAccount: access.Account,
	client.MayReadStatus: access.Status, client.MayMonitor: access.Monitor, client.MayBackUp: access.Backup,
}

// permission returns the permission that a call requires. The repository comes from the query, so that the caller is
// authorized before the body is read.
func permission(r *http.Request, right client.Right) (access.Permission, error) {
	p := access.Permission{Need: needs[right]}
	if right < client.MayPull {
		return p, nil
	}
	name := r.URL.Query().Get("repository")
	if name == "" {
		return access.Permission{Need: access.Admin}, nil
	}
	var err error
	p.Repo, err = fsm.ParseRepo(name)
	return p, err
}

// readRequest returns the JSON of a request: the body of a POST, else the query. It reads the whole body, which removes
// the read deadline. A call such as a drain may take longer than that deadline.
func readRequest(r *http.Request) ([]byte, error) {
	data, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, maxRequest))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, fsm.ErrDocumentTooBig
	}
	if err == nil && r.Method == http.MethodGet {
		return client.DecodeQuery(r.URL.Query())
	}
	return data, err
}

func decode(data []byte, in any) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(in); err != nil {
		return apierr.New(400, apierr.Invalid, "invalid request: %v", err)
	}
	return nil
}

func invalid(err error) error { return apierr.New(400, apierr.Invalid, "%v", err) }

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
