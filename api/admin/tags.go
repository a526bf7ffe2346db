package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// platformsPageSize is the number of tags per page when a listing includes their platforms, which are slow to read.
	platformsPageSize = 50
	// platformsTimeout is how long a page waits for image configurations that must be fetched from other nodes.
	platformsTimeout = 2 * time.Second
	// kindScanFailed stands for the mark of a failed scan in client.Tag.Attached.
	kindScanFailed = "scan-failed"
)

func (rs Repositories) listTags(ctx context.Context, s *httpguard.Session, in client.TagsRequest) (client.Tags, error) {
	cursor, err := decodeCursor(in.After)
	if err != nil {
		return client.Tags{}, err
	}

	var usage images.Usage
	if in.InUse {
		usage, err = rs.images.Catalog.Usage(s, oci.Repo(in.Repository))
		if err != nil {
			return client.Tags{}, err
		}
		if !s.SeesInUse() {
			s.Warn(inUseNeedsLogin)
		}
	}

	limit := pageSize
	if in.Platforms {
		limit = platformsPageSize
	}

	if in.Tag != "" {
		if err := pattern.CheckTag(in.Tag); err != nil {
			return client.Tags{}, invalid(err)
		}
	}

	repo := oci.Repo(in.Repository)
	pager := tagPager{state: rs.state, repo: repo, glob: in.Tag}
	if !s.MayPush(repo) {
		pager.hides = func(tag oci.Tag) bool { return s.HidesTag(repo, tag) }
	}

	tags, next, err := pager.page(ctx, cursor, limit)
	if err != nil {
		return client.Tags{}, err
	}

	_, rules, err := rs.state.PoliciesOf(repo)
	if err != nil {
		return client.Tags{}, err
	}

	binding, err := images.BindingRules(rs.state, s.Who(), repo)
	if err != nil {
		return client.Tags{}, err
	}

	waiting, cancel := inspect.WithPageTimeout(ctx, platformsTimeout)
	defer cancel()

	var budgets []context.Context
	page := client.Tags{Tags: make([]client.Tag, 0, len(tags)), Next: encodeCursor(next)}
	for _, tag := range tags {
		if err := ctx.Err(); err != nil {
			return client.Tags{}, err
		}

		isFolded := in.Fold && rs.images.Inspector.HasSubjectOf(repo, tag.Tag)
		if isFolded {
			continue
		}

		budget := inspect.WithBudget(waiting)
		budgets = append(budgets, budget)

		described := rs.describeTag(budget, in, tag)
		described.InUse = clientUses(usage.Of(repo, tag.Tag, tag.Digest))
		described.Immutable = rules.IsImmutable(tag.Tag)
		described.Locked = described.Immutable && binding.IsImmutable(tag.Tag)
		page.Tags = append(page.Tags, described)
	}

	// This comes last, so that reading reports can't use up the time for platforms and signatures.
	for i, budget := range budgets {
		if err := ctx.Err(); err != nil {
			return client.Tags{}, err
		}
		rs.addScanResults(budget, in, &page.Tags[i])
	}
	return page, nil
}

// addScanResults adds the findings if the request asks for them. It also removes kindScanFailed if a later scan has
// superseded the failed one.
func (rs Repositories) addScanResults(ctx context.Context, in client.TagsRequest, tag *client.Tag) {
	position := slices.Index(tag.Attached, kindScanFailed)
	if position < 0 && !in.Platforms {
		return
	}

	image := report.Selection{Repo: oci.Repo(in.Repository), Image: digest.Digest(tag.Digest)}
	summary, done := rs.images.Reports.Summarize(ctx, image)
	defer done()

	if position >= 0 && summary.Failure == nil {
		tag.Attached = slices.Delete(tag.Attached, position, position+1)
	}
	if in.Platforms && summary.MayHaveScan() {
		tag.Findings = countFindings(summary)
	}
}

