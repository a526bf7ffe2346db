package mirror

import (
	"sync"
	"sync/atomic"

	"pier/images/remote"
	"pier/images/transfer"
)

// client holds what this node needs to query one upstream. It is replaced whenever the upstream's settings change, and
// is safe for concurrent use.
type client struct {
	Upstream
	// registry has the upstream's credentials, and public has none. Repository.viewer chooses between them.
	registry    *remote.Client
	public      *remote.Client
	isFinalized bool // See Mirror.isFinalized.
	stats       *stats
	responses   *responseCache

	joining sync.Mutex // guards the rounds of checks, which are kept among the responses
	skipped transfer.SkippedIndexes
}

func (m *Mirror) newClient(u Upstream, s *stats) *client {
	cfg := remoteConfig(u, m.cfg)
	cfg.Refusals = &m.refusals

	registry := remote.New(cfg, &s.Health)
	public := registry
	if registry.HasCredentials() {
		public = registry.Public()
	}

	return &client{
		Upstream:    u,
		registry:    registry,
		public:      public,
		isFinalized: m.isFinalized(),
		stats:       s,
		responses:   newResponseCache(),
	}
}

func remoteConfig(u Upstream, cfg Config) remote.Config {
	return remote.Config{
		Name:     remote.Name(u.Name),
		URL:      u.URL,
		User:     u.User,
		Password: u.Password,
		Helpers:  cfg.Helpers,
		CA:       u.CA,
		Network:  u.Network,
		Timeout:  u.Timeout,
		Version:  cfg.Version,
		Dial:     cfg.Dial,
	}
}

// Counters count the traffic for an upstream since a node started. A hit is a manifest or layer that a client received
// without a download from the upstream, and a miss is one that needed a download.
type Counters struct {
	Hits   int64 `json:"Hits"`
	Misses int64 `json:"Misses"`
	// HitBytes is the total size of all hits.
	HitBytes int64 `json:"HitBytes"`
	// FetchedBytes is the number of bytes received from the upstream.
	FetchedBytes int64 `json:"FetchedBytes"`
	// Fallbacks counts the requests for a tag that got its last complete image instead of the upstream's current one.
	Fallbacks int64 `json:"Fallbacks"`
}

// stats holds an upstream's health and cache hits on this node. Unlike a client, it survives changes of the settings.
type stats struct {
	remote.Health
	hits, misses, hitBytes, fallbacks atomic.Int64
}

// count records that a client pulled a manifest or a layer of the given size.
func (s *stats) count(hit bool, bytes int64) {
	if !hit {
		s.misses.Add(1)
		return
	}

	s.hits.Add(1)
	s.hitBytes.Add(bytes)
}

func (s *stats) activity() Activity {
	return Activity{
		Contact:      s.Contact(),
		RateLimit:    s.RateLimit(),
		Hits:         s.hits.Load(),
		Misses:       s.misses.Load(),
		HitBytes:     s.hitBytes.Load(),
		FetchedBytes: s.FetchedBytes(),
		Fallbacks:    s.fallbacks.Load(),
	}
}
