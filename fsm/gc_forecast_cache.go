package fsm

import (
	"encoding/binary"
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"

	"pier/internal/limits"
)

const (
	// maxForecastBytes limits the memory of the cached forecasts.
	maxForecastBytes = 48 << 20
	// maxForecastChanges is how many changed repositories and blobs the cache remembers before it starts over.
	maxForecastChanges = 200_000
)

// blobFingerprint abbreviates a hash. A collision only causes a forecast to be computed again.
type blobFingerprint uint64

func (h hash) fingerprint() blobFingerprint {
	return blobFingerprint(binary.BigEndian.Uint64([]byte(h[1:9])))
}

// forecastChanges lists the changes in a transaction that can invalidate forecasts.
type forecastChanges struct {
	repos  []repoID
	shared []blobFingerprint // blobs that were added to a second repository
}

// noteWrite records that a key was written or deleted. The other tables that forecasts read only change together with
// those that are named here.
func (f *forecastChanges) noteWrite(table, k []byte) {
	switch string(table) {
	case string(tableLinks), string(tableLeases), string(tableManifests), string(tableTagged), string(tablePulls),
		string(tableUntagged):
		repo := leadingRepo(k).live()
		if len(f.repos) == 0 || f.repos[len(f.repos)-1] != repo {
			f.repos = append(f.repos, repo)
		}
	}
}

// forecastBasis is what a forecast depends on besides the content of its repository.
type forecastBasis struct {
	file                     *bolt.DB // changes when a snapshot is installed
	hour, undo, keepUntagged uint32
	isMirrored               bool
}

// forecastCache holds the latest forecast of each repository. Its zero value is empty, and it is safe for concurrent
// use. Changes are recorded with their log index before queries can see them, so a forecast that was computed while its
// repository changed is never mistaken for a current one.
type forecastCache struct {
	mu        sync.Mutex
	forecasts map[repoID]*repoForecast
	bytes     int

	since   uint64 // changes up to this log index have been forgotten
	changed map[repoID]uint64
	shared  map[blobFingerprint]uint64
}

// invalidate records the changes of a transaction that is about to be committed with the given log index.
func (c *forecastCache) invalidate(index uint64, changes forecastChanges) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.changed)+len(c.shared) > maxForecastChanges {
		c.since = index
		c.changed = nil
	}
	if c.changed == nil {
		c.changed = make(map[repoID]uint64)
		c.shared = make(map[blobFingerprint]uint64)
	}

	for _, repo := range changes.repos {
		c.changed[repo] = index
	}
	for _, blob := range changes.shared {
		c.shared[blob] = index
	}
}

// get returns a forecast that is valid for a query at the given log index, or nil.
func (c *forecastCache) get(repo repoID, basis forecastBasis, index uint64) *repoForecast {
	c.mu.Lock()
	defer c.mu.Unlock()

	f := c.forecasts[repo]
	if f == nil || f.basis != basis || f.index > index || f.index < max(c.since, c.changed[repo]) {
		return nil
	}

	becameShared := func(blob blobFingerprint) bool { return c.shared[blob] > f.index }
	if slices.ContainsFunc(f.exclusive, becameShared) {
		return nil
	}

	return f
}

// put stores a forecast, and evicts random ones if the cache is full. Queries read all repositories in turn, so
// evicting the oldest forecast would make every lookup miss.
func (c *forecastCache) put(repo repoID, f *repoForecast) {
	limit := limits.CacheSize(maxForecastBytes)
	if f.memory() > limit {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.forecasts == nil {
		c.forecasts = make(map[repoID]*repoForecast)
	}

	c.evict(repo)
	c.bytes += f.memory()
	for other := range c.forecasts {
		if c.bytes <= limit {
			break
		}
		c.evict(other)
	}

	c.forecasts[repo] = f
}

func (c *forecastCache) evict(repo repoID) {
	if f := c.forecasts[repo]; f != nil {
		c.bytes -= f.memory()
		delete(c.forecasts, repo)
	}
}
