package report

import (
	"math"
	"sync"

	"github.com/hashicorp/golang-lru/simplelru"
	"github.com/opencontainers/go-digest"
)

// cacheSize is how many bytes the cached reports may take.
const cacheSize = 64 << 20

// cacheKey has the kind of parser too. Otherwise a wrong media type in one repository could hide a report in another.
type cacheKey struct {
	digest digest.Digest
	chart  bool
}

// parsed is the result of Parse or ParseChart.
type parsed struct {
	report *Report
	err    error
}

// size estimates the memory of a cached result, in bytes.
func (p parsed) size() int {
	const perResult, perPackage, perFinding = 1024, 64, 112
	if p.report == nil {
		return perResult
	}
	n := perResult
	for _, p := range p.report.Packages {
		n += perPackage + len(p.Name) + len(p.Version) + len(p.License)
	}
	for _, f := range p.report.Findings {
		n += perFinding + len(f.ID) + len(f.Package) + len(f.Version) + len(f.Fixed) + len(f.Title)
	}
	if c := p.report.Chart; c != nil {
		n += len(c.Readme) + len(c.Values)
	}
	return n
}

// cache keeps the most recently used results. It is safe for concurrent use.
type cache struct {
	mu      sync.Mutex
	results *simplelru.LRU
	free    int // bytes
}

func newCache(size int) *cache {
	c := &cache{free: size}
	// NewLRU fails only for a size below 1.
	c.results, _ = simplelru.NewLRU(math.MaxInt, func(_, value any) { c.free += value.(parsed).size() })
	return c
}

func (c *cache) get(key cacheKey) (parsed, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	value, ok := c.results.Get(key)
	result, _ := value.(parsed)
	return result, ok
}

func (c *cache) add(key cacheKey, result parsed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results.Remove(key)
	c.results.Add(key, result)
	for c.free -= result.size(); c.free < 0; {
		c.results.RemoveOldest()
	}
}
