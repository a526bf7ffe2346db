package images

import (
	"context"
	"encoding/hex"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxScannedManifests limits how many manifests one call of Catalog.Untagged examines. Some of them turn out to be
	// parts of other images.
	maxScannedManifests = 5000
	// manifestBatch is how many of those manifests are read at once.
	manifestBatch = 100
)

// UntaggedImage is an image that clients can pull only by its digest.
type UntaggedImage struct {
	fsm.ManifestInfo
	// Untagged says how the image became untagged.
	Untagged fsm.Untagged
	// Reasons is what Catalog.Why returns for the image.
	Reasons []Reason
}

// Untagged returns up to n untagged images, the most recently untagged first. It leaves out the platforms and
// attachments of other images. To continue, pass next as after, until next is empty: a page can be short or empty even
// though another one follows.
//
// Untagged returns model.ErrUntaggedWithheld unless the viewer may push, fsm.ErrNameUnknown if the repository doesn't
// exist, and a *RequestError if after is invalid. It also fails if ctx ends.
func (c *Catalog) Untagged(
	ctx context.Context, viewer Viewer, repo oci.Repo, after string, n int,
) (page []UntaggedImage, next string, err error) {
	if _, err := c.state.RepoInfo(repo); err != nil {
		return nil, "", err
	}
	if !viewer.MayPush(repo) {
		return nil, "", model.ErrUntaggedWithheld
	}

	found, next, err := c.findUntagged(ctx, repo, after, n)
	if err != nil || len(found) == 0 {
		return nil, next, err
	}

	usage, err := c.Usage(viewer, repo)
	if err != nil {
		return nil, "", err
	}

	keeper := c.builds.newKeeper()
	for _, image := range found {
		info, err := c.state.StatManifest(repo, image.Digest)
		if IsUnknown(err) {
			continue // The image was deleted in the meantime.
		}
		if err != nil {
			return nil, "", err
		}

		reasons, err := c.whyIn(viewer, usage, repo, image.Digest)
		if err != nil {
			return nil, "", err
		}
		if err := keeper.explain(ctx, image.Digest, reasons); err != nil {
			return nil, "", err
		}
		page = append(page, UntaggedImage{ManifestInfo: info, Untagged: image, Reasons: reasons})
	}
	return page, next, nil
}

// findUntagged returns the images for one page of Untagged, and the cursor of the next page.
func (c *Catalog) findUntagged(
	ctx context.Context, repo oci.Repo, after string, n int,
) (found []fsm.Untagged, next string, err error) {
	for range maxScannedManifests / manifestBatch {
		var candidates []fsm.Untagged
		candidates, after, err = c.untaggedByTime(repo, after)
		if err != nil {
			return nil, "", err
		}

		for _, image := range candidates {
			isPart, err := c.belongsToOtherImage(ctx, repo, image.Digest)
			if err != nil {
				return nil, "", err
			}
			if isPart && !image.IsCovered {
				continue
			}

			if len(found) == n {
				return found, found[n-1].Position, nil
			}
			found = append(found, image)
		}

		if after == "" {
			break
		}
	}
	return found, after, ctx.Err()
}

// untaggedByTime returns a batch of candidates for findUntagged. Their positions and next are cursors for clients.
func (c *Catalog) untaggedByTime(repo oci.Repo, after string) (batch []fsm.Untagged, next string, err error) {
	position, err := hex.DecodeString(after)
	if err != nil {
		return nil, "", refuse(Invalid, "after: want the cursor of the previous page")
	}

	batch, next, err = c.state.UntaggedByTime(repo, string(position), manifestBatch)
	for i := range batch {
		batch[i].Position = hex.EncodeToString([]byte(batch[i].Position))
	}
	return batch, hex.EncodeToString([]byte(next)), err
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
