package admin

import (
	"context"
	"io"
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
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/report"
	"pier/images/webhook"
	"pier/internal/limits"
	"pier/internal/model"
)

const (
	// maxCalls limits concurrent calls that don't need the right admin, since each may take long. One client gets at
	// most half of the slots.
	maxCalls = 8
	// maxChanges limits the commands of these calls in the Raft log's queue. A large command delays all other changes.
	maxChanges = 2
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
	// OpenBlob opens a blob from this node or another one.
	OpenBlob func(ctx context.Context, b model.Blob) (io.ReadCloser, error)
	// History has the last day of this node.
	History *history.Recorder
	// Reports reads what is attached to images.
	Reports *report.Reader
	// EnsureSpace returns an error if n more bytes don't fit on this disk, or if too many other disks are full.
	EnsureSpace func(ctx context.Context, n int64) error
	// Scrub returns the progress of this node's scrub. If now is true, it first starts a new pass.
	Scrub func(now bool) client.Scrub
	// ReportPulls tells the state which manifests were pulled from this node.
	ReportPulls func(ctx context.Context) error
	// ReportInUse stores a list of images in use.
	ReportInUse func(ctx context.Context, list images.InUseList) error
	// Signatures verifies images.
	Signatures *images.Signatures
	// Collect removes the files of deleted images on this node.
	Collect func(ctx context.Context) (int64, error)
}

// Admin answers the admin API.
type Admin struct {
	// Repositories, Finder, Doctor and History are exported for web pages that have already authorized their visitor.
	Repositories Repositories
	Finder       Finder
	Doctor       Doctor
	History      History

	access *access.Control
	rules  rules
	turns  limits.Pool // calls that users may make without the right admin
	routes []route
}

// New returns an Admin.
func New(
	node access.Node, o Options, state *fsm.State, m *mirror.Mirror, control *access.Control, cluster Cluster,
) *Admin {
	changes := &changeQueue{turns: limits.Pool{Size: maxChanges, Queue: maxWaiting, Wait: maxWait}}
	pulls := Pulls{node: node, state: state, report: o.ReportPulls}
	signers := signers{state: state, signatures: o.Signatures}
	inUse := inUse{rules: rules{state: state, access: control}, mirror: m, report: o.ReportInUse}
	hooks := webhooks{all: o.Webhooks, state: state, registry: o.PublicURL}
	a := &Admin{
		Repositories: Repositories{
			Pulls: pulls, state: state, mirror: m, changes: changes, openBlob: o.OpenBlob, ensureSpace: o.EnsureSpace,
			Signatures: o.Signatures,
		},
		History: History{node: node, state: state, own: o.History},
		Finder:  Finder{state: state, reports: o.Reports},
		Doctor: Doctor{
			node: node, state: state, access: control, cluster: cluster, checkSelf: o.Doctor, shared: o.SharedSettings,
			upstreams: upstreams{m, o.URL}, signers: signers, inUse: inUse, webhooks: hooks,
			remote: new(atomic.Pointer[remoteFindings]),
		},
		access: control,
		rules:  rules{state: state, access: control},
		turns:  limits.Pool{Size: maxCalls, Queue: maxWaiting, Wait: maxWait},
	}
	a.routes = slices.Concat(
		a.Repositories.routes(),
		a.Finder.routes(),
		a.Doctor.routes(),
		a.History.routes(),
		accounts{state: state, now: control.Now}.routes(),
		invites{state: state, cluster: cluster, now: control.Now}.routes(),
		auditLog{node: node, state: state, own: o.Audit}.routes(),
		backup{state: state, openBlob: o.OpenBlob}.routes(),
		collection{node: node, state: state, changes: changes, removeFiles: o.Collect}.routes(),
		grants{a.rules}.routes(),
		names{state: state, access: control}.routes(),
		policies{rules: a.rules, pulls: pulls, signers: signers}.routes(),
		signers.routes(),
		inUse.routes(),
		pulls.routes(),
		robots{rules: a.rules, now: control.Now}.routes(),
		scrub{node: node, state: state, own: o.Scrub}.routes(),
		trustRules{a.rules}.routes(),
		upstreams{m, o.URL}.routes(),
		users{state: state, now: control.Now, exposure: o.Exposure}.routes(),
		hooks.routes(),
		newEvents(state).routes(),
		caRoutes(o.CA),
		clusterRoutes(cluster),
		providers{a.rules}.routes(),
		[]route{openAPIRoute()},
	)
	return a
}

// route connects a path with the function that serves it. The functions answer, download and answerPeer return one.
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

// changeQueue limits how many changes of repositories wait in the Raft log's queue.
type changeQueue struct {
	turns limits.Pool
}

// propose waits for the client's turn and proposes cmd.
func (q *changeQueue) propose(ctx context.Context, s *access.Session, cmd fsm.Command) (fsm.Answer, error) {
	turn, err := q.turns.Acquire(ctx, s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	return s.Propose(ctx, cmd)
}
