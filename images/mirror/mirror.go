package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/egress"
	"pier/internal/lockout"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/outcome"
)

// maxPrefetches is how many partly pulled images this node completes at a time.
const maxPrefetches = 4

// Config holds the parts of a node that a Mirror uses. All fields except Dial and Helpers are required.
type Config struct {
	State  *fsm.State
	Log    propose.Log
	Images *images.Images
	Blobs  *blobsync.Sync
	Peers  blobsync.Peers
	// Dial opens connections to upstreams. If it is nil, the machine's network is used.
	Dial egress.DialFunc
	// Helpers are this node's credential helpers.
	Helpers remote.Helpers
	// Version is Pier's version, for the User-Agent header.
	Version string
	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker
	Logger   *slog.Logger
}

// Mirror manages the cluster's upstreams on one node. It is safe for concurrent use.
type Mirror struct {
	// Syncer runs the scheduled syncs.
	Syncer *Syncer
	// Updates tracks the tag updates that an upstream's delay is holding back.
	Updates *PendingUpdates

	cfg        Config
	tasks      tasks
	evictor    *evictor
	quotas     *quotas
	prefetches *semaphore.Weighted // limits the images that are being prefetched
	refusals   lockout.Guard       // is shared with the clients of tests and dry runs

	current atomic.Pointer[settings]
	mu      sync.Mutex        // serializes reloads of the settings, and guards stats
	stats   map[string]*stats // by upstream name
}

// settings is an immutable snapshot of the upstreams at one version of the state.
type settings struct {
	version     uint64
	isFinalized bool // The cluster has reached command level 6.
	upstreams   Upstreams
	clients     map[string]*client // The key is the upstream's name. Offline upstreams have no client.
}

// New returns a Mirror, and registers it with cfg.Images and cfg.Blobs. Nothing is fetched until Run.
func New(cfg Config) *Mirror {
	m := &Mirror{
		cfg:        cfg,
		stats:      make(map[string]*stats),
		prefetches: semaphore.NewWeighted(maxPrefetches),
	}
	m.Syncer = &Syncer{m: m}
	m.Updates = &PendingUpdates{m: m}
	m.evictor = &evictor{m: m, lock: semaphore.NewWeighted(1)}
	m.quotas = newQuotas(m)

	cfg.Images.Gate.UseMirrors(m)
	cfg.Blobs.UseUpstreams(blobSource{m})
	return m
}

// Run fetches from upstreams and evicts layers until ctx ends. While this node is the leader, it also runs the
// scheduled syncs. Failures are logged and retried, so Run always returns nil.
func (m *Mirror) Run(ctx context.Context) error {
	waitForTasks := m.tasks.allow(ctx)

	// Pulls need the tasks at once. Syncs and evictions change the state, so they wait until it is migrated.
	if m.cfg.State.WaitMigrated(ctx) == nil {
		var work sync.WaitGroup
		work.Go(func() { m.Syncer.run(ctx) })
		work.Go(func() { m.evictor.run(ctx) })
		work.Wait()
	}

	waitForTasks()
	for _, c := range m.settings().clients {
		c.registry.CloseIdleConnections()
	}
	return nil
}

// Upstreams returns the upstreams in this node's state. The caller must not modify them.
func (m *Mirror) Upstreams() Upstreams { return m.settings().upstreams }

// CredentialHelper returns this node's credential helper for the host in an upstream's URL, or nil if there is none.
func (m *Mirror) CredentialHelper(u Upstream) *remote.Helper { return m.cfg.Helpers.For(u.URL) }

// isFinalized reports whether the cluster has reached command level 6. Until then, an upstream without an allow list
// serves whatever its credentials can read, as it does on the nodes of the previous version.
func (m *Mirror) isFinalized() bool {
	return !m.cfg.State.AwaitsFinalization(fsm.EditPolicies{})
}

// settings returns the current upstreams, and reloads them first if the state has changed.
func (m *Mirror) settings() *settings {
	version := m.cfg.State.AccessVersion()

	s := m.current.Load()
	if s != nil && s.version == version && (s.isFinalized || !m.isFinalized()) {
		return s
	}
	return m.reloadSettings()
}

