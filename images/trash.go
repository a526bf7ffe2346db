package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// maxScannedTrash limits how many entries of a repository's trash DeletedTags reads.
const maxScannedTrash = 1000

// Restore takes a deleted repository out of the trash, and gives it the name in the "as" parameter. It returns
// fsm.ErrNameUnknown, fsm.ErrRepoExists or fsm.ErrQuota.
func (r *Repositories) Restore(ctx context.Context, caller propose.Caller, repo, as oci.Repo) (Stranded, error) {
	// The Gate needs the latest state, because the repository may have just been deleted through another node.
	if err := r.log.WaitLatest(ctx, caller); err != nil {
		return nil, err
	}

	if _, err := r.commit(ctx, caller, fsm.RestoreRepository{Repo: repo, As: as}); err != nil {
		return nil, err
	}
	return r.stranded(as), nil
}

// restoreImage restores a manifest together with all manifests below it. The state machine rejects an index whose
// entries are missing, and its error lists them. restoreImage then restores those entries, and tries the index again.
//
// A push may nest indexes to any depth, so a restore must too. Manifests refer to each other by digest, and therefore
// can't form a cycle.
func (r *Repositories) restoreImage(ctx context.Context, caller propose.Caller, image fsm.RestoreManifest) error {
	stack := []fsm.RestoreManifest{image}
	isUndeleted := false

	for len(stack) > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}

		current := stack[len(stack)-1]
		err := r.restoreManifest(ctx, caller, current)
		missing, lacksEntries := errors.AsType[*fsm.MissingError](err)

		switch {
		case err == nil:
			stack = stack[:len(stack)-1]
		case lacksEvidence(err) && isUndeleted:
			return fmt.Errorf("%w; the image has left the trash without its tag", err)
		case lacksEvidence(err) && !r.inspector.Has(image.Repo, image.Digest):
			isUndeleted = true
			stack = append(stack, fsm.RestoreManifest{Repo: image.Repo, Digest: image.Digest})
		case lacksEntries:
			for _, d := range missing.Digests {
				stack = append(stack, fsm.RestoreManifest{Repo: image.Repo, Digest: d})
			}
		case IsUnknown(err) && current.Digest != image.Digest:
			return &fsm.MissingError{Digests: []digest.Digest{current.Digest}}
		default:
			return err
		}
	}
	return nil
}

// restoreManifest proposes the restore of a single manifest. If it undoes a deletion, its events are marked as such.
func (r *Repositories) restoreManifest(ctx context.Context, caller propose.Caller, restore fsm.RestoreManifest) error {
	body, err := r.state.DeletedBody(restore.Repo, restore.Digest)
	if err != nil {
		return err
	}
	restore.Body = body

	undoesDeletion, err := r.state.AreTrashed(restore.Repo, restore.Digest, restore.Tags...)
	if err != nil {
		return err
	}

	var cmd fsm.Command = restore
	if undoesDeletion && !restore.Replace {
		cmd = fsm.UndeleteManifest{Restore: restore}
	}

	_, err = r.commit(ctx, caller, cmd)
	return err
}

// TrashFilter selects entries of the trash. If Tags or Digest is set, deleted repositories are left out.
type TrashFilter struct {
	Repositories pattern.Pattern
	// Tags, unless it is empty, selects the deleted tags that match this tag pattern.
	Tags string
	// Digest, unless it is nil, selects those of the tags that had this digest, or else the image's first entry.
	Digest *fsm.ShortDigest
}

// Trash returns a page of up to n deleted items, from the selected repositories that the viewer may push to. Deleted
// repositories come first, followed by the deleted tags and images of existing repositories. Trash also returns the
// cursor for the next page, which may contain arbitrary bytes and is empty after the last page. Trash fails if ctx
// ends.
func (c *Catalog) Trash(
	ctx context.Context, viewer Viewer, filter TrashFilter, cursor string, n int,
) ([]fsm.Deleted, string, error) {
	// A cursor is the name of a repository and a position in its trash. The name is empty while deleted repositories
	// are still being listed.
	const separator = "\x00"
	first, position, _ := strings.Cut(cursor, separator)
	selected := filter.Repositories
	isVisible := func(repo oci.Repo) bool { return selected.Match(string(repo)) && viewer.MayPush(repo) }

	var items []fsm.Deleted
	var nextCursor string
	addFrom := func(repo oci.Repo, position string) (more bool, err error) {
		var page []fsm.Deleted
		var next string
		switch {
		case repo == "" && filter.Tags == "" && filter.Digest == nil:
			page, next, err = c.state.DeletedRepositories(selected, position, n, viewer.MayPush)
		case repo == "" || !isVisible(repo):
			return true, nil
		case filter.Tags != "":
			page, next, err = c.state.TrashedTags(repo, filter.Tags, position, n-len(items))
		case filter.Digest != nil:
			page, err = c.state.TrashedImages(repo, *filter.Digest)
		default:
			page, next, err = c.state.Trash(repo, position, n-len(items))
		}

		if filter.Digest != nil {
			page = slices.DeleteFunc(page, func(item fsm.Deleted) bool { return !filter.Digest.Matches(item.Digest) })
		}

		items = append(items, page...)
		if next != "" {
			nextCursor = string(repo) + separator + next
		}
		return next == "", err
	}

	more, err := addFrom(oci.Repo(first), position)
	if err != nil || !more {
		return items, nextCursor, err
	}

	err = viewer.EachRepository(ctx, string(selected), first, func(repo oci.Repo) (bool, error) {
		if len(items) >= n && filter.Digest != nil {
			nextCursor = string(repo) + separator
			return false, nil
		}
		return addFrom(repo, "")
	})
	return items, nextCursor, err
}

