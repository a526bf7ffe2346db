package inspect

import (
	"context"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

// MaxListed is the size in bytes of the largest manifest that is decoded for one row of a list. The manifests of real
// images are smaller, and a page of 4 MiB manifests would take seconds.
const MaxListed = 64 << 10

// MaxDecoded is the size in bytes of the largest manifest that is decoded to judge an image's scans. It limits memory.
const MaxDecoded = 512 << 10

// maxCachedFiles is the capacity of each of the caches in a Reader. Each entry takes about 200 bytes.
const maxCachedFiles = 16 << 10

// Reader inspects the images in this node's copy of the replicated state. It never contacts an upstream, and leaves
// permission checks to its callers. It is safe for concurrent use.
type Reader struct {
	state    *fsm.State
	openBlob func(context.Context, model.Blob) (io.ReadCloser, error)
	// files caches Inspection.isFile, so that many small indexes can't make a listing decode the same large manifests.
	files cache.LRU[digest.Digest, bool]
	// buildCaches holds the results of buildCacheSize.
	buildCaches cache.LRU[digest.Digest, measuredCache]
	// categories holds the results of Category.
	categories cache.LRU[digest.Digest, categorized]
	// decodingLarge lets only one manifest of more than MaxListed bytes be decoded at a time, which can take ten times
	// its size in memory.
	decodingLarge sync.Mutex
	// sboms caches Inspection.attestsSBOM and AnnouncesSBOM, because a platform can have thousands of builds without an
	// SBOM.
	sboms cache.LRU[attestedIn, bool]
}

// NewReader returns a Reader that reads manifests from state, and configurations through openBlob.
func NewReader(state *fsm.State, openBlob func(context.Context, model.Blob) (io.ReadCloser, error)) *Reader {
	return &Reader{
		state:       state,
		openBlob:    openBlob,
		files:       cache.New[digest.Digest, bool](limits.CacheSize(maxCachedFiles)),
		buildCaches: cache.New[digest.Digest, measuredCache](limits.CacheSize(maxCachedFiles)),
		categories:  cache.New[digest.Digest, categorized](limits.CacheSize(maxCachedFiles)),
		sboms:       cache.New[attestedIn, bool](limits.CacheSize(maxCachedFiles)),
	}
}

// Has reports whether the repository has the manifest d.
func (r *Reader) Has(repo oci.Repo, d digest.Digest) bool {
	_, err := r.state.StatManifest(repo, d)
	return err == nil
}

// readBlob returns the contents of a blob. It returns fsm.ErrBlobUnknown if the repository lacks the blob, and
// ErrBudget if the blob is larger than limit bytes.
func (in *Inspection) readBlob(ctx context.Context, d digest.Digest, limit int64) ([]byte, error) {
	// Look only in this repository: a manifest could name a private blob in another repository.
	blob, err := in.reader.state.Blob(in.repo, d)
	if err != nil {
		return nil, err
	}
	if blob.Size > limit {
		return nil, ErrBudget
	}
	if err := in.ChargeBlob(blob.Size); err != nil {
		return nil, err
	}

	content, err := in.reader.openBlob(ctx, blob)
	if err != nil {
		return nil, err
	}

	in.configBytes += blob.Size
	return readAndClose(content, limit)
}

// readAndClose returns up to limit bytes of content.
func readAndClose(content io.ReadCloser, limit int64) ([]byte, error) {
	defer func() { _ = content.Close() }()

	return io.ReadAll(io.LimitReader(content, limit))
}
