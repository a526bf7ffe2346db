package client

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// ReadersRequest names a repository that images are about to enter.
type ReadersRequest struct {
	// Repository is the name that the images will have.
	Repository string `json:"repository"`
	// From is the name that the images have now. It is omitted for images that are imported or restored.
	From string `json:"from,omitempty"`
}

func (r ReadersRequest) repo() string { return r.Repository }

func (r ReadersRequest) from() string { return r.From }

// NewReaders says who gains access to images through a change.
type NewReaders struct {
	// Subjects lists accounts and groups, or else has only `anonymous` or `authenticated`.
	Subjects []string `json:"subjects,omitempty"`
	// Others is true if further accounts may gain access, through grants that the caller may not see.
	Others bool `json:"others,omitempty"`
}

// IsZero reports whether nobody gains access.
func (r NewReaders) IsZero() bool { return len(r.Subjects) == 0 && !r.Others }

// IsPublic reports whether the images become public. The command line and the web UI ask before such a change.
func (r NewReaders) IsPublic() bool { return slices.Contains(r.Subjects, "anonymous") }

// IsInternal reports whether every account gains access.
func (r NewReaders) IsInternal() bool { return slices.Contains(r.Subjects, "authenticated") }

// maxDescribed is how many repositories NewReaders.Describe names.
const maxDescribed = 10

// Describe says in English who gains access to the images in the given repositories. r must not be zero.
func (r NewReaders) Describe(repositories ...string) string {
	images := "the images in " + strings.Join(repositories[:min(len(repositories), maxDescribed)], ", ")
	if more := len(repositories) - maxDescribed; more > 0 {
		images += fmt.Sprintf(" and %d more", more)
	}

	switch {
	case r.IsPublic():
		return images + " become PUBLIC: anyone can pull them without logging in"
	case r.IsInternal():
		return images + " become readable for every account"
	}

	readers := slices.Clone(r.Subjects)
	if r.Others {
		readers = append(readers, "accounts whose grants you can't see")
	}
	return images + " become readable for " + strings.Join(readers, ", ")
}

var (
	// PreviewReaders says who would gain access to images that are renamed, imported or restored. The caller must also
	// have the `pull` permission on `from`. Accounts and groups that can read all repositories are never listed.
	PreviewReaders = Call[ReadersRequest, NewReaders]{
		Path:      "/repository/readers",
		Stability: Internal,
		Right:     MayPush,
		Repo:      ReadersRequest.repo,
		To:        ReadersRequest.from,
		Read:      true,
	}
)

// RepositoriesWithTrash is like Repositories, but includes the deleted ones. Whoever gains access to their names may be
// able to restore them.
func (c *Client) RepositoriesWithTrash(ctx context.Context) ([]string, error) {
	names, err := c.Repositories(ctx)
	if err != nil {
		return nil, err
	}

	var request TrashRequest
	for hasMore := true; hasMore; {
		page, err := ListTrash.Do(ctx, c, request)
		if err != nil {
			return nil, err
		}

		request.After = page.Next
		hasMore = page.Next != ""
		for _, entry := range page.Deleted {
			if entry.Digest != "" {
				hasMore = false // The trash lists whole repositories first.
				break
			}
			names = append(names, entry.Repository)
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

// AddsReaders reports whether anyone but the caller can read the repository to, and not the repository from. It returns
// the errors of PreviewReaders.
func (c *Client) AddsReaders(ctx context.Context, from, to string) (bool, error) {
	readers, err := PreviewReaders.Do(ctx, c, ReadersRequest{Repository: to, From: from})
	return !readers.IsZero(), err
}