// DeletedTags returns the n most recently deleted tags of a repository. The trash is sorted by name, so they can only
// be found by reading all its tags. If there are more than 1,000, DeletedTags reports tooMany instead. It fails only if
// the state can't be read.
func (c *Catalog) DeletedTags(repo oci.Repo, n int) (tags []fsm.Deleted, tooMany bool, err error) {
	tags, next, err := c.state.TrashedTags(repo, "*", "", maxScannedTrash)
	if err != nil {
		return nil, false, err
	}
	if next != "" {
		return nil, true, nil
	}

	slices.SortStableFunc(tags, func(a, b fsm.Deleted) int { return b.Time.Compare(a.Time) })
	return tags[:min(len(tags), n)], false, nil
}

// IsTaken reports whether the name of a deleted tag or repository is in use again, so that restoring it needs a new
// name. A reference with neither a tag nor a digest names a repository.
func (c *Catalog) IsTaken(deleted Reference) bool {
	if deleted.Tag != "" {
		_, err := c.state.ResolveTag(deleted.Repo, deleted.Tag)
		return err == nil
	}
	if deleted.Digest != "" {
		return false
	}

	_, err := c.state.RepoInfo(deleted.Repo)
	return err == nil
}

// RestoredTags is the result of RestoreTags.
type RestoredTags struct {
	// Failed holds the reason for each tag that wasn't restored.
	Failed   map[oci.Tag]error
	Stranded Stranded
}

// RestoreTags takes tags out of the trash, along with their images. Each tag passes the same checks as in SetTags, and
// a refused tag doesn't hold up the others. The local state must be up to date. If the cluster becomes unavailable or
// ctx ends, RestoreTags fails, and some tags may have been restored.
func (r *Repositories) RestoreTags(
	ctx context.Context, caller propose.Caller, repo oci.Repo, tags []fsm.TagAt,
) (RestoredTags, error) {
	result := RestoredTags{Failed: make(map[oci.Tag]error)}

	// Signatures come first, because a policy may require them for the other tags.
	var attachments, others []fsm.TagAt
	for _, tag := range tags {
		isTrashed, err := r.state.AreTrashed(repo, tag.Digest, tag.Tag)
		if err != nil {
			return result, err
		}
		if !isTrashed {
			result.Failed[tag.Tag] = refuse(Conflict, "the tag is not in the trash; `pier trash ls` lists what is")
			continue
		}

		if err := r.checkPullable(ctx, caller, repo, tag.Digest); err != nil {
			result.Failed[tag.Tag] = err
			continue
		}

		if _, isAttachment := fsm.SubjectOfTag(tag.Tag); isAttachment {
			attachments = append(attachments, tag)
		} else {
			others = append(others, tag)
		}
	}

	trashed := slices.Concat(attachments, others)
	if len(trashed) == 0 {
		return result, ctx.Err()
	}

	// One command usually restores all tags. The loop restores those that it leaves, or finds out why that fails.
	if _, err := r.commit(ctx, caller, fsm.UndeleteTags{Repo: repo, Tags: trashed}); isOutage(ctx, err) {
		return result, err
	}

	isComplete := true
	for _, tag := range trashed {
		err := r.finishRestore(ctx, caller, repo, tag)
		if isOutage(ctx, err) {
			return result, err
		}
		if err != nil {
			result.Failed[tag.Tag] = err
			continue
		}

		isComplete = isComplete && r.state.IsComplete(repo, tag.Digest)
	}

	if !isComplete {
		result.Stranded = r.stranded(repo)
	}
	return result, nil
}

// isOutage reports whether an error would also stop the restore of any other tag.
func isOutage(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || errors.Is(err, model.ErrUnavailable))
}

// finishRestore restores a single tag, unless it is already back.
func (r *Repositories) finishRestore(ctx context.Context, caller propose.Caller, repo oci.Repo, tag fsm.TagAt) error {
	if current, err := r.state.ResolveTag(repo, tag.Tag); err == nil && current == tag.Digest {
		return nil
	}

	_, err := r.SetTags(ctx, caller, TagChange{Repo: repo, Digest: tag.Digest, Tags: []oci.Tag{tag.Tag}})
	return err
}

// checkRestoredTags applies the rules for a restored image to each tag of a batch.
func (g *Gate) checkRestoredTags(ctx context.Context, cmd fsm.UndeleteTags) error {
	for _, restore := range cmd.Restores() {
		if err := g.checkRestoredImage(ctx, restore); err != nil {
			return err
		}
	}

	return nil
}