func (m *Mirror) reloadSettings() *settings {
	m.mu.Lock()
	defer m.mu.Unlock()

	old := m.current.Load()
	if old == nil {
		old = &settings{}
	}

	documents, version, err := m.cfg.State.Upstreams()
	if err != nil {
		return old // The state is closed or has failed.
	}

	next := &settings{version: version, isFinalized: m.isFinalized(), clients: make(map[string]*client)}
	for _, document := range documents {
		u := Upstream{Generation: document.Generation}
		if err := json.Unmarshal(document.Body, &u); err != nil {
			m.cfg.Logger.Error("can't read the settings of an upstream", "upstream", document.Name, "err", err)
			continue
		}
		if next.isFinalized {
			u = u.finalized()
		}

		next.upstreams = append(next.upstreams, u)
		if !u.Offline {
			next.clients[u.Name] = m.clientFor(u, old.clients[u.Name], next.isFinalized)
		}
	}

	for name, c := range old.clients {
		if next.clients[name] != c {
			c.registry.CloseIdleConnections()
		}
		if next.clients[name] == nil {
			delete(m.stats, name)
		}
	}

	m.current.Store(next)
	return next
}

// clientFor returns a client for an upstream. If the settings are unchanged, it keeps the old client, with its tokens
// and cached responses. The caller holds mu.
func (m *Mirror) clientFor(u Upstream, old *client, isFinalized bool) *client {
	if old != nil && old.Generation == u.Generation && old.isFinalized == isFinalized {
		return old
	}

	if m.stats[u.Name] == nil {
		m.stats[u.Name] = &stats{}
	}
	m.stats[u.Name].ResetBackoff() // The new settings may have fixed the failure.

	c := m.newClient(u, m.stats[u.Name])
	c.isFinalized = isFinalized // The level may have changed since the settings were read.
	return c
}

// Repository returns the mirrored repository with the given name, which need not exist yet. It returns nil for an
// ordinary repository: one that no upstream covers, whose upstream is offline, or that clients have pushed to.
func (m *Mirror) Repository(name oci.Repo) *Repository {
	s := m.settings()
	u, ok := s.upstreams.Covering(name)
	if !ok || u.Offline {
		return nil
	}

	info, err := m.cfg.State.RepoInfo(name)
	isNew := errors.Is(err, fsm.ErrNameUnknown)
	if !isNew && info.Upstream != u.Name {
		return nil
	}

	return &Repository{m: m, upstream: s.clients[u.Name], name: name, exists: err == nil}
}

// RepositoryFor is like Repository, for a client's read. It returns nil for a scan, which sees only what is stored.
func (m *Mirror) RepositoryFor(caller propose.Caller, name oci.Repo) *Repository {
	r := m.Repository(name)
	if r == nil || caller.Scans(name) {
		return nil
	}
	return r
}

// Repository is a mirrored repository: one whose content comes from an upstream. It captures the upstream's current
// settings, so get a new one for each request.
type Repository struct {
	m        *Mirror
	upstream *client
	name     oci.Repo
	exists   bool
	// syncStart is the log index at which the sync that uses this value began. It is 0 for a pull.
	syncStart uint64
}

// Upstream returns the name of the repository's upstream.
func (r *Repository) Upstream() string { return r.upstream.Name }

// UpstreamFails reports whether this node's latest requests to the upstream have failed, for any of its repositories.
func (r *Repository) UpstreamFails() bool {
	return r.upstream.stats.Contact().Failure != "" || len(r.upstream.stats.FailingRepositories()) > 0
}

// Home returns the repository's full name at the upstream, such as docker.io/library/alpine.
func (r *Repository) Home() string { return r.upstream.home(r.name) }

func (r *Repository) remoteName() string { return r.upstream.remoteName(r.name) }

