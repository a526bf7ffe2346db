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

	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/egress"
	"pier/internal/model"
)

// maxPrefetches is how many images this node completes at a time.
const maxPrefetches = 4

// Config has the parts of a node that a Mirror uses. All fields but Dial must be set.
type Config struct {
	State   *fsm.State
	Log     images.Log
	Images  *images.Images
	Blobs   *blobsync.Sync
	Peers   blobsync.Peers
	Dial    egress.DialFunc // connects to upstreams; nil uses the machine's network
	Version string          // for the User-Agent
	Logger  *slog.Logger
}

// Mirror is the cluster's upstreams, as one node uses them. It is safe for concurrent use.
type Mirror struct {
	// Syncer copies repositories before clients ask for them, and Moves has the tags that wait for the end of a delay.
	Syncer  *Syncer
	Updates *PendingUpdates

	cfg        Config
	tasks      tasks
	evictor    *evictor
	prefetches chan struct{} // has an element for each image that is being completed

	current atomic.Pointer[settings]
	mu      sync.Mutex // for loading the settings
	stats   map[string]*stats
}

// settings are the upstreams at one version of the state.
type settings struct {
	version   uint64
	upstreams Upstreams
	clients   map[string]*client // by name; none for an offline upstream
}

// New returns a Mirror, and tells cfg.Blobs to use it. It fetches nothing until Run.
func New(cfg Config) *Mirror {
	m := &Mirror{
		cfg: cfg, stats: make(map[string]*stats),
		prefetches: make(chan struct{}, maxPrefetches),
	}
	m.Syncer, m.Updates = &Syncer{m: m}, &PendingUpdates{m: m}
	m.evictor = &evictor{m: m, turn: make(chan struct{}, 1)}
	cfg.Blobs.UseUpstreams(blobSource{m})
	return m
}

// Run serves pulls from upstreams and evicts layers until ctx ends. While this node leads, it also copies ahead. It
// logs failures, tries again later, and returns nil.
func (m *Mirror) Run(ctx context.Context) error {
	waitForTasks := m.tasks.allow(ctx)
	var work sync.WaitGroup
	work.Go(func() { m.Syncer.run(ctx) })
	work.Go(func() { m.evictor.run(ctx) })
	work.Wait()
	waitForTasks()
	for _, c := range m.settings().clients {
		c.registry.CloseIdleConnections()
	}
	return nil
}

// Upstreams returns the upstreams in the local state. The caller must not change them.
func (m *Mirror) Upstreams() Upstreams { return m.settings().upstreams }

