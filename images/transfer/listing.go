package transfer

import (
	"context"
	"errors"
	"slices"
)

// Listing is a registry's own API, which knows more about its images than /v2 does. Such a registry records each read
// of a manifest as a pull, so a dry run reads none. Both methods return errors.ErrUnsupported if the API is closed to
// the account, after they have told the user what that leaves out.
type Listing interface {
	// Repositories includes the repositories that have only untagged images.
	Repositories(ctx context.Context) ([]string, error)
	// Images returns the tags and the untagged images, with their digests, push times and sizes. It may omit attachments.
	Images(ctx context.Context, repo string) ([]Image, error)
}

const forecastNote = "the dry run read no manifests, because the source would count that as pulls; it counts a " +
	"shared layer for each image, and doesn't find referrers, or images that the source will refuse"

// addDetails completes tags with what the registry's Listing knows about them.
func (r *registry) addDetails(ctx context.Context, repo string, tags []Image) error {
	listed, err := r.listing.Images(ctx, repo)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}

	byTag := make(map[string]Image, len(listed))
	for _, image := range listed {
		byTag[image.Tag] = image
	}

	for i, tag := range tags {
		if image, isListed := byTag[tag.Tag]; isListed {
			tags[i] = image
		}
	}
	return err
}

func (r *registry) listedUntagged(ctx context.Context, repo string) ([]Image, error) {
	listed, err := r.listing.Images(ctx, repo)
	return slices.DeleteFunc(listed, func(image Image) bool { return image.Tag != "" }), err
}

// forecaster is the strategy of a dry run from a registry with a Listing.
type forecaster struct {
	*pusher
	source *registry
}

// copyTagged counts what a copy would do, without reading the image. It also accepts untagged images.
func (f forecaster) copyTagged(ctx context.Context, w *walk, image Image) (change tagChange, err error) {
	if image.Digest == "" {
		image.Digest, err = f.source.client.HeadManifest(ctx, w.name, image.Tag)
		if err != nil {
			return change, f.source.convertError(ctx, err)
		}
	}

	current := w.destTags[image.Tag]
	if current.Digest != "" && current.Digest != image.Digest {
		if err := f.checkMove(current, image); err != nil {
			return change, err
		}
	}

	atDest, err := w.hasManifest(ctx, image.Digest)
	if isFirst := w.complete.offer(image.Digest, w.done); isFirst && !atDest {
		w.update(func(result *Result) { result.Bytes += image.Size })
	}

	change.Tag = image.Tag
	change.Digest = image.Digest
	change.Replaces = current.Digest
	return change, err
}