// CheckPush returns a *ReadOnlyError if a repository name belongs to an upstream, and so can't be pushed to. It may
// query the upstream, and returns a *remote.Error if the upstream can't tell for now whether it has the name.
func (m *Mirror) CheckPush(ctx context.Context, name oci.Repo) error {
	r := m.Repository(name)
	if r == nil {
		return m.checkReserved(name)
	}

	// An upstream without a prefix covers every name, so allow pushes to the names that don't exist at the upstream.
	if !r.exists && r.upstream.As == "" {
		// A private repository reserves its name too, because the allow list may include it later.
		_, err := r.remoteTags(ctx, r.upstream.registry, false)
		if errors.Is(err, remote.ErrNotFound) {
			return nil
		}
		if err != nil && !remote.IsRefusal(err) {
			return err
		}
	}

	return &ReadOnlyError{Repo: name, Home: r.Home()}
}

// checkReserved refuses a repository that only looks mirrored or is no longer updated, such as docker.io/bitnami/redis
// when the allow list of docker.io excludes it. Clients would mistake its images for those of the upstream.
func (m *Mirror) checkReserved(name oci.Repo) error {
	all := m.Upstreams()
	if u, ok := all.Covering(name); ok && u.Offline && m.CheckPull(name) == nil {
		return nil
	}

	for _, u := range all {
		if _, isBelow := below(u.As, string(name)); !isBelow {
			continue
		}

		// A custom prefix doesn't look like the name of a registry.
		info, err := m.cfg.State.RepoInfo(name)
		looksMirrored := errors.Is(err, fsm.ErrNameUnknown) && !u.Offline && u.As == remote.Name(u.Name).LocalPrefix()

		if looksMirrored || info.Upstream == u.Name {
			return &ReadOnlyError{Repo: name, Home: u.home(name)}
		}
	}
	return nil
}

// key returns the key for a shared task or a cached response. Keys change with the upstream's settings.
func (r *Repository) key(kind string, ref any) string {
	return fmt.Sprintf("%s %d %t %s %s", kind, r.upstream.Generation, r.upstream.isFinalized, r.name, ref)
}

// failure returns the error for content that the upstream can't deliver, although the upstream itself is working.
func (r *Repository) failure(reason string) *remote.Error {
	return &remote.Error{Upstream: r.Upstream(), Reason: reason}
}

// caller returns the identity under which the upstream's content is stored.
func (c *client) caller() propose.Caller {
	return propose.Internal(fsm.ByUpstream + c.Name)
}

// proposeContent commits a command that adds the upstream's content to the repository.
func (r *Repository) proposeContent(ctx context.Context, cmd fsm.Command) error {
	if err := r.recordSource(ctx); err != nil {
		return err
	}

	caller := r.upstream.caller()
	caller.SyncStart = r.syncStart

	_, err := r.m.cfg.Images.Gate.ProposeContent(ctx, caller, cmd)
	return err
}

// blobSource implements blobsync.Upstreams, through which blobsync downloads blobs from upstreams.
type blobSource struct{ m *Mirror }

func (s blobSource) OpenBlob(ctx context.Context, b model.Blob, offset int64) (io.ReadCloser, error) {
	r := s.m.Repository(oci.Repo(b.CopyIn))
	if r == nil {
		return nil, fsm.ErrNotMirrored
	}
	if err := r.upstream.stats.CheckRateLimit(remote.Blobs, r.remoteName()); err != nil {
		return nil, err
	}

	if err := r.confirmBlob(ctx, b.Digest); err != nil {
		return nil, err
	}

	content, _, err := r.upstream.registry.OpenBlob(ctx, r.remoteName(), b.Digest, offset)
	return content, err
}

func (s blobSource) UpstreamOf(repository string) string {
	if u, ok := s.m.Upstreams().Covering(oci.Repo(repository)); ok {
		return u.Name
	}
	return ""
}

func (s blobSource) MirroredIn(d digest.Digest) ([]string, error) {
	if len(s.m.settings().clients) == 0 {
		return nil, nil
	}

	reasons, err := s.m.cfg.State.Why(d)
	var names []string
	for _, reason := range reasons {
		if s.m.Repository(reason.Repo) != nil {
			names = append(names, string(reason.Repo))
		}
	}
	return slices.Compact(names), err
}
