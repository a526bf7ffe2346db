package admin

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

// Untagged returns one page of the untagged images of a repository that the caller may pull. It fails if the cursor is
// invalid, and with fsm.ErrNameUnknown if the repository doesn't exist.
func (rs Repositories) Untagged(
	ctx context.Context, s *httpguard.Session, in client.UntaggedRequest,
) (client.UntaggedPage, error) {
	repo := oci.Repo(in.Repository)
	found, next, err := rs.images.Catalog.Untagged(ctx, s, repo, in.After, platformsPageSize)
	if errors.Is(err, model.ErrUntaggedWithheld) {
		return client.UntaggedPage{Images: []client.UntaggedImage{}, Withheld: true}, nil
	}
	if err != nil {
		return client.UntaggedPage{}, err
	}

	waiting, cancel := inspect.WithPageTimeout(ctx, platformsTimeout)
	defer cancel()

	page := client.UntaggedPage{Images: []client.UntaggedImage{}, Next: next}
	for _, image := range found {
		page.Images = append(page.Images, client.UntaggedImage{
			Digest:    image.Digest.String(),
			FormerTag: string(image.Untagged.FormerTag),
			Since:     image.Untagged.Since,
			Bytes:     rs.images.Inspector.SizeForDisplay(repo, image.Digest, image.ImageSize),
			Platforms: rs.images.Inspector.ForDisplay(waiting, repo).PlatformNames(waiting, image.Digest),
			Pushed:    image.Created,
			By:        image.By,
			Pulled:    image.Pulled,
			Reasons:   convertAll(image.Reasons, clientReason),
		})
	}
	return page, nil
}

// Outlook says what keeps an image that has no tag, or when it will be removed. The result is empty for a tagged image,
// and unless the caller may push. Outlook fails if the state can't be read, or if ctx ends.
func (rs Repositories) Outlook(
	ctx context.Context, s *httpguard.Session, repo oci.Repo, d digest.Digest,
) (client.Outlook, error) {
	if !s.MayPush(repo) {
		return client.Outlook{}, nil
	}

	tags, err := rs.state.TagsOf(repo, d, 1)
	if err != nil || len(tags) > 0 {
		return client.Outlook{}, err
	}

	untagged, err := rs.state.StatUntagged(repo, d)
	if err != nil {
		return client.Outlook{}, err
	}

	reasons, err := rs.images.Catalog.WhyImage(ctx, s, repo, d)
	outlook := client.Outlook{FormerTag: string(untagged.FormerTag), Since: untagged.Since}
	outlook.Reasons = convertAll(reasons, clientReason)
	return outlook, err
}
