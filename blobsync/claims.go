package blobsync

import (
	"context"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/wait"
)

// Until a blob from an upstream is linked to its repository, its digest is only a claim. An upstream can name any
// digest, including that of a private layer. Such a blob is therefore never read from a file, a partial file or a
// download whose bytes came from anywhere else: the upstream has to send them all.

// maxDeliveries is how many verified downloads from upstreams a node remembers. A forgotten one is downloaded again.
const maxDeliveries = 1 << 14

var errOtherDownload = fmt.Errorf("%w: the blob is being downloaded for another repository", ErrNoHolder)

// claim says that an upstream has a blob.
type claim struct {
	upstream string
	blob     digest.Digest
}

// noClaim is the claim of a blob that the replicated state already lists, and that therefore needs no proof.
var noClaim claim

// interruption describes a failed download from an upstream, whose partial file is kept for a retry.
type interruption struct {
	claim claim
	time  time.Time
}

func (c *cluster) claimOf(b model.Blob) claim {
	if !isUnlinked(b) {
		return noClaim
	}

	result := claim{blob: b.Digest}
	if upstreams := c.upstreams.Load(); upstreams != nil {
		result.upstream = (*upstreams).UpstreamOf(b.CopyIn)
	}
	return result
}

// isProven reports whether any bytes with the right digest may be used, because the upstream has delivered the blob
// before, or because there is no claim.
func (f *fetcher) isProven(c claim) bool {
	if c == noClaim {
		return true
	}

	_, delivered := f.delivered.Get(c)
	return delivered
}

// noteDelivery records that a download for a claim was verified.
func (f *fetcher) noteDelivery(c claim) {
	if c.upstream != "" {
		f.delivered.Add(c, struct{}{})
	}
}

// conflicts reports whether the blob is being downloaded from a source that can't prove the claim. The caller must hold
// f.mu.
func (f *fetcher) conflicts(c claim) bool {
	running := f.downloads[c.blob]
	return running != nil && running.claim != c && !f.isProven(c)
}

// awaitOtherDownload waits until no running download conflicts with a claim. It fails only if ctx ends.
func (f *fetcher) awaitOtherDownload(ctx context.Context, c claim) error {
	return wait.Retry(ctx, startPause, func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return !f.conflicts(c)
	})
}
