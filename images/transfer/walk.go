package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/images/remote"
	"pier/internal/oci"
)

// errOtherBuild means that a referrer was left out, because it is the attestation of a build that isn't being copied.
var errOtherBuild = errors.New("the attestation belongs to another build")

// walk copies the graph of one image: each manifest after everything that it references, and finally the referrers. It
// isn't safe for concurrent use, but the walks in one repository share their results.
type walk struct {
	*repository
	visited  *atomic.Int64   // the number of manifests that count towards inspect.MaxManifests
	subjects []digest.Digest // queue of the manifests whose referrers have yet to be copied
	done     chan struct{}   // closed when the walk has ended

	hasReachedReferrers bool
}

// copyManifest copies a manifest and everything that it references, unless another walk has done so. depth is the
// number of indexes above the manifest.
func (w *walk) copyManifest(ctx context.Context, d digest.Digest, depth int) error {
	visited := w.visited.Add(1)
	if visited > inspect.MaxManifests || depth > inspect.MaxDepth {
		return ErrTooManyManifests
	}

	attempted := false
	err := attempt(&w.manifests, d, func() error {
		attempted = true
		return w.loadAndCopy(ctx, d, depth)
	})

	// The limits apply to each image separately. The earlier attempt may have been part of a larger image.
	if !attempted && errors.Is(err, ErrTooManyManifests) {
		return w.loadAndCopy(ctx, d, depth)
	}

	// Another walk has left out an attestation, but this one may be copying the build that lists it.
	if !attempted && errors.Is(err, errOtherBuild) {
		return w.copyManifest(ctx, d, depth)
	}
	return err
}

func (w *walk) loadAndCopy(ctx context.Context, d digest.Digest, depth int) error {
	if w.skipped.has(d) {
		return w.skipIndex(d)
	}

	atDest, err := w.hasManifest(ctx, d)
	if err != nil {
		return err
	}

	m, err := w.loadDigest(ctx, d, atDest)
	if isMissing(err) && atDest {
		return nil // An incremental bundle omits the manifests that an earlier bundle delivered.
	}
	if err != nil {
		return err
	}

	if w.isOfOtherBuild(m, depth) {
		return errOtherBuild
	}

	m.atDest = atDest
	return w.copyLoaded(ctx, m, depth)
}

// isOfOtherBuild reports whether a manifest is a BuildKit attestation that was found among the referrers of a platform,
// and has to stay behind. An index lists its own attestations, and others may reveal another build's secrets.
func (w *walk) isOfOtherBuild(m manifest, depth int) bool {
	isReferrer := w.hasReachedReferrers && depth == 0
	if !isReferrer || m.ArtifactType != oci.TypeBuildAttestation {
		return false
	}

	if allowed, isKnown := w.loneAttestations[m.Subject]; isKnown {
		return m.digest != allowed
	}
	return w.parts.has(m.Subject)
}

// copyLoaded copies a manifest that has already been read. It follows the references even if the destination has the
// manifest, because a repository that is or was a pull-through cache can lack layers.
func (w *walk) copyLoaded(ctx context.Context, m manifest, depth int) error {
	missingChild, err := w.copyReferences(ctx, m, depth)
	if err != nil {
		return err
	}
	if m.atDest {
		return nil
	}

	if err := w.pushManifest(ctx, m.push(), missingChild); err != nil {
		return err
	}

	if m.Subject != "" {
		w.update(func(result *Result) { result.Referrers++ })
	}
	return nil
}

// copyReferences copies the manifests and blobs that a manifest references, and queues the manifest for copyReferrers.
// For a sparse index, it returns the first manifest that the source lacks.
func (w *walk) copyReferences(ctx context.Context, m manifest, depth int) (digest.Digest, error) {
	w.noteParts(m)

	missingChild, err := w.copyChildren(ctx, m, depth)
	if err != nil {
		return "", err
	}
	w.noteFallbackIndex(m)

	if err := w.copyBlobs(ctx, m, depth); err != nil {
		return "", err
	}

	if isFirst := w.complete.offer(m.digest, w.done); isFirst {
		w.subjects = append(w.subjects, m.digest)
	}
	return missingChild, nil
}

// copyBlobs copies the configuration and layers of a manifest, and any references of an unknown kind.
func (w *walk) copyBlobs(ctx context.Context, m manifest, depth int) error {
	optional := slices.DeleteFunc(slices.Clone(m.Optional), func(d oci.Descriptor) bool { return d.Digest == m.Subject })

	missing, err := w.to.addBlobs(ctx, w.repository, m, slices.Concat(m.Blobs, m.Others), optional)
	if err != nil {
		return err
	}

	for _, blob := range m.Blobs {
		if err := missing[blob.Digest]; err != nil {
			return err
		}
	}

	// An index entry with an unknown media type must exist, but it may be a manifest instead of a blob.
	for _, entry := range m.Others {
		if missing[entry.Digest] == nil {
			continue
		}
		if err := w.copyManifest(ctx, entry.Digest, depth+1); err != nil {
			return err
		}
	}

	// An optional reference may be a manifest too, or may not exist at all, like most foreign layers.
	for _, reference := range optional {
		if missing[reference.Digest] == nil {
			continue
		}

		err := w.copyManifest(ctx, reference.Digest, depth+1)
		if err != nil && !isMissing(err) && !remote.IsRefusal(err) {
			return err
		}
	}

	return nil
}

// copyReferrers copies the referrers of all manifests that the walk has completed, including referrers of referrers. A
// referrer that fails is reported separately, and its subject still gets its tag.
func (w *walk) copyReferrers(ctx context.Context) {
	w.hasReachedReferrers = true

	for len(w.subjects) > 0 && ctx.Err() == nil {
		subject := w.subjects[0]
		w.subjects = w.subjects[1:]

		referrers, err := w.listReferrers(ctx, subject)
		if err != nil {
			w.failManifest(ctx, subject, err)
		}

		// The list has only the first of a platform's attestations.
		if attestation := w.loneAttestations[subject]; attestation != "" && !slices.Contains(referrers, attestation) {
			referrers = append(slices.Clone(referrers), attestation)
		}

		var copied []digest.Digest
		for _, referrer := range referrers {
			isCopied, err := w.copyReferrer(ctx, subject, referrer)
			if err != nil {
				w.failManifest(ctx, referrer, err)
			}
			if isCopied {
				copied = append(copied, referrer)
			}
			if w.visited.Load() > inspect.MaxManifests {
				return
			}
		}

		if indexer, ok := w.to.(referrerIndexer); ok {
			if err := indexer.indexReferrers(ctx, w.repository, subject, copied); err != nil {
				w.failManifest(ctx, subject, fmt.Errorf("list the image's referrers at the destination: %w", err))
			}
		}
	}
}

// copyReferrer copies one referrer, and reports whether the destination now has it. It is not an error if the source
// has deleted the referrer since listing it.
func (w *walk) copyReferrer(ctx context.Context, subject, referrer digest.Digest) (bool, error) {
	err := w.copyManifest(ctx, referrer, 0)
	if errors.Is(err, errOtherBuild) {
		return false, nil
	}
	if !isMissing(err) {
		return err == nil, err
	}

	listed, listErr := w.from.Referrers(ctx, w.name, subject)
	if listErr == nil && !slices.Contains(listed, referrer) {
		return false, nil
	}
	return false, err
}

func (w *walk) failManifest(ctx context.Context, d digest.Digest, err error) {
	w.finish(ctx, Outcome{Name: Image{Digest: d}.nameIn(w.displayName()), Err: err})
}
