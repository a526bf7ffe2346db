package registry

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/internal/limits"
)

const (
	maxMemory  = 128 << 20 // bytes of manifests and listings
	maxUploads = 2048
	maxWaiting = 4096 // requests that wait for memory
	// parsedAtOnce is how many bytes of manifests are parsed at a time. Parsing takes up to forty times their size.
	parsedAtOnce = 8 << 20
	// changeCost is the minimum cost of a change in the pool base.logging, in bytes. This limits one client to 32 changes
	// in the Raft log's queue, where the changes of other clients wait behind them.
	changeCost = 128 << 10
)

// Limits bounds how long requests wait. Zero values mean the defaults.
type Limits struct {
	// BodyIdle is how long a client may pause while it sends or receives a body (default 60 s).
	BodyIdle time.Duration
	// QueueWait is how long a request waits until it is served or gets memory (default 30 s).
	QueueWait time.Duration
	// RelayWait is how long an upload's node may be unreachable before the upload counts as lost (default 10 s).
	RelayWait time.Duration
	// BusyWait is how long a request waits while another request writes to the same upload (default 5 s). Usually
	// that is an earlier request of the same client, which lost its connection and is now retrying. Some clients, such
	// as regctl, don't retry after a 503.
	BusyWait time.Duration
	// HolderWait is how long a HEAD waits for a node that has the blob, before it answers 404 (default 3 s).
	HolderWait time.Duration
}

// WithDefaults returns the limits with defaults for zero values.
func (l Limits) WithDefaults() Limits {
	return Limits{
		BodyIdle: cmp.Or(l.BodyIdle, time.Minute), QueueWait: cmp.Or(l.QueueWait, 30*time.Second),
		RelayWait: cmp.Or(l.RelayWait, 10*time.Second), BusyWait: cmp.Or(l.BusyWait, 5*time.Second),
		HolderWait: cmp.Or(l.HolderWait, 3*time.Second),
	}
}

// base has what the handlers share.
type base struct {
	node   access.Node
	limits Limits
	state  *fsm.State
	sync   *blobsync.Sync
	access *access.Control
	pulls  pulls
	// What clients share: memory for manifests and listings, and bytes of manifests that are parsed at the same time.
	memory, parsing limits.Pool
	logging         limits.Pool // bytes of changes on their way into the Raft log
}

// Registry answers /v2.
type Registry struct {
	*base
	table map[kind]map[string]endpoint
}

// New returns a Registry. The limits must have no zero values.
func New(node access.Node, l Limits, state *fsm.State, sync *blobsync.Sync, control *access.Control) *Registry {
	b := &base{
		node: node, limits: l, state: state, sync: sync, access: control,
		memory:  limits.Pool{Size: maxMemory, Patience: request.Patience, Queue: maxWaiting, Wait: l.QueueWait},
		parsing: limits.Pool{Size: parsedAtOnce, Queue: maxWaiting, Wait: l.QueueWait},
		logging: limits.Pool{Size: 2 * fsm.MaxManifest, Queue: maxWaiting, Wait: l.QueueWait},
	}
	return &Registry{base: b, table: b.endpoints()}
}

// Serve answers a client.
func (g *Registry) Serve(w http.ResponseWriter, r *http.Request) error {
	x := request.Of(w)
	x.Route = "invalid"
	rt, err := parseRoute(r.URL.EscapedPath())
	if errors.Is(err, fsm.ErrTagInvalid) && r.Method != http.MethodPut {
		return fsm.ErrManifestUnknown // no manifest has an invalid tag
	}
	if err != nil {
		return err
	}
	x.Route = string(rt.kind)
	if rt.kind == kindRoot {
		w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0") // for old clients
	}
	if err := g.checkNamespace(r); err != nil {
		return err
	}
	x.Object = request.Object{
		Action: x.Route, Repository: string(rt.repo), Reference: string(rt.tag), Digest: string(rt.digest),
	}
	e, err := g.find(w, r, rt)
	if err != nil {
		return err
	}
	p := access.Permission{Need: e.needs, Repo: rt.repo}
	if rt.kind == kindUploads {
		p.MountFrom, _ = mountSource(r)
	}
	s, err := g.access.Authorize(x, r, p)
	if err == nil && g.isElsewhere(rt) {
		err = g.relayUpload(w, r, rt, s)
	} else if err == nil {
		err = e.serve(w, r, rt, s)
	}
	return g.access.Challenge(r, err, p)
}

func (g *Registry) find(w http.ResponseWriter, r *http.Request, rt route) (endpoint, error) {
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

// ServePeer answers a request that another node authorized and relays. It never relays the request again.
func (g *Registry) ServePeer(w http.ResponseWriter, r *http.Request) error {
	x := request.Of(w)
	x.SetIdle(g.limits.BodyIdle)
	rt, err := parseRoute(r.URL.EscapedPath())
	if err != nil {
		return err
	}
	s, err := g.access.FromPeer(x, r)
	if err != nil {
		return err
	}
	e, err := g.find(w, r, rt)
	if err != nil {
		return err
	}
	if g.isElsewhere(rt) {
		return blobsync.ErrUploadUnknown
	}
	err = e.serve(w, r, rt, s)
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
func (g *base) reserveMemory(ctx context.Context, s *access.Session, n int64) (*limits.Lease, error) {
	return g.memory.Acquire(ctx, s.Request.Source, n, s.Request)
}

// waitTurn waits until the client may make a change, which counts as cost bytes until the lease is released.
func (g *base) waitTurn(ctx context.Context, s *access.Session, cost int64) (*limits.Lease, error) {
	return g.logging.Acquire(ctx, s.Request.Source, max(cost, changeCost), nil)
}

// propose makes a change when it is the client's turn. From then on the change continues even if the request ends, so
// that its outcome is known.
func (g *base) propose(ctx context.Context, s *access.Session, cost int64, cmd fsm.Command) (fsm.Answer, error) {
	turn, err := g.waitTurn(ctx, s, cost)
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	return s.Propose(context.WithoutCancel(ctx), cmd)
}

// link makes a change that links a blob to a repository. The state grows with each link, so most nodes must have space.
// Otherwise links could use up the disk space that deletions need.
func (g *base) link(ctx context.Context, s *access.Session, cmd fsm.Command) error {
	if err := g.sync.EnsureSpace(ctx, 0); err != nil {
		return err
	}
	_, err := g.propose(ctx, s, 0, cmd)
	return err
}
