package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// PartialImages says in which way a source's multi-platform images may be incomplete without being damaged. Such an
// image is copied if at least one of its platforms is complete, and the result has a note about the others.
type PartialImages int

const (
	// NoPartialImages accepts a sparse index only if the destination's policy does.
	NoPartialImages PartialImages = iota
	// WithoutManifests accepts an index that lists manifests which the source lacks.
	WithoutManifests
	// WithoutLayers also skips the platforms for which the source has a manifest, but not all layers.
	WithoutLayers
)

var errNoPlatform error = missingError("all platforms of the image, and has only its index")

// SkippedIndexes remembers up to 200,000 indexes that have none of the selected platforms, so that later transfers
// don't spend the source's rate limit on them. It is valid for only one selection of platforms. The zero value is ready
// to use, and is safe for concurrent use.
type SkippedIndexes struct{ digests memo[struct{}] }

func (s *SkippedIndexes) add(index digest.Digest) {
	if s != nil {
		s.digests.forgetIfFull()
		s.digests.offer(index, struct{}{})
	}
}

func (s *SkippedIndexes) has(index digest.Digest) bool {
	return s != nil && s.digests.has(index)
}

// skipIndex records that an index has none of the selected platforms, and returns errOtherPlatforms.
func (c *copier) skipIndex(index digest.Digest) error {
	c.skipped.add(index)
	c.hasSkippedIndex.Store(true)
	return errOtherPlatforms
}

// partialImagesOf returns the PartialImages for a source that Open has returned.
func partialImagesOf(source Source) PartialImages {
	switch source := source.(type) {
	case *bundle:
		return WithoutManifests
	case *ociLayout:
		// With containerd's image store, Docker saves whatever it happens to have of the other platforms.
		if exists(source, dockerListFile) {
			return WithoutLayers
		}
		return WithoutManifests
	}
	return NoPartialImages
}

// copyChildren copies the manifests that an index lists. For a sparse index, it returns the first one that is missing.
func (w *walk) copyChildren(ctx context.Context, m manifest, depth int) (digest.Digest, error) {
	children, err := w.selectPlatforms(ctx, m)
	if err != nil {
		return "", err
	}

	var firstMissing digest.Digest
	missing := make(map[digest.Digest]bool)
	unwanted := len(m.Manifests) - len(children)

	for _, child := range children {
		err := w.copyManifest(ctx, child.Digest, depth+1)
		switch {
		case errors.Is(err, errOtherPlatforms):
			unwanted++
		case w.isAbsent(child.Digest, err):
			firstMissing = cmp.Or(firstMissing, child.Digest)
			missing[child.Digest] = true
		case err != nil:
			return "", err
		}
	}

	if unwanted > 0 && unwanted == len(m.Manifests) {
		return "", w.skipIndex(m.digest)
	}
	if len(missing) == 0 {
		return "", nil
	}
	if !slices.ContainsFunc(children, func(d oci.Descriptor) bool { return !missing[d.Digest] }) {
		return "", errNoPlatform
	}

	accepted, err := w.to.acceptSparse(w.repository, m, missing)
	if err == nil && !accepted {
		return "", sparseError{firstMissing}
	}
	return firstMissing, err
}

// isAbsent reports whether the error from copying an entry of an index only means that the index is sparse.
func (w *walk) isAbsent(child digest.Digest, err error) bool {
	if b, isBundle := w.from.(*bundle); isBundle && !b.lacks(w.name, child) {
		return false // The exporting registry had the manifest.
	}
	if errors.Is(err, missingManifest(child.String())) || errors.Is(err, errNoPlatform) {
		return true
	}

	_, lacksContent := errors.AsType[missingError](err)
	return lacksContent && w.partial == WithoutLayers
}

// acceptSparse notes the missing platforms. If a policy is needed, the destination decides when the index is pushed. A
// dry run pushes nothing, and so assumes that there is no such policy.
func (p *blobSender) acceptSparse(r *repository, index manifest, missing map[digest.Digest]bool) (bool, error) {
	decoded, err := inspect.DecodeManifest(index.body)
	if err != nil {
		return false, fmt.Errorf("the source lacks parts of the index %s, and %w", index.digest, err)
	}

	var names []string
	var hasImage bool

	for _, entry := range decoded.Manifests {
		isAttestation := entry.IsAttestation() || entry.Platform.OS == "unknown"
		switch {
		case !missing[entry.Digest]:
			hasImage = hasImage || !isAttestation
		case isAttestation:
			names = append(names, "attestations")
		case entry.IsPlatform():
			names = append(names, entry.Platform.String())
		default:
			names = append(names, entry.Digest.String())
		}
	}
	if !hasImage {
		return false, errNoPlatform
	}

	slices.Sort(names)
	text := fmt.Sprintf("the source lacks these parts of the image: %.400s", strings.Join(slices.Compact(names), ", "))
	r.note(Image{Tag: index.tag, Digest: index.digest}.nameIn(r.displayName()), text)

	return p.Partial != NoPartialImages || !p.DryRun || index.atDest, nil
}

// selectPlatforms returns the manifests that an index lists, without those for unwanted platforms.
func (w *walk) selectPlatforms(ctx context.Context, m manifest) ([]oci.Descriptor, error) {
	if len(w.platforms) == 0 || len(m.Manifests) == 0 {
		return m.Manifests, nil
	}

	excluded, matched, err := parserOf(w.from).SelectPlatforms(ctx, m.body, w.platforms)
	if err != nil {
		return nil, err
	}
	for _, platform := range matched {
		w.matchedPlatforms.Store(platform, true)
	}

	if len(matched) == 0 && len(excluded) > 0 && !slices.ContainsFunc(m.Manifests, isIndex) {
		return nil, nil // The remaining entries have no platform, and are of no use by themselves.
	}
	return slices.DeleteFunc(slices.Clone(m.Manifests), func(d oci.Descriptor) bool { return excluded[d.Digest] }), nil
}

func isIndex(d oci.Descriptor) bool { return inspect.IsIndex(d.MediaType) }

// reportUnmatchedPlatforms records a failure for each selected platform that no image has, since it may be mistyped.
func (c *copier) reportUnmatchedPlatforms(ctx context.Context) {
	unmatched := slices.DeleteFunc(slices.Clone(c.platforms), func(platform string) bool {
		_, matched := c.matchedPlatforms.Load(platform)
		return matched
	})

	sawPlatforms := len(unmatched) < len(c.platforms) || c.hasSkippedIndex.Load()
	if !sawPlatforms || c.oneSubject {
		return
	}

	for _, platform := range unmatched {
		c.record(ctx, Outcome{Name: platform, Err: errors.New("no index lists this platform; check --platform")})
	}
}
