package images

import (
	"context"
	"errors"
	"slices"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
)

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
		_, isAttachment := fsm.SubjectOfTag(tag.Tag)

		switch {
		case err != nil:
			return result, err
		case !isTrashed:
			result.Failed[tag.Tag] = refuse(Conflict, "the tag is not in the trash; `pier trash ls` lists what is")
		case isAttachment:
			attachments = append(attachments, tag)
		default:
			others = append(others, tag)
		}
	}

	trashed := slices.Concat(attachments, others)
	if len(trashed) == 0 {
		return result, nil
	}

	// One command usually restores all tags. The loop restores those that it leaves, or finds out why that fails.
	if _, err := r.submit(ctx, caller, fsm.UndeleteTags{Repo: repo, Tags: trashed}); isOutage(ctx, err) {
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
	if err == nil || errors.Is(err, model.ErrNeedsUpgrade) {
		return false
	}
	return ctx.Err() != nil || errors.Is(err, model.ErrUnavailable)
}

// finishRestore restores a single tag, unless it is already back.
func (r *Repositories) finishRestore(ctx context.Context, caller propose.Caller, repo oci.Repo, tag fsm.TagAt) error {
	if current, err := r.state.ResolveTag(repo, tag.Tag); err == nil && current == tag.Digest {
		return nil
	}

	_, err := r.SetTags(ctx, caller, TagChange{Repo: repo, Digest: tag.Digest, Tags: []oci.Tag{tag.Tag}})
	return err
}

// submitRestore proposes a restore. If it undoes a deletion and all nodes are upgraded, its events are marked as such.
func (r *Repositories) submitRestore(ctx context.Context, caller propose.Caller, restore fsm.RestoreManifest) error {
	undoesDeletion, err := r.state.AreTrashed(restore.Repo, restore.Digest, restore.Tags...)
	if err != nil {
		return err
	}

	if undoesDeletion && !restore.Replace {
		_, err := r.submit(ctx, caller, fsm.UndeleteManifest{Restore: restore})
		if !errors.Is(err, model.ErrNeedsUpgrade) {
			return err
		}
	}

	_, err = r.submit(ctx, caller, restore)
	return err
}

// checkRestoredTags applies the rules for a restored image to each tag of a batch.
func (g *Gate) checkRestoredTags(ctx context.Context, caller propose.Caller, cmd fsm.UndeleteTags) error {
	for _, restore := range cmd.Restores() {
		if err := g.checkRestoredImage(ctx, caller, restore); err != nil {
			return err
		}
	}

	return nil
}
