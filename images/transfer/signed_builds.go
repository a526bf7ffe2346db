package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// buildFinder is implemented by a Source that knows from which index a platform borrows its signature.
type buildFinder interface {
	SignedBuilds(ctx context.Context, repo string, images []digest.Digest) ([]model.SignedBuild, error)
}

// selectSignedBuilds adds one signed index for each selected platform that owes its signature to an index, or notes why
// the platform will arrive unsigned. The index is pinned like an image that the selection names by digest.
func (r *repository) selectSignedBuilds(ctx context.Context) error {
	finder, ok := r.from.(buildFinder)
	if !ok || len(r.selected) == 0 {
		return nil
	}

	var digests []digest.Digest
	selected := make(map[digest.Digest]Image)
	for _, image := range r.selected {
		if _, isKnown := selected[image.Digest]; !isKnown && image.Digest != "" {
			selected[image.Digest] = image
			digests = append(digests, image.Digest)
		}
	}

	builds, err := finder.SignedBuilds(ctx, r.name, digests)
	if errors.Is(err, errors.ErrUnsupported) {
		r.note("", "the node is too old to say which platforms are signed only through an index, so they may arrive unsigned")
		return nil
	}
	if err := classifyPull(err); isFatal(err) {
		return err
	}
	if err != nil {
		r.note(r.displayName(), "platforms that are signed only through an index may arrive unsigned: "+err.Error())
		return nil
	}

	for _, build := range builds {
		name := selected[build.Platform].nameIn(r.displayName())
		if build.Partial {
			r.note(name, "several indexes have this platform's signatures, but at most one is added; sign the platform itself")
		}

		_, isSelected := selected[build.Index]
		switch {
		case isSelected:
		case build.Index == "":
			r.note(name, "this platform's signature was left out, because it is on an untagged index, which only accounts "+
				"with the push permission can export")
		case !build.Exportable:
			r.note(name, fmt.Sprintf("this platform's signature was left out, because it is on the index %s@%s, which may "+
				"have been deleted on purpose; to include that index, name it with --digests", r.displayName(), build.Index))
		default:
			r.note(name, fmt.Sprintf("the index %s was added, because it has this platform's signature", build.Index))
			if !slices.Contains(r.pinned, build.Index) {
				r.pinned = append(r.pinned, build.Index)
				r.selected = append(r.selected, Image{Digest: build.Index})
			}
		}
	}
	return nil
}
