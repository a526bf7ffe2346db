package admin

import (
	"context"
	_ "embed"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/audit"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/history"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/bucket"
	"pier/images/mirror"
	"pier/images/overview"
	"pier/images/webhook"
	"pier/internal/limits"
)

const (
	// maxWaiting is how many calls may queue for a slot.
	maxWaiting = 4096
	// maxWait is how long a call may wait for a slot, or for a new cluster to get its ID.
	maxWait = 30 * time.Second
)

// Options contains the settings and services of the node that individual calls depend on.
type Options struct {
	// CA returns the cluster's own certificate authority, which signs the HTTPS certificates when --tls auto is set.
	CA func() (*certs.CA, error)
	// URL is the address at which clients reach the registry.
	URL string
	// Exposure returns a warning if access from other machines is insecure, and "" otherwise.
	Exposure func() string
	// Doctor runs the checks of `pier doctor` that concern only this node.
	Doctor func(ctx context.Context) []client.Finding
	// WithoutChecks turns off the doctor's checks of this node, so that tests can see what its failing work shows.
	WithoutChecks bool
	// SharedSettings returns this node's values of the settings that must be the same on all nodes, keyed by name.
	SharedSettings func() map[string]string
	// TrustSettings returns the settings that decide whom this node trusts, keyed by name. They include no secrets.
	TrustSettings func() map[string]string
	// Audit is this node's audit log.
	Audit *audit.Log
	// Webhooks manages the cluster's webhooks. It must not be nil.
	Webhooks *webhook.Webhooks
	// Overview counts the findings of all images.
	Overview *overview.Overview
	// Bucket is this node's access to the S3 bucket. It must not be nil.
	Bucket *bucket.Bucket
	// PublicURL is the registry's URL if the operator has configured one, and empty otherwise.
	PublicURL string
	// History holds this node's statistics for the last 24 hours.
	History *history.Recorder
}

// Admin serves the admin API. It is safe for concurrent use.
type Admin struct {
	// Repositories, Finder, Doctor, History and Buckets are exported for web pages that have already authorized their
	// visitor.
	Repositories Repositories
	Finder       Finder
	Doctor       Doctor
	History      History
	Buckets      Buckets

	access *httpguard.Control
	guard  accessGuard
	slots  limits.Pool // limits the concurrency of the calls that ordinary users can make
	routes []route

	auditor     auditor
	revocations revocations
	readMemory  *limits.Pool
}