func (m *Mirror) settings() *settings {
	version := m.cfg.State.AccessVersion()
	if s := m.current.Load(); s != nil && s.version == version {
		return s
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.current.Load()
	if old == nil {
		old = &settings{}
	}
	documents, err := m.cfg.State.Documents(fsm.KindUpstream)
	if err != nil { // the state is closed or has stopped
		return old
	}
	s := &settings{version: version, clients: make(map[string]*client)}
	for _, d := range documents {
		u := Upstream{Generation: d.Generation}
		if err := json.Unmarshal(d.Body, &u); err != nil {
			m.cfg.Logger.Error("can't read the settings of an upstream", "upstream", d.Name, "err", err)
			continue
		}
		if s.upstreams = append(s.upstreams, u); !u.Offline {
			s.clients[u.Name] = m.clientFor(u, old.clients[u.Name])
		}
	}
	for name, c := range old.clients {
		if s.clients[name] != c {
			c.registry.CloseIdleConnections()
		}
		if s.clients[name] == nil {
			delete(m.stats, name)
		}
	}
	m.current.Store(s)
	return s
}

// clientFor returns the old client if the upstream is unchanged, since it has tokens and answers. The caller holds mu.
func (m *Mirror) clientFor(u Upstream, old *client) *client {
	if old != nil && old.Generation == u.Generation {
		return old
	}
	if m.stats[u.Name] == nil {
		m.stats[u.Name] = &stats{}
	}
	m.stats[u.Name].ResetBackoff()
	return newClient(u, m.stats[u.Name], m.cfg)
}

// Repository returns the copy with a name, which may not exist yet. It returns nil for an ordinary repository: one that
// no upstream covers, one of an offline upstream, or one that was pushed here.
func (m *Mirror) Repository(name fsm.Repo) *Repository {
	s := m.settings()
	u, ok := s.upstreams.Covering(name)
	if !ok || u.Offline {
		return nil
	}
	info, err := m.cfg.State.RepoInfo(name)
	if !errors.Is(err, fsm.ErrNameUnknown) && info.Upstream != u.Name {
		return nil
	}
	return &Repository{m: m, upstream: s.clients[u.Name], name: name, exists: err == nil}
}

// Repository is a repository that comes from an upstream. Use it for one request.
type Repository struct {
	m        *Mirror
	upstream *client
	name     fsm.Repo
	exists   bool
}

// Upstream returns the name of the upstream.
func (c *Repository) Upstream() string { return c.upstream.Name }

// Home returns the name of the repository at the upstream, with its host.
func (c *Repository) Home() string { return c.upstream.home(c.name) }

func (c *Repository) remoteName() string { return c.upstream.remoteName(c.name) }

// CheckPush returns a *ReadOnlyError if a name belongs to an upstream, so that no other content may get it. An upstream
// without a prefix leaves the names that it says it doesn't have. Otherwise it would take all names.
func (m *Mirror) CheckPush(ctx context.Context, name fsm.Repo) error {
	c := m.Repository(name)
	if c == nil {
		return m.checkReserved(name)
	}
	if !c.exists && c.upstream.As == "" {
		if _, err := c.remoteTags(ctx); err == remote.ErrNotFound {
			return nil
		}
	}
	return &ReadOnlyError{Repo: name, Home: c.Home()}
}

// checkReserved refuses a new repository that looks like a copy, such as docker.io/bitnami/redis if docker.io doesn't
// allow it. Clients would take it for the image of that registry.
func (m *Mirror) checkReserved(name fsm.Repo) error {
	all := m.Upstreams()
	if u, ok := all.Covering(name); ok && u.Offline {
		return nil
	}
	for _, u := range all {
		if _, isBelow := below(u.As, string(name)); isBelow && !u.Offline && u.As == NewUpstream(u.Name).As {
			if _, err := m.cfg.State.RepoInfo(name); errors.Is(err, fsm.ErrNameUnknown) {
				return &ReadOnlyError{Repo: name, Home: u.home(name)}
			}
		}
	}
	return nil
}

// key returns the key of a task or an answer.
func (c *Repository) key(kind string, ref any) string {
	return fmt.Sprintf("%s %d %s %s", kind, c.upstream.Generation, c.name, ref)
}

// caller is the caller of the changes that the upstream makes.
func (c *client) caller() images.Caller { return images.Internal("upstream " + c.Name) }

// propose makes a change for the upstream, if the disks have space for that many more bytes of state.
func (c *Repository) propose(ctx context.Context, bytes int64, cmd fsm.Command) error {
	if err := c.m.cfg.Blobs.EnsureClusterSpace(ctx, bytes); err != nil {
		return err
	}
	_, err := c.m.cfg.Images.Log.Propose(ctx, c.upstream.caller(), cmd)
	return err
}

// blobSource implements blobsync.Upstreams.
type blobSource struct{ m *Mirror }

func (s blobSource) OpenBlob(ctx context.Context, b model.Blob, offset int64) (io.ReadCloser, error) {
	c := s.m.Repository(fsm.Repo(b.CopyIn))
	if c == nil {
		return nil, fsm.ErrNotCopy
	}
	if err := c.upstream.stats.CheckRateLimit(remote.Blobs); err != nil {
		return nil, err
	}
	content, _, err := c.upstream.registry.OpenBlob(ctx, c.remoteName(), b.Digest, offset)
	return content, err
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

// acquire takes a place in a semaphore.
func acquire(ctx context.Context, places chan struct{}) (release func(), err error) {
	select {
	case places <- struct{}{}:
		return func() { <-places }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// failure returns the error for content that the upstream can't deliver, although the upstream itself is working.
func (r *Repository) failure(reason string) *remote.Error {
	return &remote.Error{Upstream: r.Upstream(), Reason: reason}
}
