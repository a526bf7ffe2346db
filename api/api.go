package api

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"
	"golang.org/x/time/rate"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/certs"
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
	"pier/internal/logqueue"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxNodeID is the maximum length of a node's ID, which becomes part of the URLs of uploads.
const maxNodeID = 64

// Config configures an API.
type Config struct {
	httpguard.Node
	admin.Options
	Access httpguard.Config

	// Resources describes the memory and the file descriptors of the process. The limits for clients are derived from it.
	Resources limits.Resources
	// MaxInFlight is how many requests are served at once, not counting blob transfers. One client can use at most half
	// of this limit, and further requests have to wait. If MaxInFlight is 0, the limit is derived from Resources.
	MaxInFlight int

	// NodeStats returns the statistics of the node's other packages, for /metrics.
	NodeStats func() NodeStats
	// DiskUsage measures the disk that stores the blobs. Only Run calls it.
	DiskUsage func() disk.Usage
	// HistoryFile is the path at which Run saves the last day's activity, so that the web UI's charts survive a restart.
	HistoryFile string
	// MetricsPublic lets everyone read /metrics, even if the registry requires authentication.
	MetricsPublic bool
	// VirtualIP is the address that this node shares through keepalived, for /metrics. It is nil if there is none.
	VirtualIP net.IP
	// AccessLog receives one line per request. If it is nil, there is no access log.
	AccessLog *slog.Logger

	// CORSOrigins lists the origins of the web pages that may use /v2. The entry "*" allows all origins.
	CORSOrigins []string
	// UI enables the web UI.
	UI bool
	// Certs holds the node's certificates, so that the web UI can tell clients what to trust.
	Certs *certs.Set
	// Version is the version of Pier that the web UI shows for this node.
	Version string

	// Ready returns an error unless this node can serve pulls. If push is true, the node must be able to accept pushes
	// too.
	Ready func(push bool) error
	// CheckLease returns nil if this node may answer clients from its own state; see cluster.Cluster.CheckLease.
	CheckLease func() error
	// CaughtUp returns nil once this node lets a rolling restart move on. Until then, the error says what the node is
	// waiting for.
	CaughtUp func() error
	// HasReadyPeer reports whether another node can take the clients of this one, once it has halted at a log entry.
	HasReadyPeer func() bool
	// ShedsClients reports whether this node is drained, and another node can take its clients. It may be nil.
	ShedsClients func() bool
}

// API provides the HTTP handlers and servers of one node. It is safe for concurrent use.
type API struct {
	cfg      Config
	access   *httpguard.Control
	registry *registry.Registry
	state    *fsm.State
	lease    leaseWaiter
	admin    *admin.Admin
	metrics  *metrics
	pools    *request.Pools
	conns    *connections
	ui       *ui.UI // nil without a web UI

	// isLeaderless is the value of each request's Info.IsLeaderless.
	isLeaderless func() bool

	// These limit how often the log makes each of its two suggestions for a proxy.
	trustHint, hostHint rate.Sometimes
	monitoringFaults    logqueue.Repeats

	transfers  *transfers
	handshakes *handshakeWatch

	probed      atomic.Bool  // whether anyone has requested /readyz
	proxied     atomic.Bool  // whether a trusted proxy has forwarded a request
	proxyProbed atomic.Int64 // when a trusted proxy last requested /readyz, in Unix nanoseconds
	stopping    atomic.Bool  // see BeginStop
	failsProbes atomic.Bool  // see FailProbes
}