// describeTag converts a tag, and adds the optional details that the request asks for.
func (rs Repositories) describeTag(ctx context.Context, in client.TagsRequest, info fsm.TagInfo) client.Tag {
	repo := oci.Repo(in.Repository)
	tag := client.Tag{
		Name:   string(info.Tag),
		Digest: info.Digest.String(),
		Bytes:  rs.images.Inspector.SizeForDisplay(repo, info.Digest, info.ImageSize),
		Moved:  info.Time,
		By:     info.By,
		Pushed: info.Pushed,
		Pulled: info.Pulled,
	}

	if in.Platforms {
		tag.Platforms = rs.images.Inspector.ForDisplay(ctx, repo).PlatformNames(ctx, info.Digest)

		image := images.Reference{Repo: repo, Tag: info.Tag, Digest: info.Digest}
		missing, err := rs.images.Signatures.MissingForPull(ctx, image)
		tag.MissingSigners = missing
		tag.SignaturesUnread = err != nil
	}
	if in.Fold {
		attachments := rs.images.Inspector.ForDisplay(ctx, repo).Attachments(info.Digest)
		tag.Attached = attachedKinds(attachments)
	}
	return tag
}

// attachedKinds returns the values for client.Tag.Attached.
func attachedKinds(attachments []inspect.Attachment) []string {
	var kinds []string
	for _, attachment := range attachments {
		kind := strings.ToLower(attachment.Kind)
		switch {
		case attachment.Type == model.TypeScanFailure:
			kind = kindScanFailed
		case kind == "other":
			kind = string(inspect.RoleReferrers)
		}

		if !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

func (rs Repositories) tagHistory(
	_ context.Context, _ *httpguard.Session, in client.TagRequest,
) ([]client.Move, error) {
	if in.Skip < 0 || in.Skip > math.MaxInt-client.HistoryPageSize {
		return nil, invalidf("skip: want the number of entries that you have already read")
	}

	moves, err := rs.images.Catalog.HistoryPage(oci.Repo(in.Repository), oci.Tag(in.Tag), in.Skip, client.HistoryPageSize)
	for i, move := range moves {
		moves[i].ImageSize = rs.images.Inspector.SizeForDisplay(oci.Repo(in.Repository), move.Digest, move.ImageSize)
	}

	history := convertAll(moves, clientMove)
	if i := client.PreviousMove(history); i >= 0 && in.Skip == 0 {
		history[i].Previous = true
	}
	return history, err
}

func clientMove(move images.Move) client.Move {
	return client.Move{
		Digest:   move.Digest.String(),
		Time:     move.Time,
		By:       move.By,
		Bytes:    move.ImageSize,
		Returned: move.Returned,
		Rollback: move.Rollback,
		Until:    move.Until,
		Gone:     move.Gone,
		Tags:     move.OtherTags,
	}
}

func (rs Repositories) setTags(
	ctx context.Context, s *httpguard.Session, in client.SetTagsRequest,
) (client.None, error) {
	d, err := oci.ParseDigest(in.Digest)
	if err != nil {
		return client.None{}, err
	}

	stranded, err := rs.changes.SetTags(ctx, s.Who(), images.TagChange{
		Repo:     oci.Repo(in.Repository),
		Digest:   d,
		Tags:     convertAll(in.Tags, func(tag string) oci.Tag { return oci.Tag(tag) }),
		Replace:  in.Replace,
		Rollback: in.Rollback,
		Pushed:   in.Pushed,
	})
	if err != nil {
		return client.None{}, err
	}

	warnIfStranded(s, stranded)

	// The tags are already set, so a failed check doesn't fail the call.
	missing, _ := rs.images.Signatures.MissingForPull(ctx, images.Reference{Repo: oci.Repo(in.Repository), Digest: d})
	if len(missing) > 0 {
		const step = "clients can't pull this image until it is signed by %s"
		nameMissingStep(s, fmt.Sprintf(step, strings.Join(missing, ", ")))
	}

	return client.None{}, nil
}

// deleteImages moves an image, or a list of tags, to the trash.
func (rs Repositories) deleteImages(
	ctx context.Context, s *httpguard.Session, in client.DeleteRequest,
) (client.DeleteAnswer, error) {
	repo := oci.Repo(in.Repository)
	if in.Digest != "" && len(in.Tags) > 0 {
		return client.DeleteAnswer{}, invalidf("digest deletes an image with all its tags, so it can't be combined with " +
			"tags; to delete tags only while they point at an image, give each of them the digest")
	}
	if in.Digest != "" {
		return rs.deleteImage(ctx, s, images.Reference{Repo: repo, Digest: digest.Digest(in.Digest)})
	}

	tags := convertAll(in.Tags, func(tag client.TagAt) fsm.TagAt {
		return fsm.TagAt{Tag: oci.Tag(tag.Tag), Digest: digest.Digest(tag.Digest)}
	})
	deleted, err := rs.changes.DeleteTags(ctx, s.Who(), repo, tags)
	if err != nil {
		return client.DeleteAnswer{}, err
	}

	response := client.DeleteAnswer{Deleted: deleted}
	for _, tag := range tags {
		current, err := rs.state.ResolveTag(repo, tag.Tag)
		if err == nil && tag.Digest != "" && current != tag.Digest && deleted < len(tags) {
			response.Moved = append(response.Moved, string(tag.Tag))
		}
	}
	return response, nil
}

// deleteImage moves an image to the trash. It counts the image's tags beforehand, because the state doesn't report
// them.
func (rs Repositories) deleteImage(
	ctx context.Context, s *httpguard.Session, image images.Reference,
) (client.DeleteAnswer, error) {
	// If the image can't be read, its deletion fails with a more precise error.
	tags, _ := rs.state.TagsOf(image.Repo, image.Digest, math.MaxInt32)

	return client.DeleteAnswer{Deleted: len(tags)}, rs.images.Manifests.Delete(ctx, s.Who(), image)
}

// tagPager reads the tags of a repository page by page.
type tagPager struct {
	state *fsm.State
	repo  oci.Repo
	// glob is a tag pattern, whose matches are sorted by name. If it is empty, all tags are sorted by time.
	glob string
	// hides reports whether the caller must not learn a tag's name. It is nil if the caller may see all tags.
	hides func(oci.Tag) bool
}

// page returns up to limit tags, and the cursor of the next page, which is empty after the last page.
//
// A cursor contains the name of a tag. If tags can be hidden, page therefore reads on until it has limit visible tags,
// so that neither the cursor nor the length of the page reveals a hidden name.
func (p tagPager) page(ctx context.Context, cursor string, limit int) ([]fsm.TagInfo, string, error) {
	if p.hides == nil {
		return p.read(cursor, limit)
	}

	var visible []fsm.TagInfo
	for ctx.Err() == nil {
		// In the order by time, only the state can make a cursor, so the read has to end where the page does.
		count := limit
		if p.glob == "" {
			count -= len(visible)
		}

		tags, next, err := p.read(cursor, count)
		if err != nil {
			return nil, "", err
		}

		for _, tag := range tags {
			if !p.hides(tag.Tag) {
				visible = append(visible, tag)
			}
		}

		isFull := len(visible) >= limit
		if isFull && p.glob != "" {
			afterLast := string(visible[limit-1].Tag) + "\x00"
			return visible[:limit], afterLast, nil
		}
		if isFull || next == "" {
			return visible, next, nil
		}

		cursor = next
	}

	return nil, "", ctx.Err()
}

func (p tagPager) read(cursor string, limit int) ([]fsm.TagInfo, string, error) {
	if p.glob == "" {
		return p.state.TagsByTime(p.repo, cursor, limit)
	}

	return p.state.MatchingTags(p.repo, p.glob, cursor, limit)
}
