package admin

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

// Untagged returns one page of the untagged images of a repository that the caller may pull. It fails if the cursor is
// invalid, and with fsm.ErrNameUnknown if the repository doesn't exist.
func (rs Repositories) Untagged(
	ctx context.Context, s *httpguard.Session, in client.UntaggedRequest,
) (client.UntaggedPage, error) {
	if _, err := oci.ParseDigest(in.After); err != nil && in.After != "" {
		return client.UntaggedPage{}, invalidf("after: want the cursor of the previous page")
	}

	repo := oci.Repo(in.Repository)
	found, next, err := rs.images.Catalog.Untagged(ctx, s, repo, digest.Digest(in.After), platformsPageSize)
	if errors.Is(err, model.ErrUntaggedWithheld) {
		return client.UntaggedPage{Images: []client.UntaggedImage{}, Withheld: true}, nil
	}
	if err != nil {
		return client.UntaggedPage{}, err
	}

	waiting, cancel := inspect.WithPageTimeout(ctx, platformsTimeout)
	defer cancel()

	page := client.UntaggedPage{Images: []client.UntaggedImage{}, Next: next.String()}
	for _, image := range found {
		page.Images = append(page.Images, client.UntaggedImage{
			Digest:    image.Digest.String(),
			Bytes:     rs.images.Inspector.SizeForDisplay(repo, image.Digest, image.ImageSize),
			Platforms: rs.images.Inspector.ForDisplay(waiting, repo).PlatformNames(waiting, image.Digest),
			Pushed:    image.Created,
			By:        image.By,
			Pulled:    image.Pulled,
			Reasons:   convertAll(image.Reasons, func(reason images.Reason) client.Reason { return clientReason(s, reason) }),
		})
	}
	return page, nil
}