// New connects the registry, the admin API and the web UI to the other parts of a node. It starts nothing: use Server
// to serve clients, and Run for the background work. New fails if the node's ID is invalid, or if the web UI can't be
// set up.
func New(
	cfg Config, state *fsm.State, blobs *blobsync.Sync, imgs *images.Images, m *mirror.Mirror, cluster admin.Cluster,
) (*API, error) {
	if !request.IsToken(string(cfg.ID), maxNodeID) {
		return nil, fmt.Errorf("invalid node ID %q: want 1 to %d letters, digits, - or _", cfg.ID, maxNodeID)
	}

	cfg.Access.Namespaces = func() httpguard.Namespaces { return m.Upstreams() }
	cfg.Access.Withholds = func(repo oci.Repo) bool { return m.CheckPull(repo) != nil }
	cfg.Access.Outcomes = cfg.Outcomes
	control := httpguard.New(cfg.Access, state, imgs.Log, cfg.Logger)
	imgs.Scans.UseAuthors(control)
	cfg.History = history.Load(cfg.HistoryFile, time.Now())

	// Parsing request headers may use up to a quarter of the memory.
	headerPermits := cfg.Resources.Part(4*headerMemory, maxHeaders)

	// A quarter of the connections never transfer a blob, which leaves their second file descriptor for the overflow.
	open := cfg.Resources.Connections()
	overflow := open / 4

	a := &API{
		cfg:       cfg,
		state:     state,
		lease:     imgs.Log,
		access:    control,
		metrics:   newMetrics(cfg, imgs.Signatures, cluster.Status),
		registry:  registry.New(cfg.Node, state, imgs, m, cfg.Bucket, control, cfg.Resources),
		admin:     admin.New(cfg.Node, cfg.Options, state, blobs, imgs, m, control, cluster, cfg.Resources),
		pools:     newPools(cfg.Resources, cfg.MaxInFlight),
		conns:     newConnections(open, overflow, headerPermits),
		trustHint: rate.Sometimes{Interval: time.Minute},
		hostHint:  rate.Sometimes{Interval: time.Minute},

		transfers:  newTransfers(),
		handshakes: newHandshakeWatch(cfg.Outcomes),
	}
	a.isLeaderless = func() bool { return imgs.Log.Leaderless() > 0 && state.Halted() == nil }
	a.conns.shed = a.shedTransfer
	a.conns.outcomes = cfg.Outcomes

	a.metrics.registry.MustRegister(
		poolCollector("connections", &a.conns.open),
		poolCollector("overflow", &a.conns.overflow),
		poolCollector("headers", &a.conns.headers),
		poolCollector("requests", &a.pools.Requests),
		poolCollector("transfers", &a.pools.Transfers),
		poolCollector("reads", a.admin.ReadMemory()),
		poolCollector("reports", &imgs.Reports.Budget().Ordinary),
		poolCollector("large_reports", &imgs.Reports.Budget().Large),
		collectorFunc(a.collectFindings),
		expiryCollector(control),
		upstreamCollector(m),
		inUseCollector(state),
		bucketCollector(state, cfg.Bucket),
		scanCollector(cfg.Overview),
		auditCollector(state, cfg.Audit),
		webhookCollector(cfg.Webhooks),
	)

	if !cfg.UI {
		return a, nil
	}

	uiConfig := ui.Config{
		Node:     cfg.Node,
		Version:  cfg.Version,
		Certs:    cfg.Certs,
		Images:   imgs,
		Overview: cfg.Overview,
		Status:   cluster.Status,
	}

	var err error
	a.ui, err = ui.New(uiConfig, control, a.admin)
	return a, err
}

// Handler returns the handler for the port that clients connect to. It serves all endpoints, subject to access control
// and the request limits.
func (a *API) Handler() http.Handler { return a.router(false) }

// Control returns the handler for the node's control socket. The handler grants every client all permissions, so it
// must never be exposed on the network.
func (a *API) Control() http.Handler { return a.router(true) }

// Peer returns the handler for requests from other nodes. Under /relay/, it serves client requests that another node
// has relayed, for example because this node owns the upload. Under /forward/, it serves those that another node
// couldn't authorize. All other paths serve this node's part of a cluster-wide admin call.
//
// Config.MaxInFlight applies only to the forwarded requests, because the others have been authorized and counted.
func (a *API) Peer() http.Handler {
	tracked := func(next http.Handler) http.Handler {
		return a.track(false, route(request.RoutePeer, next))
	}
	relayed := a.watchTransfers(a.require(a.checkReady, request.Handle(a.serveRelayed)))

	mux := http.NewServeMux()
	mux.HandleFunc("GET /manifests/{digest}", a.registry.ServeIntactManifest)
	mux.Handle("/relay/", http.StripPrefix("/relay", tracked(relayed)))
	mux.Handle(forwardPrefix+"/", a.serveForwarded())
	mux.Handle("/", tracked(request.Handle(a.admin.Peer)))
	return mux
}

// serveRelayed serves a client's request for another node. That node counts the result, but doesn't see the error.
func (a *API) serveRelayed(w http.ResponseWriter, r *http.Request) error {
	err := a.registry.ServePeer(w, r)
	if isAnyOf(err, intendedRefusals) {
		w.Header().Set(request.HeaderIntended, "true")
	}
	return err
}

// Routes returns the sorted routes of Handler in the form "METHOD PATH", so that tests can cover all of them. A path
// may contain the placeholders of its router.
func (a *API) Routes() []string {
	routes := registry.Routes()
	if a.ui != nil {
		routes = append(routes, a.ui.Routes()...)
	}

	// Walk fails only if its function does.
	_ = chi.Walk(a.router(false), func(method, path string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
		if !isRegistryPath(path) {
			routes = append(routes, method+" "+path)
		}
		return nil
	})

	slices.Sort(routes)
	return routes
}

