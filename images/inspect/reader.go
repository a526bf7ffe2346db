package inspect

import (
	"context"
	"io"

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
	buildCaches cache.LRU[digest.Digest, int64]
	// sboms caches Inspection.attestsSBOM, because a platform can have thousands of builds without an SBOM.
	sboms cache.LRU[attestedIn, bool]
}

// NewReader returns a Reader that reads manifests from state, and configurations through openBlob.
func NewReader(state *fsm.State, openBlob func(context.Context, model.Blob) (io.ReadCloser, error)) *Reader {
	return &Reader{
		state:       state,
		openBlob:    openBlob,
		files:       cache.New[digest.Digest, bool](limits.CacheSize(maxCachedFiles)),
		buildCaches: cache.New[digest.Digest, int64](limits.CacheSize(maxCachedFiles)),
		sboms:       cache.New[attestedIn, bool](limits.CacheSize(maxCachedFiles)),
	}
}

// Has reports whether the repository has the manifest d.
func (r *Reader) Has(repo oci.Repo, d digest.Digest) bool {
	_, err := r.state.StatManifest(repo, d)
	return err == nil
}

// Manifest is Inspection.Manifest for callers that follow no references.
func (r *Reader) Manifest(repo oci.Repo, d digest.Digest, limit int64) Manifest {
	return r.Inspect(context.Background(), repo).Manifest(d, limit)
}

// Config decodes the configuration of an image. The result is empty if the configuration is missing, is not JSON, is
// larger than limit bytes, or can't be read before ctx ends.
func (r *Reader) Config(ctx context.Context, repo oci.Repo, image Manifest, limit int64) Config {
	return decode[Config](r.readBlob(ctx, repo, image.Config.Digest, limit), maxDecodedConfig)
}

// readBlob returns the contents of a blob, or nil if the blob is unavailable or larger than limit bytes.
func (r *Reader) readBlob(ctx context.Context, repo oci.Repo, d digest.Digest, limit int64) []byte {
	// Look only in this repository: a manifest could name a private blob in another repository.
	blob, err := r.state.Blob(repo, d)
	if err != nil || blob.Size > limit || r.Inspect(ctx, repo).ChargeBlob(blob.Size) != nil {
		return nil
	}

	content, err := r.openBlob(ctx, blob)
	if err != nil {
		return nil
	}
	return readAndClose(content, limit)
}

// readAndClose returns up to limit bytes of content, or nil if reading fails.
func readAndClose(content io.ReadCloser, limit int64) []byte {
	defer func() { _ = content.Close() }()

	data, err := io.ReadAll(io.LimitReader(content, limit))
	if err != nil {
		return nil
	}
	return data
}
