package api

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"
	"golang.org/x/time/rate"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/history"
	"pier/api/registry"
	"pier/api/request"
	"pier/api/ui"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/internal/disk"
	"pier/internal/limits"
)

const maxNodeID = 64

// Config configures an API.
type Config struct {
	access.Node
	admin.Options
	Access access.Config
	// Resources is what the process has. The limits for clients derive from it.
	Resources limits.Resources
	// MaxInFlight is how many requests are served at once, without transfers of blobs. One client gets at most half, and
	// further requests wait. 0 derives it from Resources.
	MaxInFlight int
	// Figures returns the metrics of the node's other parts, for /metrics.
	Figures func() Figures
	// DiskUsage measures the disk of the blobs. Only Run needs it.
	DiskUsage func() disk.Usage
	// HistoryFile keeps the node's last day over a restart. Only Run writes it.
	HistoryFile string
	// MetricsPublic shows /metrics to everyone, also while access control is on.
	MetricsPublic bool
	// CORSOrigins are the origins of web pages that may use /v2, or * for all.
	CORSOrigins []string
	// UI serves the web UI, which shows Version as the version of this node.
	UI      bool
	Version string
	// Ready returns an error unless this node can serve pulls. If push is true, it must be able to serve pushes too.
	Ready func(push bool) error
	// CaughtUp returns an error that says what this node is still waiting for after its start, or nil.
	CaughtUp  func() error
	AccessLog *slog.Logger // may be nil
}

// API answers HTTP for one node. Nothing runs until a server calls a handler.
type API struct {
	cfg      Config
	access   *access.Control
	registry *registry.Registry
	admin    *admin.Admin
	metrics  *metrics
	pools    *request.Pools
	conns    *connections
	hints    rate.Sometimes // limits how often the log suggests trusted-proxies
	ui       *ui.UI         // nil without a web UI
	started  time.Time
	caughtUp atomic.Bool // Config.CaughtUp has returned nil
}

// New checks cfg and returns an API.
func New(
	cfg Config, state *fsm.State, blobs *blobsync.Sync, all *images.Images, m *mirror.Mirror, cluster admin.Cluster,
) (*API, error) {
	if !request.IsToken(string(cfg.ID), maxNodeID) {
		return nil, fmt.Errorf("invalid node ID %q: want 1 to %d letters, digits, - or _", cfg.ID, maxNodeID)
	}
	cfg.Access.Namespaces = func() access.Namespaces { return m.Upstreams() }
	control := access.New(cfg.Access, state, all.Log, cfg.Logger)
	cfg.History = history.Load(cfg.HistoryFile, time.Now())
	a := &API{
		cfg: cfg, access: control, hints: rate.Sometimes{Interval: time.Minute},
		metrics:  newMetrics(cfg, all.Signatures, cluster.Status),
		registry: registry.New(cfg.Node, state, all, m, control, cfg.Resources),
		admin:    admin.New(cfg.Node, cfg.Options, state, blobs, all, m, control, cluster),
		pools:    newPools(cfg.Resources, cfg.MaxInFlight),
		conns:    newConnections(cfg.Resources.Connections(), cfg.Resources.Part(4*headerMemory, maxHeaders)),
	}
	a.conns.shed, a.started = a.shedTransfer, time.Now()

	a.metrics.registry.MustRegister(
		poolCollector("connections", &a.conns.open),
		poolCollector("headers", &a.conns.headers),
		poolCollector("requests", &a.pools.Requests),
		poolCollector("transfers", &a.pools.Transfers),
		expiryCollector(control),
		upstreamCollector(m),
		inUseCollector(state),
		webhookCollector(cfg.Webhooks),
	)

	if !cfg.UI {
		return a, nil
	}
	var err error
	a.ui, err = ui.New(ui.Config{
		Node: cfg.Node, Version: cfg.Version, CA: cfg.CA, Images: all, Status: cluster.Status,
		Ready: func() error { return a.cfg.Ready(false) },
	}, state, control, a.admin)
	return a, err
}

// Handler returns the handler for clients.
func (a *API) Handler() http.Handler { return a.router(false) }

