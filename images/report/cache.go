package report

import (
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/cache"
	"pier/internal/limits"
)

const (
	// cacheSize is how many bytes the cached reports may take, and headerCacheSize is the same for the headers.
	cacheSize       = 64 << 20
	headerCacheSize = 16 << 20
	// headerSize is the size in bytes of a cached header without its texts.
	headerSize = 512
)

// cacheKey identifies a blob and the parser that was used for it. If the key were only the digest, pushing the same
// blob with a wrong media type to one repository could hide its report in another.
type cacheKey struct {
	digest digest.Digest
	chart  bool
}

// parsed is the result of Parse or ParseChart, after pack.
type parsed struct {
	header  *Report
	entries []byte
	err     error
}

// size estimates how much memory a cached result uses, in bytes.
func (p parsed) size() int {
	if p.header == nil {
		return headerSize
	}

	size := headerSize + len(p.entries) + len(p.header.Tool) + len(p.header.ToolName) + len(p.header.Name)
	for _, names := range p.header.claims {
		size += len(strings.Join(names, ""))
	}
	if built := p.header.Provenance; built != nil {
		size += len(built.Builder) + len(built.Source) + len(built.Commit)
	}
	if chart := p.header.Chart; chart != nil {
		size += len(chart.Name) + len(chart.Version) + len(chart.Description) + len(chart.AppVersion)
	}
	return size
}

// reportCache holds the results of parsing. It is safe for concurrent use.
type reportCache struct {
	whole cache.Sized[cacheKey, parsed]
	// headers outlasts whole. A header is enough to tell that a report has been replaced, so that the entries of
	// replaced reports needn't stay in the cache.
	headers cache.Sized[cacheKey, parsed]
}

func newReportCache() reportCache {
	return reportCache{
		whole:   cache.NewSized[cacheKey, parsed](limits.CacheSize(cacheSize)),
		headers: cache.NewSized[cacheKey, parsed](limits.CacheSize(headerCacheSize)),
	}
}

func (c reportCache) add(key cacheKey, result parsed) {
	header := parsed{header: result.header, err: result.err}
	c.headers.Add(key, header, header.size())

	// A report that is larger than the cache must still be kept, or a caller that doesn't wait would never get it.
	c.whole.Add(key, result, min(result.size(), limits.CacheSize(cacheSize)))
}

// header returns a result that may lack its entries.
func (c reportCache) header(key cacheKey) (parsed, bool) {
	if result, ok := c.headers.Get(key); ok {
		return result, true
	}
	return c.whole.Get(key)
}
