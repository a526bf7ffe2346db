package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/oci"
)

// maxQuarantined is how many manifests of one image are downloaded. It exceeds the platforms that a gate accepts.
const maxQuarantined = 128

// isGated reports whether a policy reserves a tag for scanned images.
func (r *Repository) isGated(tag oci.Tag) bool {
	gates, _ := r.m.cfg.State.ScanGates(r.name) // If the gates can't be read, images.Gate refuses the tag.
	return tag != "" && slices.ContainsFunc(gates, func(gate fsm.ScanGate) bool { return gate.Protects(tag) })
}

// checkQuarantine returns an *images.ScanGateError if a release gate keeps a tag from a stored image. It then
// downloads the rest of the image, because a scanner fetches nothing from an upstream, and because a new attachment
// may dismiss a finding.
func (r *Repository) checkQuarantine(ctx context.Context, tag oci.Tag, image digest.Digest) error {
	put := fsm.PutManifest{Repo: r.name, Digest: image, Tags: []oci.Tag{tag}}
	err := r.m.cfg.Images.Gate.CheckTags(ctx, r.upstream.caller(), fsm.CopyManifest{Put: put})
	if _, isRefused := errors.AsType[*images.ScanGateError](err); !isRefused {
		return err
	}

	if failure := r.fetchForScan(ctx, image); failure != nil {
		return fmt.Errorf("%w; the last download has failed: %s", err, remote.Describe(failure))
	}
	return err
}

// fetchForScan runs fetchWhole in the background, and returns its latest failure. A sync run waits for the download,
// but a pull does so only briefly. The outcome is cached, so that clients that keep retrying don't reach the upstream.
func (r *Repository) fetchForScan(ctx context.Context, image digest.Digest) error {
	key := r.key("quarantine", image)
	earlier, _, isRecent := cached[updateFailure](r.upstream.responses, key)
	if isRecent {
		return earlier.err
	}

	download := r.m.tasks.start(key, func(ctx context.Context) (any, error) {
		err := r.fetchWhole(remote.InBackground(ctx), image)
		r.upstream.responses.put(key, updateFailure{err: err}, r.upstream.retryPause(), 0)
		return nil, err
	})

	if remote.IsBackground(ctx) || download.endsWithin(ctx, layerWait) {
		return download.wait(ctx)
	}
	return earlier.err
}

// fetchWhole fetches the layers of a stored image, or all entries of an index. It ignores the upstream's platform
// filter, because a client that gets the tag can pull any platform.
func (r *Repository) fetchWhole(ctx context.Context, image digest.Digest) error {
	var failure error
	parts := []digest.Digest{image}

	// Each index appends its entries. The gate may excuse a missing one, so a failure doesn't end the download.
	for i := 0; i < min(len(parts), maxQuarantined); i++ {
		err := r.fetchPart(ctx, parts[i])
		if remote.IsOutage(err) {
			return err
		}

		entries, listErr := r.storedEntries(parts[i])
		parts = append(parts, entries...)
		failure = cmp.Or(failure, err, listErr)
	}
	return failure
}

// fetchPart fetches one manifest and its blobs, and starts to fetch its attachments, which may hold VEX statements.
func (r *Repository) fetchPart(ctx context.Context, d digest.Digest) error {
	if err := r.cacheManifest(ctx, d, tagMove{}); err != nil {
		return fmt.Errorf("%s: %w", d, err)
	}
	if _, err := r.fetchBlobsOf(ctx, d); err != nil {
		return err
	}

	r.prefetchImage(d)
	return nil
}
