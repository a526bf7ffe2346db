package registry

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/internal/limits"
)

const (
	maxMemory  = 128 << 20 // bytes of manifests and listings, or an eighth of the memory
	maxWaiting = 4096      // requests that wait for memory
)

// base has what the handlers share.
type base struct {
	node   access.Node
	state  *fsm.State // only for lists
	images *images.Images
	mirror *mirror.Mirror
	access *access.Control
	memory limits.Pool // for manifests and lists
}

// Registry answers /v2.
type Registry struct {
	*base
	table map[kind]map[string]endpoint
}

// New returns a Registry.
func New(
	node access.Node, state *fsm.State, all *images.Images, m *mirror.Mirror, ac *access.Control, r limits.Resources,
) *Registry {
	b := &base{
		node: node, state: state, images: all, mirror: m, access: ac,
		memory: limits.Pool{
			Size: r.Part(8, maxMemory), Patience: request.Patience, Queue: maxWaiting, Wait: limits.QueueWait,
		},
	}
	return &Registry{base: b, table: b.endpoints()}
}

// Serve answers a client. If it returns an error, the caller must send the answer, see apierr.From.
func (g *Registry) Serve(w http.ResponseWriter, r *http.Request) error {
	x := request.Of(w)
	x.Route = "invalid"
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0") // old clients look for it
	rt, err := parseRoute(r.URL.EscapedPath())
	if errors.Is(err, fsm.ErrTagInvalid) && r.Method != http.MethodPut {
		return fsm.ErrManifestUnknown // no manifest has an invalid tag
	}
	if err != nil {
		return err
	}
	x.Route = string(rt.kind)
	if rt, err = g.resolveName(w, r, rt); err != nil {
		return err
	}
	x.Object = request.Object{
		Action: x.Route, Repository: string(rt.repo), Reference: string(rt.tag), Digest: string(rt.digest),
	}
	e, err := g.findEndpoint(w, r, rt)
	if err != nil {
		return err
	}
	p := access.Permission{Need: e.needs, Repo: rt.repo, Namespace: rt.ns}
	if rt.kind == kindUploads {
		p.MountFrom, _ = mountSource(r)
	}
	s, err := g.access.Authorize(x, r, p)
	if err == nil {
		err = g.dispatch(w, r, rt, s, e)
	}
	return g.access.Challenge(r, err, p)
}

// dispatch answers an authorized request, or relays it to the node that has its upload.
func (g *Registry) dispatch(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, e endpoint) error {
	if e.needs == access.Push && (r.Method == http.MethodPost || r.Method == http.MethodPut) {
		if err := g.mirror.CheckPush(r.Context(), rt.repo); err != nil {
			w.Header().Set("Allow", "GET, HEAD")
			return err
		}
	}
	if rt.kind == kindUpload || rt.kind == kindUploads {
		done, err := s.Request.BeginTransfer(r.Context(), r.ContentLength)
		if err != nil {
			return err
		}
		defer done()
	}
	if g.isElsewhere(rt) {
		return g.relayUpload(w, r, rt, s)
	}
	err := e.serve(w, r, rt, s)
	if errors.Is(err, images.ErrBehind) && e.needs == access.Pull {
		return g.relayPull(w, r, rt, s, err)
	}
	return err
}

func (g *Registry) findEndpoint(w http.ResponseWriter, r *http.Request, rt route) (endpoint, error) {
	methods := g.table[rt.kind]
	e, ok := methods[r.Method]
	if !ok {
		w.Header().Set("Allow", strings.Join(slices.Sorted(maps.Keys(methods)), ", "))
		return e, ErrMethod
	}
	return e, nil
}

// ErrMethod refuses a method that an endpoint doesn't have. The Allow header must be set.
var ErrMethod error = apierr.New(405, apierr.Unsupported,
	"this endpoint doesn't support the method; the Allow header lists those that it does")

// ServePeer answers a request that another node authorized and relays. It never relays the request again. It returns
// fsm.ErrAccessChanged if the permissions have changed since, and blobsync.ErrUploadUnknown for an upload of another
// node.
func (g *Registry) ServePeer(w http.ResponseWriter, r *http.Request) error {
	x := request.Of(w)
	x.SetIdle(request.BodyIdle)
	rt, err := parseRoute(r.URL.EscapedPath())
	if err != nil {
		return err
	}
	s, err := g.access.FromPeer(x, r)
	if err != nil {
		return err
	}
	e, err := g.findEndpoint(w, r, rt)
	if err != nil {
		return err
	}
	if g.isElsewhere(rt) {
		return blobsync.ErrUploadUnknown
	}
	if e.needs == access.Pull {
		err = s.AuthorizeRelayedPull(r, rt.repo)
	}
	if err == nil {
		err = e.serve(w, r, rt, s)
	}
	if errors.Is(err, fsm.ErrAccessChanged) {
		w.Header().Set(access.HeaderVersion, "changed")
	}
	return err
}

// getRoot tells clients that this is a registry.
func getRoot(w http.ResponseWriter, _ *http.Request, _ route, _ *access.Session) error {
	return request.WriteJSON(w, struct{}{})
}

// reserveMemory reserves n bytes of memory for a request, until the lease is released.
func (g *base) reserveMemory(ctx context.Context, s *access.Session, n int64) (*limits.Permit, error) {
	return g.memory.Acquire(ctx, s.Request.Source, n, s.Request)
}
