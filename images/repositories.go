package images

import (
	"context"
	"errors"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// Repositories changes content that is already stored: it sets and deletes tags, and renames, deletes and restores
// repositories. In addition to their documented errors, its methods can return the errors of GuardedLog and
// Gate.ProposeContent. Repositories is safe for concurrent use.
type Repositories struct {
	*shared
	builds *Builds
}

// Stranded lists a few images that can't be pulled after a change, because they lack layers that only their former
// upstream had. It is a warning and not an error: refusing a restore would keep the complete images in the trash too.
type Stranded []string

func (r *Repositories) stranded(repo oci.Repo) Stranded {
	images, err := r.gate.mirrors().Stranded(repo)
	if err != nil {
		return nil // The change itself has succeeded.
	}
	return images
}

// Rename gives a repository a new name. It can fail with fsm.ErrNameUnknown, fsm.ErrRepoExists or fsm.ErrQuota. It
// returns fsm.ErrDeletesImmutable if the repository has immutable tags and the caller may not override that.
func (r *Repositories) Rename(ctx context.Context, caller propose.Caller, from, to oci.Repo) (Stranded, error) {
	// The Gate needs the latest state, because another node may have just evicted a layer or set a tag.
	if err := r.log.WaitLatest(ctx, caller); err != nil {
		return nil, err
	}

	rename := fsm.RenameRepository{Repo: from, To: to, Force: caller.Permissions.MayAdmin(from)}
	_, err := r.commit(ctx, caller, rename)
	if errors.Is(err, fsm.ErrConditionFailed) {
		return nil, refuse(Forbidden, "%s has changed while its tags were checked for the new name; try again", from)
	}
	if err != nil {
		return nil, err
	}
	return r.stranded(to), nil
}

// Delete moves a repository to the trash. It returns fsm.ErrNameUnknown, or fsm.ErrDeletesImmutable if the repository
// has immutable tags and the caller may not override that.
func (r *Repositories) Delete(ctx context.Context, caller propose.Caller, repo oci.Repo) error {
	_, err := r.commit(ctx, caller, fsm.DeleteRepository{Repo: repo, Force: caller.Permissions.MayAdmin(repo)})
	return err
}