// Control returns the handler for the node's control socket. It allows all requests.
func (a *API) Control() http.Handler { return a.router(true) }

// Peer returns the handler for requests from other nodes. Paths below /relay/ answer client requests that another node
// relays, for example for an upload on this node. Other paths answer parts of admin calls. MaxInFlight doesn't limit
// these requests here, since the other node has counted them.
func (a *API) Peer() http.Handler {
	mux := http.NewServeMux()
	relay := a.track(false, route(request.RoutePeer, a.whenReady(request.Handle(a.registry.ServePeer))))
	mux.Handle("/relay/", http.StripPrefix("/relay", relay))
	mux.Handle("/", a.track(false, route(request.RoutePeer, request.Handle(a.admin.Peer))))
	return mux
}

func (a *API) router(operator bool) http.Handler {
	r := chi.NewRouter()
	r.Use(func(next http.Handler) http.Handler { return a.track(operator, next) }, normalize, namespaceFromPath)
	if len(a.cfg.CORSOrigins) > 0 {
		r.Use(allowOrigins(a.cfg.CORSOrigins))
	}
	for path, serve := range map[string]http.Handler{
		"/healthz":       route("healthz", request.Handle(healthz)),
		"/readyz":        route("readyz", request.Handle(a.readyz)),
		"/metrics":       route("metrics", a.limitConcurrency(request.Handle(a.getMetrics))),
		access.TokenPath: route("token", a.whenReady(a.limitConcurrency(request.Handle(a.access.ServeToken)))),
	} {
		r.Method(http.MethodGet, path, serve)
		if path == access.TokenPath {
			r.Method(http.MethodPost, path, serve)
		} else {
			r.Method(http.MethodHead, path, serve)
		}
	}
	v2 := a.whenReady(a.limitConcurrency(request.Handle(a.registry.Serve)))
	r.Handle(registry.Prefix, v2)
	r.Handle(registry.Prefix+"/*", v2)
	r.Route(client.Prefix, func(r chi.Router) {
		r.Use(adminRoute, a.limitConcurrency)
		if !operator {
			r.Use(a.whenReady)
		}
		a.admin.Route(r)
	})
	r.NotFound(noEndpoint)
	if a.ui != nil && !operator {
		r.NotFound(a.limitConcurrency(request.Handle(a.servePage)).ServeHTTP)
	}
	r.MethodNotAllowed(methodNotAllowed(r, v2))
	return r
}

func noEndpoint(w http.ResponseWriter, r *http.Request) {
	request.Of(w).Fail(r, registry.ErrNoEndpoint)
}

// servePage answers the paths that no other endpoint has.
func (a *API) servePage(w http.ResponseWriter, r *http.Request) error {
	if !ui.Handles(r) {
		return registry.ErrNoEndpoint
	}
	return a.ui.Serve(w, r)
}

// route sets the name of the endpoint in metrics.
func route(name string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request.Of(w).Route = name
		next.ServeHTTP(w, r)
	})
}

// adminRoute sets the name of the endpoint in metrics, and a default action for the audit log. Each admin call replaces
// the action by its own path.
func adminRoute(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := request.Of(w)
		x.Route, x.Object.Action = "admin", client.Prefix+"/*"
		next.ServeHTTP(w, r)
	})
}

// methodNotAllowed refuses a method that the path of the request doesn't support. The router also sends unknown methods
// here, even for paths that don't exist.
func methodNotAllowed(routes chi.Routes, v2 http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if isRegistryPath(r.URL.Path) {
			v2.ServeHTTP(w, r)
			return
		}
		var known []string
		for _, m := range []string{http.MethodGet, http.MethodHead, http.MethodPost} {
			if routes.Match(chi.NewRouteContext(), m, r.URL.Path) {
				known = append(known, m)
			}
		}
		err := registry.ErrNoEndpoint
		if known != nil {
			w.Header().Set("Allow", strings.Join(known, ", "))
			err = registry.ErrMethod
		}
		request.Of(w).Fail(r, err)
	}
}