// router maps all paths to their handlers and middleware. operator is true for the control socket.
func (a *API) router(operator bool) chi.Router {
	r := chi.NewRouter()

	track := func(next http.Handler) http.Handler { return a.track(operator, next) }
	r.Use(track, normalize, namespaceFromPath, a.watchTransfers, a.assistBalancers)
	if len(a.cfg.CORSOrigins) > 0 {
		r.Use(allowOrigins(a.cfg.CORSOrigins))
	}

	for _, method := range []string{http.MethodGet, http.MethodHead} {
		r.Method(method, "/healthz", route("healthz", request.Handle(healthz)))
		r.Method(method, "/readyz", route("readyz", request.Handle(a.readyz)))
		r.Method(method, "/metrics", route("metrics", a.limitConcurrency(request.Handle(a.getMetrics))))
	}

	token := a.requireLease(refusePlainly, request.Handle(a.access.ServeToken))
	token = route("token", a.require(a.checkReady, a.limitConcurrency(token)))
	r.Method(http.MethodGet, httpguard.TokenPath, token)
	r.Method(http.MethodPost, httpguard.TokenPath, token)

	v2 := a.requireLease(a.registry.Refuse, request.Handle(a.registry.Serve))
	v2 = a.require(a.checkReady, a.limitConcurrency(v2))
	r.Handle(registry.Prefix, v2)
	r.Handle(registry.Prefix+"/*", v2)

	r.Route(client.Prefix, func(r chi.Router) {
		r.Use(adminRoute, a.limitConcurrency)
		if !operator {
			r.Use(func(next http.Handler) http.Handler { return a.require(a.checkIntact, next) })
			r.Use(func(next http.Handler) http.Handler { return a.requireLease(refusePlainly, next) })
		}
		a.admin.Route(r)
		r.NotFound(func(w http.ResponseWriter, r *http.Request) { request.Of(w).Fail(r, errNoCall) })
	})

	r.NotFound(noEndpoint)
	if a.ui != nil && !operator {
		r.NotFound(a.limitConcurrency(a.pages()).ServeHTTP)
	}
	r.MethodNotAllowed(methodNotAllowed(r, v2))

	return r
}

var errNoCall error = apierr.New(http.StatusNotFound, apierr.Unsupported,
	"no such endpoint; /api/v1/openapi.json describes the admin API, and a pier command that is older than the "+
		"previous release needs an upgrade")

func noEndpoint(w http.ResponseWriter, r *http.Request) {
	request.Of(w).Fail(r, registry.ErrNoEndpoint)
}

// pages returns the handler that offers the requests that match no other route to the web UI. While this node isn't
// ready or has no lease, only the assets are served, which the page that says so needs.
func (a *API) pages() http.Handler {
	leased := a.requireLease(a.ui.Refuse, http.HandlerFunc(a.ui.Serve))

	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		if !ui.Handles(r) {
			return registry.ErrNoEndpoint
		}
		if ui.IsAsset(r) {
			a.ui.Serve(w, r)
			return nil
		}

		if err := a.checkIntact(); err != nil {
			return a.ui.Refuse(w, r, &model.UnavailableError{Reason: err.Error(), Err: err})
		}

		leased.ServeHTTP(w, r)
		return nil
	})
}

// route is middleware that sets the name under which a request appears in the metrics.
func route(name string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request.Of(w).Route = name
		next.ServeHTTP(w, r)
	})
}

// adminRoute is middleware that labels a request as "admin" in the metrics. It also sets a default action for the audit
// log, which each admin call replaces with its own path.
func adminRoute(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info := request.Of(w)
		info.Route = "admin"
		info.Object.Action = client.Prefix + "/*"
		next.ServeHTTP(w, r)
	})
}

// methodNotAllowed returns the handler for requests whose path doesn't support their HTTP method. The chi router also
// calls this handler for every unknown method, even if the path doesn't exist, so the handler has to choose between
// status 404 and 405.
func methodNotAllowed(routes chi.Routes, v2 http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if isRegistryPath(r.URL.Path) {
			v2.ServeHTTP(w, r)
			return
		}

		var allowed []string
		for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodPost} {
			if routes.Match(chi.NewRouteContext(), method, r.URL.Path) {
				allowed = append(allowed, method)
			}
		}

		if len(allowed) == 0 {
			noEndpoint(w, r)
			return
		}

		w.Header().Set("Allow", strings.Join(allowed, ", "))
		request.Of(w).Fail(r, registry.ErrMethod)
	}
}
