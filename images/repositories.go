package images

import (
	"context"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/limits"
	"pier/internal/oci"
)

// Repositories changes content that is already stored: it sets and deletes tags, and renames, deletes and restores
// repositories. In addition to their documented errors, its methods can return the errors of GuardedLog and Gate.Enter.
// Repositories is safe for concurrent use.
type Repositories struct {
	*shared

	// turns is the queue for these changes. It is separate from the queue of pushes, so that slow deletions can't stall
	// pushes, and a client that pushes all the time still gets to change its tags.
	turns limits.Pool
}

// maxBulkChanges is how many commands of Repositories may be in the Raft queue at a time. Each can touch thousands of
// tags, and delays all other changes while it is applied.
const maxBulkChanges = 2

func newRepositories(common *shared) *Repositories {
	return &Repositories{
		shared: common,
		turns:  limits.Pool{Size: maxBulkChanges, Queue: maxWaiting, Wait: limits.QueueWait},
	}
}

// submit waits for the caller's turn, and then proposes a command.
func (r *Repositories) submit(ctx context.Context, caller propose.Caller, cmd fsm.Command) (fsm.Result, error) {
	turn, err := r.turns.Acquire(ctx, caller.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer turn.Release()

	return r.commit(ctx, caller, cmd)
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
// returns fsm.ErrDeletesImmutable if the repository has immutable tags and the caller is not its administrator.
func (r *Repositories) Rename(ctx context.Context, caller propose.Caller, from, to oci.Repo) (Stranded, error) {
	// The Gate needs the latest state, because another node may have just evicted a layer or set a tag.
	if err := r.log.WaitLatest(ctx, caller); err != nil {
		return nil, err
	}

	rename := fsm.RenameRepository{Repo: from, To: to, Force: caller.Permissions.MayAdmin(from)}
	if _, err := r.submit(ctx, caller, rename); err != nil {
		return nil, err
	}
	return r.stranded(to), nil
}

// Delete moves a repository to the trash. It returns fsm.ErrNameUnknown, or fsm.ErrDeletesImmutable if the repository
// has immutable tags and the caller is not its administrator.
func (r *Repositories) Delete(ctx context.Context, caller propose.Caller, repo oci.Repo) error {
	_, err := r.submit(ctx, caller, fsm.DeleteRepository{Repo: repo, Force: caller.Permissions.MayAdmin(repo)})
	return err
}
