package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxScannedManifests limits how many manifests one call of Catalog.Untagged examines. The state has no index of
	// untagged images, so they have to be found among all manifests.
	maxScannedManifests = 5000
	// manifestBatch is how many of those manifests are read at once.
	manifestBatch = 250
)

// UntaggedImage is an image that clients can pull only by its digest.
type UntaggedImage struct {
	fsm.ManifestInfo
	// Reasons is what Catalog.Why returns for the image.
	Reasons []Reason
}

// Untagged returns up to n untagged images that follow the given digest, sorted by digest. It leaves out the platforms
// and attachments of other images. To continue, pass next as after, until next is empty: a page can be short or empty
// even though another one follows. Untagged returns model.ErrUntaggedWithheld unless the viewer may push, and
// fsm.ErrNameUnknown if the repository doesn't exist. It also fails if ctx ends.
func (c *Catalog) Untagged(
	ctx context.Context, viewer Viewer, repo oci.Repo, after digest.Digest, n int,
) (page []UntaggedImage, next digest.Digest, err error) {
	if _, err := c.state.RepoInfo(repo); err != nil {
		return nil, "", err
	}
	if !viewer.MayPush(repo) {
		return nil, "", model.ErrUntaggedWithheld
	}

	digests, next, err := c.findUntagged(ctx, repo, after, n)
	if err != nil || len(digests) == 0 {
		return nil, next, err
	}

	usage, err := c.Usage(repo)
	if err != nil {
		return nil, "", err
	}

	keeper := c.builds.newKeeper()
	for _, d := range digests {
		info, err := c.state.StatManifest(repo, d)
		if IsUnknown(err) {
			continue // The image was deleted in the meantime.
		}
		if err != nil {
			return nil, "", err
		}

		reasons, err := c.whyIn(viewer, usage, repo, d)
		if err != nil {
			return nil, "", err
		}
		if err := keeper.explain(ctx, d, reasons); err != nil {
			return nil, "", err
		}
		page = append(page, UntaggedImage{ManifestInfo: info, Reasons: reasons})
	}
	return page, next, nil
}

// findUntagged returns the digests for one page of Untagged, and the cursor of the next page.
func (c *Catalog) findUntagged(
	ctx context.Context, repo oci.Repo, after digest.Digest, n int,
) (found []digest.Digest, next digest.Digest, err error) {
	for range maxScannedManifests / manifestBatch {
		var candidates []digest.Digest
		candidates, after, err = c.state.UntaggedImages(repo, after, manifestBatch)
		if err != nil {
			return nil, "", err
		}

		for _, d := range candidates {
			isPart, err := c.belongsToOtherImage(ctx, repo, d)
			if err != nil {
				return nil, "", err
			}
			if isPart {
				continue
			}

			if len(found) == n {
				return found, found[n-1], nil
			}
			found = append(found, d)
		}

		if after == "" {
			break
		}
	}
	return found, after, ctx.Err()
}

// belongsToOtherImage reports whether a manifest that nothing in the repository references is nevertheless no image of
// its own: it is either a part of an image in the trash, or a replaced attachment.
func (c *Catalog) belongsToOtherImage(ctx context.Context, repo oci.Repo, d digest.Digest) (bool, error) {
	isPart, err := c.state.HasDeletedParent(repo, d)
	if err != nil || isPart {
		return isPart, err
	}

	return c.inspector.ForDisplay(ctx, repo).LooksAttached(d), nil
}