// New returns the admin API of a node. It starts no goroutines.
func New(
	node httpguard.Node,
	o Options,
	state *fsm.State,
	blobs *blobsync.Sync,
	all *images.Images,
	m *mirror.Mirror,
	control *httpguard.Control,
	cluster Cluster,
	resources limits.Resources,
) *Admin {
	guard := accessGuard{
		state:    state,
		access:   control,
		accounts: accounts.New(state, m, control.Snapshot, control.Now, control.Hasher),
		mirror:   m,
	}
	changes := all.Repositories
	pulls := Pulls{leases: all.Leases}
	signers := signers{state: state, images: all}
	inUse := inUse{accessGuard: guard, images: all}
	hooks := webhooks{
		node: node, all: o.Webhooks, mirror: m, state: state, registry: o.PublicURL,
		tests: &limits.Pool{Size: auth.CallSlots, Share: 1},
	}
	upstreams := upstreams{mirror: m, registry: o.URL, rules: rulePatterns{state: state, mirror: m, webhooks: o.Webhooks}}
	namespaces := namespaces{accessGuard: guard, webhooks: o.Webhooks, signers: all.Signers}
	buckets := Buckets{node: node, state: state, bucket: o.Bucket, cluster: cluster, mirror: m}

	a := &Admin{
		Buckets:      buckets,
		Repositories: Repositories{Pulls: pulls, state: state, images: all, changes: changes, mirror: m},
		History:      History{node: node, state: state, own: o.History},
		Finder:       Finder{overview: o.Overview, images: all},
		Doctor: Doctor{
			node:         node,
			state:        state,
			access:       control,
			cluster:      cluster,
			checkSelf:    o.Doctor,
			examineDisks: blobs.ExamineDisks,
			noChecks:     o.WithoutChecks,
			shared:       o.SharedSettings,
			upstreams:    upstreams,
			signers:      signers,
			inUse:        inUse,
			namespaces:   namespaces,
			webhooks:     hooks,
			buckets:      buckets,
			overview:     o.Overview,
			images:       all,
			remote:       new(atomic.Pointer[remoteFindings]),
			causes:       new(atomic.Pointer[[]client.Finding]),
			untagged:     new(limits.Costly[map[string]untaggedInQuota]),
			latest:       new(atomic.Pointer[[]client.Finding]),
		},
		access: control,
		guard:  guard,
		slots:  limits.Pool{Size: auth.CallSlots, Share: auth.CallSlotsPerClient, Queue: maxWaiting, Wait: maxWait},

		auditor:     auditor{own: o.Audit, log: all.Log},
		revocations: revocations{cluster},
		readMemory:  newReadMemory(resources),
	}

	a.routes = slices.Concat(
		a.Repositories.routes(),
		a.Finder.routes(),
		a.Doctor.routes(),
		a.History.routes(),
		ownAccount{guard}.routes(),
		inventory{node: node, state: state, cluster: cluster, options: o}.routes(),
		invites{state: state, cluster: cluster, now: control.Now}.routes(),
		auditLog{node: node, state: state, own: o.Audit, memory: a.readMemory}.routes(),
		backup{state: state, blobs: all.Blobs}.routes(),
		buckets.routes(),
		garbageCollection{
			node: node, state: state, catalog: all.Catalog, changes: changes, blobs: blobs, buckets: buckets,
		}.routes(),
		grants{guard}.routes(),
		grantChecker{guard}.routes(),
		namespaces.routes(),
		explainer{guard}.routes(),
		names{state: state, catalog: all.Catalog, access: control}.routes(),
		policies{accessGuard: guard, pulls: pulls, images: all}.routes(),
		signers.routes(),
		allowlist{guard}.routes(),
		inUse.routes(),
		pulls.routes(),
		scanTargets{state: state, scans: all.Scans, leases: all.Leases}.routes(),
		scrub{node: node, state: state, blobs: blobs, bucket: buckets.bucket}.routes(),
		compaction{node: node, state: state}.routes(),
		ownerLimits{accessGuard: guard, webhooks: o.Webhooks}.routes(),
		trustRules{guard}.routes(),
		upstreams.routes(),
		principals{accessGuard: guard, exposure: o.Exposure}.routes(),
		hooks.routes(),
		newEvents(state, m).routes(),
		caRoutes(o.CA),
		clusterRoutes(cluster, state, m),
		a.revocations.routes(),
		providers{guard}.routes(),
		[]route{openAPIRoute()},
	)
	return a
}

// route connects a path to the function that serves it. Most routes are built by callRoute, downloadRoute or peerRoute.
type route struct {
	method, path string
	// peer marks a route that only other nodes can reach.
	peer bool
	// call is nil unless the route serves a client.Call.
	call *endpoint

	// These fields describe the client.Call for the OpenAPI document. handle is the handler with its real types.
	handle    any
	right     client.Right
	stability client.Stability

	serve func(a *Admin, w http.ResponseWriter, r *http.Request) error
}

// Route registers the client-facing endpoints on router, which must be mounted at client.Prefix. Requests from other
// nodes are served by Peer instead.
func (a *Admin) Route(router chi.Router) {
	for _, route := range a.routes {
		if route.peer {
			continue
		}

		serve := func(w http.ResponseWriter, r *http.Request) error {
			return route.serve(a, w, r)
		}
		router.Method(route.method, route.path, request.Handle(serve))
	}
}

// OpenAPI is the OpenAPI 3.1 description of the admin API, in JSON. It is generated from the routes and from the
// declarations in package client by `go test ./api/admin -run OpenAPI -update`.
//
//go:embed openapi.json
var OpenAPI string

// openAPIRoute serves the OpenAPI document. It needs a login, because it tells which version of Pier is running.
func openAPIRoute() route {
	serve := func(a *Admin, w http.ResponseWriter, r *http.Request) error {
		info := request.Of(w)
		info.Object.Action = client.Prefix + client.PathOpenAPI

		required := httpguard.Permission{Need: needs[client.LoggedIn]}
		if _, err := a.access.Authorize(info, r, required); err != nil {
			return a.access.Challenge(r, err, required)
		}
		return request.WriteBody(w, "application/json", []byte(OpenAPI))
	}
	return route{method: http.MethodGet, path: client.PathOpenAPI, serve: serve}
}

// caRoutes returns the route that serves the certificate of the cluster's own certificate authority.
func caRoutes(load func() (*certs.CA, error)) []route {
	getCA := func(context.Context) (client.CA, error) {
		ca, err := load()
		if err != nil {
			return client.CA{}, err
		}
		return client.CA{PEM: string(ca.PEM()), Fingerprint: ca.Fingerprint()}, nil
	}
	return []route{callRoute(client.GetCA, get(getCA))}
}
