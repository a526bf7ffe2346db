package images

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// TagChange is a request to point tags at an image that is in a repository or in its trash.
type TagChange struct {
	Repo   oci.Repo
	Digest digest.Digest
	// Tags may be empty, to restore an image without tagging it.
	Tags []oci.Tag
	// Replace allows moving tags that point at another image.
	Replace bool
	// Rollback says that the tags return to an earlier image; see fsm.RestoreManifest. It has no effect until the
	// upgrade to level 6 is finalized, because the state then still records every move as a return.
	Rollback bool
	// Pushed overrides the push time of the tags. If it is zero, a tag from the trash keeps its time, and other tags
	// count as pushed now.
	Pushed time.Time
}

// SetTags points tags at an image, and first restores the image if it is in the trash. The change passes the same
// signature and free space checks as a push.
//
// SetTags can fail with ErrTagLimit, an *UnsignedError, disk.ErrNoSpace, blobsync.ErrNodesFull, or any error of
// fsm.RestoreManifest. It returns a *RequestError if this node's copy of a deleted manifest is damaged, or if a
// rollback names no tag. It returns a *model.UnavailableError or a *MissingLayersError if a tag would point at an image
// with a layer that no node serves.
func (r *Repositories) SetTags(ctx context.Context, caller propose.Caller, change TagChange) (Stranded, error) {
	if len(change.Tags) > MaxTags {
		return nil, ErrTagLimit
	}
	if change.Rollback && len(change.Tags) == 0 {
		return nil, refuse(Invalid, "name the tag to roll back")
	}

	if len(change.Tags) > 0 {
		if err := r.checkPullable(ctx, caller, change.Repo, change.Digest); err != nil {
			return nil, err
		}
	}

	err := r.restoreImage(ctx, caller, fsm.RestoreManifest{
		Repo:     change.Repo,
		Digest:   change.Digest,
		Tags:     change.Tags,
		Replace:  change.Replace,
		Pushed:   uint64(max(change.Pushed.UnixMilli(), 0)),
		Rollback: change.Rollback && !r.state.AwaitsFinalization(fsm.RestoreManifest{Rollback: true}),
	})
	if isDamaged(err) {
		// Retrying on this node wouldn't help, because nodes don't repair manifests in the trash.
		return nil, refuse(Conflict,
			"this node's copy of the deleted manifest is damaged; restore the image through another node, or push it again")
	}
	if err != nil {
		return nil, err
	}

	if r.state.IsComplete(change.Repo, change.Digest) {
		return nil, nil
	}
	return r.stranded(change.Repo), nil
}

// DeleteTags moves tags to the trash, and returns how many it moved. If a tag is given with a digest but now points at
// another image, it is skipped. DeleteTags returns the errors of fsm.DeleteTags and fsm.Restricted.
func (r *Repositories) DeleteTags(
	ctx context.Context, caller propose.Caller, repo oci.Repo, tags []fsm.TagAt,
) (int, error) {
	deletion := fsm.DeleteTags{Repo: repo, Tags: tags, Force: caller.Permissions.MayAdmin(repo)}
	result, err := r.commit(ctx, caller, deletion)
	if err != nil {
		return 0, err
	}
	return result.(fsm.DeleteTagsResult).Deleted, nil
}
