package transfer

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
)

// maxDepth bounds how deeply indexes are nested, and maxManifests the manifests and referrers of one image.
const maxDepth, maxManifests = 8, 20_000

var errTooManyManifests = fmt.Errorf("it has more than %d manifests and referrers, or more than %d levels of indexes",
	maxManifests, maxDepth)

// walk copies the manifests of one image. It isn't safe for concurrent use.
type walk struct {
	*repository
	visited  int
	subjects []digest.Digest // manifests that still need their referrers
	lacking  error           // names a manifest that the last copied index lists, and that is nowhere
}

// copyManifest copies a manifest after all that it references.
func (w *walk) copyManifest(ctx context.Context, d digest.Digest, depth int) error {
	if w.visited++; w.visited > maxManifests || depth > maxDepth {
		return errTooManyManifests
	}
	return w.manifests.do(d, func() error {
		there, err := w.hasManifest(ctx, d)
		if err != nil {
			return err
		}
		m, err := w.load(ctx, Image{Digest: d})
		if isMissing(err) && there { // an earlier bundle has brought it
			return nil
		} else if err != nil {
			return err
		}
		return w.copyLoaded(ctx, m, there, depth)
	})
}

// copyLoaded is copyManifest for a manifest that was read. The argument there says that the destination has it.
func (w *walk) copyLoaded(ctx context.Context, m manifest, there bool, depth int) (err error) {
	if there && w.Thorough {
		if there, err = w.hasManifest(ctx, m.digest); err != nil {
			return err
		}
	}
	if err := w.copyParts(ctx, m, there, depth); err != nil || there {
		return err
	}
	if err := w.explain(w.pushManifest(ctx, m.push())); err != nil {
		return err
	}
	if m.Subject != "" {
		w.update(func(s *Result) { s.Referrers++ })
	}
	return nil
}

// copyParts copies the manifests and blobs that a manifest references. An index may lack manifests: see explain.
func (w *walk) copyParts(ctx context.Context, m manifest, there bool, depth int) error {
	var lacking error
	for _, part := range m.Manifests {
		err := w.copyManifest(ctx, part.Digest, depth+1)
		if err == missingError("the manifest "+part.Digest) {
			lacking = cmp.Or(lacking, err)
		} else if err != nil {
			return err
		}
	}
	if err := w.copyBlobs(ctx, m, depth); err != nil { // also if it is there, since a former cache can lack layers
		return err
	}
	if w.lacking = lacking; lacking != nil && w.DryRun && !there {
		return sparseError{lacking}
	}
	if w.whole.offer(m.digest, struct{}{}) {
		w.subjects = append(w.subjects, m.digest)
	}
	return nil
}

// sparseError refuses an index that lists a manifest that the source lacks.
type sparseError struct{ lacking error }

func (e sparseError) Error() string {
	return e.lacking.Error() + "; to accept an index with only some platforms, run `pier policy set` with --sparse-indexes"
}

func (e sparseError) Unwrap() error { return e.lacking }

// explain replaces the destination's refusal of the last index if the source lacks one of its manifests.
func (w *walk) explain(err error) error {
	if w.lacking != nil && statusOf(err) == http.StatusBadRequest {
		return sparseError{w.lacking}
	}
	return err
}

// copyBlobs copies the blobs of a manifest. What isn't required to be a blob may be a manifest too.
func (w *walk) copyBlobs(ctx context.Context, m manifest, depth int) error {
	optional := slices.DeleteFunc(slices.Clone(m.Optional), func(d fsm.Descriptor) bool { return d.Digest == m.Subject })
	all := slices.Concat(m.Blobs, m.Others, optional)
	failures := make([]error, len(all))
	var group errgroup.Group
	group.SetLimit(blobsAtOnce)
	for i, d := range all {
		group.Go(func() error { failures[i] = w.copyBlob(ctx, d); return nil })
	}
	_ = group.Wait()
	for i, err := range failures {
		if isMissing(err) && i >= len(m.Blobs) {
			err = w.copyManifest(ctx, all[i].Digest, depth+1)
			if isMissing(err) && i >= len(m.Blobs)+len(m.Others) {
				continue // such as a foreign layer
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// copyReferrers copies the referrers of the manifests that the walk has met, and theirs. A referrer that fails is a
// failure of its own, so its subject still gets its tag.
func (w *walk) copyReferrers(ctx context.Context) {
	name := func(d digest.Digest) string { return Image{Digest: d}.nameIn(cmp.Or(w.name, w.destName)) }
	for n := 0; n < len(w.subjects) && ctx.Err() == nil; n++ {
		referrers, err := w.from.Referrers(ctx, w.name, w.subjects[n])
		if err != nil {
			w.fail(ctx, name(w.subjects[n]), fmt.Errorf("list its referrers: %w", err))
		}
		for _, d := range referrers {
			if w.fail(ctx, name(d), w.copyManifest(ctx, d, 0)); w.visited > maxManifests {
				return
			}
		}
	}
}
