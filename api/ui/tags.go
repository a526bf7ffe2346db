package ui

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/internal/oci"
)

// historyRows is the number of rows shown in a tag's history, and in a repository's list of recently deleted tags.
const historyRows = 6

// tag returns the row for the image of a tag. The row is named after the image's most specific tag, which may differ
// from the given tag. The remaining tags are listed as aliases.
func (im imageViews) tag(ctx context.Context, repo oci.Repo, tag fsm.TagInfo) html.Tag {
	ctx = inspect.WithBudget(ctx)
	row := html.Tag{
		Repository: string(repo),
		Name:       string(tag.Tag),
		Digest:     tag.Digest.String(),
		Bytes:      im.Inspector.SizeForDisplay(repo, tag.Digest, tag.ImageSize),
		Pushed:     tag.Pushed,
		By:         tag.By,
		Pulled:     tag.Pulled,
		Platforms:  im.Inspector.ForDisplay(ctx, repo).PlatformNames(ctx, tag.Digest),
		Signed:     signedOf(im.Signatures.Describe(ctx, images.Reference{Repo: repo, Tag: tag.Tag, Digest: tag.Digest})),
	}

	row.Kind, row.ORASPullsAll = im.kind(ctx, repo, tag.Digest)
	if len(row.Platforms) == 0 {
		row.IsBuildCache = im.Catalog.IsBuildCache(repo, tag.Digest)
	}

	if names := im.Catalog.ListedNames(repo, tag.Digest); len(names) > 0 {
		row.Name = names[0]
		row.Aliases = names[1:]
	}

	attachments := im.Inspector.ForDisplay(ctx, repo).Attachments(tag.Digest)
	for _, attachment := range attachments {
		if !slices.Contains(row.Attached, attachment.Kind) {
			row.Attached = append(row.Attached, attachment.Kind)
		}
	}
	return row
}

// kind returns the kind of content, and whether it is an artifact that `oras pull` downloads completely. The results
// select the icon and the pull command in a row of a list.
func (im imageViews) kind(ctx context.Context, repo oci.Repo, d digest.Digest) (html.Kind, bool) {
	display := im.Inspector.ForDisplay(ctx, repo)
	manifest := display.Manifest(d, inspect.MaxListed)

	kind := display.Kind(d, manifest)
	if kind != inspect.KindFile {
		return html.Kind(kind), false
	}
	return html.KindFile, display.Artifact(d, manifest, inspect.MaxListed).ORASPullsAll()
}

// history returns the last n changes of a tag, or nil if there are none. Visitors without the push permission see only
// the latest change.
func (im imageViews) history(s *httpguard.Session, repo oci.Repo, tag oci.Tag, n int) *html.History {
	moves, err := im.Catalog.History(repo, tag, n+1)
	if err != nil {
		return nil
	}
	if !s.MayPush(repo) {
		moves = moves[:1]
	}

	_, rules, err := im.Catalog.PoliciesOf(repo)
	isFixed := err == nil && rules.IsImmutable(tag) && moves[0].Digest != ""
	mayRollBack := im.mayTag(s, repo) && !isFixed
	isOtherTag := func(name string) bool { return name != string(tag) }

	history := &html.History{Repository: string(repo), Tag: string(tag), More: len(moves) > n}
	if history.More && n < longHistoryRows {
		history.Next = html.Path(string(repo), "") + "?tab=history&tag=" + string(tag)
	}

	for _, move := range moves[:min(len(moves), n)] {
		row := html.Move{Digest: move.Digest.String(), Time: move.Time, By: move.By}
		if move.Digest != "" {
			row.CanReturn = mayRollBack && !move.Gone && move.Digest != moves[0].Digest

			names := im.Catalog.ListedNames(repo, move.Digest)
			if i := slices.IndexFunc(names, isOtherTag); i >= 0 {
				row.Tag = names[i]
			}
		}
		history.Moves = append(history.Moves, row)
	}
	return history
}

// mayTag reports whether the visitor can set tags now. The tags of a mirrored repository follow its upstream.
func (im imageViews) mayTag(s *httpguard.Session, repo oci.Repo) bool {
	return mayChange(s, repo) && !im.isMirrored(repo)
}

// mayChange reports whether the visitor can push to a repository now. The result is always false while the cluster has
// no quorum.
func mayChange(s *httpguard.Session, repo oci.Repo) bool {
	return s.Stale == nil && s.MayPush(repo)
}

// isMirrored reports whether a repository is mirrored from an upstream. Pages don't offer pushes or rollbacks for
// mirrored repositories.
func (im imageViews) isMirrored(repo oci.Repo) bool {
	upstream, _ := im.admin.Repositories.Origin(repo)
	return upstream != ""
}
