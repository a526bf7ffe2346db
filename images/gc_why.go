package images

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// Reason is one reason why a repository keeps a blob or a manifest.
type Reason struct {
	fsm.Reason
	// InUse holds the lists that report the content as in use, either directly or through a manifest that contains it.
	InUse []*InUseList
	// Cached reports that a pull-through cache keeps the content itself, although it has no tag.
	Cached bool
	// BorrowedBy is a platform that borrows from the content, or from a build that contains it. If Pier only can't rule
	// that out, Unknown says why. Until is zero in both cases.
	BorrowedBy digest.Digest
	Unknown    string
}

// WhyTag returns the reason why a tag is kept. If the tag doesn't exist or the viewer may not see it, WhyTag returns an
// error that satisfies IsUnknown.
func (c *Catalog) WhyTag(viewer Viewer, repo oci.Repo, tag oci.Tag) (Reason, error) {
	if !viewer.MayPull(repo) || viewer.HidesTag(repo, tag) {
		return Reason{}, fsm.ErrManifestUnknown
	}

	d, err := c.state.ResolveTag(repo, tag)
	if err != nil {
		return Reason{}, err
	}

	usage, err := c.Usage(viewer, repo)
	if err != nil {
		return Reason{}, err
	}
	return Reason{Repo: repo, Tags: []oci.Tag{tag}, InUse: usage.Of(repo, tag, d)}, nil
}

// Why explains why a blob or manifest is still stored. It searches the repositories that match pattern, and returns the
// reasons that the viewer may see. The search stops after the repository that brings the total to n reasons. Why
// returns the errors of Viewer.EachRepository.
func (c *Catalog) Why(
	ctx context.Context, viewer Viewer, pattern string, short fsm.ShortDigest, n int,
) ([]Reason, error) {
	keeper := c.builds.newKeeper()

	var reasons []Reason
	err := viewer.EachRepository(ctx, pattern, "", func(repo oci.Repo) (bool, error) {
		digests, err := c.state.CompleteDigest(repo, short, viewer.MayPush(repo))
		if err != nil || len(digests) == 0 {
			return true, err
		}

		usage, err := c.Usage(viewer, repo)
		if err != nil {
			return false, err
		}

		for _, d := range digests {
			found, err := c.whyIn(viewer, usage, repo, d)
			if err != nil {
				return false, err
			}
			if err := keeper.explain(ctx, d, found); err != nil {
				return false, err
			}
			reasons = append(reasons, found...)
		}
		return len(reasons) < n, nil
	})
	return reasons, err
}

// WhyImage is like Why, for one manifest in a repository that the viewer may pull.
func (c *Catalog) WhyImage(ctx context.Context, viewer Viewer, repo oci.Repo, d digest.Digest) ([]Reason, error) {
	usage, err := c.Usage(viewer, repo)
	if err != nil {
		return nil, err
	}

	reasons, err := c.whyIn(viewer, usage, repo, d)
	if err != nil {
		return nil, err
	}
	return reasons, c.builds.newKeeper().explain(ctx, d, reasons)
}

func (c *Catalog) whyIn(viewer Viewer, usage Usage, repo oci.Repo, d digest.Digest) ([]Reason, error) {
	all, err := c.state.WhyIn(repo, d)
	if err != nil || len(all) == 0 {
		return nil, err
	}

	isKept, err := c.state.IsKept(repo, d)
	if err != nil {
		return nil, err
	}

	var visible []Reason
	for _, reason := range all {
		reason.Tags = slices.DeleteFunc(reason.Tags, func(tag oci.Tag) bool { return viewer.HidesTag(repo, tag) })
		if len(reason.Tags) == 0 && !viewer.MayPush(repo) {
			continue // Otherwise a shared layer would reveal the digests of deleted images.
		}

		lists := usage.Of(repo, "", d)
		for _, parent := range reason.Path {
			if len(lists) == 0 {
				lists = usage.Of(repo, "", parent)
			}
		}

		isCached := isKept && !reason.Pinned && len(reason.Tags) == 0 && len(reason.Path) == 0
		visible = append(visible, Reason{Reason: reason, InUse: lists, Cached: isCached})
	}
	return visible, nil
}
