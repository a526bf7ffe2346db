package admin

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"

	"pier/api/access"
	"pier/api/audit"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/history"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/webhook"
	"pier/internal/limits"
)

const (
	// maxCalls limits concurrent calls that don't need the right admin, since each may take long. One client gets at
	// most half of the slots.
	maxCalls   = 8
	maxWaiting = 4096
	maxWait    = 30 * time.Second
)

// Options has the functions of the node that some calls use.
type Options struct {
	// CA returns the cluster's own CA, which signs the HTTPS certificates of --tls auto.
	CA func() (*certs.CA, error)
	// URL is where clients reach the registry.
	URL string
	// Exposure returns a warning if access from other machines is insecure.
	Exposure func() string
	// Doctor returns this node's findings about itself.
	Doctor func(ctx context.Context) []client.Finding
	// SharedSettings are the values of the settings that must be the same on all nodes, by name.
	SharedSettings func() map[string]string
	Audit          *audit.Log
	// Webhooks must be set. PublicURL is the registry's URL if the settings name one, and else empty.
	Webhooks  *webhook.Webhooks
	PublicURL string
	// History has the last day of this node.
	History *history.Recorder
}

// Admin answers the admin API.
type Admin struct {
	// Repositories, Finder, Doctor and History are exported for web pages that have already authorized their visitor.
	Repositories Repositories
	Finder       Finder
	Doctor       Doctor
	History      History

	access *access.Control
	guard  accessGuard
	slots  limits.Pool // calls that users may make without the right admin
	routes []route
}

// New returns the admin API of a node. It starts no goroutines.
func New(
	node access.Node,
	o Options,
	state *fsm.State,
	blobs *blobsync.Sync,
	all *images.Images,
	m *mirror.Mirror,
	control *access.Control,
	cluster Cluster,
) *Admin {
	changes := images.NewRepositories(all, m)
	pulls := Pulls{node: node, state: state, report: all.Leases.ReportPulls}
	signers := signers{state: state, images: all}
	inUse := inUse{accessGuard: accessGuard{state: state, access: control}, mirror: m, images: all}
	hooks := webhooks{all: o.Webhooks, state: state, registry: o.PublicURL}

	a := &Admin{
		Repositories: Repositories{Pulls: pulls, state: state, images: all, changes: changes, mirror: m},
		History:      History{node: node, state: state, own: o.History},
		Finder:       Finder{images: all},
		Doctor: Doctor{
			node:      node,
			state:     state,
			access:    control,
			cluster:   cluster,
			checkSelf: o.Doctor,
			shared:    o.SharedSettings,
			upstreams: upstreams{m, o.URL},
			signers:   signers,
			inUse:     inUse,
			webhooks:  hooks,
			remote:    new(atomic.Pointer[remoteFindings]),
		},
		access: control,
		guard:  accessGuard{state: state, access: control},
		slots:  limits.Pool{Size: maxCalls, Queue: maxWaiting, Wait: maxWait},
	}

	a.routes = slices.Concat(
		a.Repositories.routes(),
		a.Finder.routes(),
		a.Doctor.routes(),
		a.History.routes(),
		accounts{state: state, now: control.Now}.routes(),
		invites{state: state, cluster: cluster, now: control.Now}.routes(),
		auditLog{node: node, state: state, own: o.Audit}.routes(),
		backup{state: state, blobs: all.Blobs}.routes(),
		garbageCollection{node: node, state: state, catalog: all.Catalog, changes: changes, blobs: blobs}.routes(),
		grants{a.guard}.routes(),
		names{state: state, catalog: all.Catalog, access: control}.routes(),
		policies{accessGuard: a.guard, pulls: pulls, images: all}.routes(),
		signers.routes(),
		inUse.routes(),
		pulls.routes(),
		robots{accessGuard: a.guard, now: control.Now}.routes(),
		scrub{node: node, state: state, blobs: blobs}.routes(),
		trustRules{a.guard}.routes(),
		upstreams{m, o.URL}.routes(),
		users{state: state, now: control.Now, exposure: o.Exposure}.routes(),
		hooks.routes(),
		newEvents(state).routes(),
		caRoutes(o.CA),
		clusterRoutes(cluster),
		providers{a.guard}.routes(),
		[]route{openAPIRoute()},
	)
	return a
}

// route connects a path with the function that serves it. The functions answer, download and peerRoute return one.
type route struct {
	method, path string
	peer         bool         // the route is for other nodes, and clients can't reach it
	handle       any          // the handler of a declared call, for CallFromPage
	right        client.Right // of a declared call, for the OpenAPI document
	serve        func(a *Admin, w http.ResponseWriter, r *http.Request) error
}

// Route adds the calls to a router for client.Prefix.
func (a *Admin) Route(router chi.Router) {
	for _, e := range a.routes {
		if !e.peer {
			router.Method(e.method, e.path, request.Handle(func(w http.ResponseWriter, r *http.Request) error {
				return e.serve(a, w, r)
			}))
		}
	}
}
