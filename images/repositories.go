package images

import (
	"context"

	"pier/fsm"
	"pier/internal/limits"
)

// Mirrors knows which repositories belong to an upstream. Package mirror implements it.
type Mirrors interface {
	// CheckPush returns an error if the name belongs to an upstream, so that no other content may be stored under it.
	CheckPush(ctx context.Context, name fsm.Repo) error
	// CheckRename returns an error if the repository has tags that can't be pulled without its upstream.
	CheckRename(name fsm.Repo) error
	// Stranded returns a few images of the repository that lack layers, and have no upstream to fetch them from.
	Stranded(name fsm.Repo) ([]string, error)
}

// Repositories changes content that is already stored: it sets and deletes tags, and renames, deletes and restores
// repositories. In addition to their documented errors, its methods can return the errors of GuardedLog and Mirrors.
// Repositories is safe for concurrent use.
type Repositories struct {
	*shared
	manifests *Manifests
	mirrors   Mirrors

	// turns is the queue for these changes. It is separate from the queue of pushes, so that slow deletions can't stall
	// pushes, and a client that pushes all the time still gets to change its tags.
	turns limits.Pool
}

// maxBulkChanges is how many commands of Repositories may be in the Raft queue at a time. Each can touch thousands of
// tags, and delays all other changes while it is applied.
const maxBulkChanges = 2

// NewRepositories returns the Repositories of a node. It is separate from New because the implementation of Mirrors
// itself depends on Images.
func NewRepositories(images *Images, mirrors Mirrors) *Repositories {
	return &Repositories{
		shared:    images.Manifests.shared,
		manifests: images.Manifests,
		mirrors:   mirrors,
		turns:     limits.Pool{Size: maxBulkChanges, Queue: maxWaiting, Wait: limits.QueueWait},
	}
}

// submit waits for the caller's turn, and then proposes a command.
func (r *Repositories) submit(ctx context.Context, caller Caller, cmd fsm.Command) (fsm.Result, error) {
	turn, err := r.turns.Acquire(ctx, caller.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer turn.Release()

	return r.log.Propose(ctx, caller, cmd)
}

// Stranded lists a few images that can't be pulled after a change, because they lack layers that only their former
// upstream had. It is a warning and not an error: refusing a restore would keep the complete images in the trash too.
type Stranded []string

func (r *Repositories) stranded(repo fsm.Repo) Stranded {
	images, err := r.mirrors.Stranded(repo)
	if err != nil {
		return nil // The change itself has succeeded.
	}
	return images
}

// Rename gives a repository a new name. It can fail with fsm.ErrNameUnknown, fsm.ErrRepoExists or fsm.ErrQuota. It
// returns fsm.ErrDeletesImmutable if the repository has immutable tags and the caller is not its administrator.
func (r *Repositories) Rename(ctx context.Context, caller Caller, from, to fsm.Repo) (Stranded, error) {
	if err := r.mirrors.CheckPush(ctx, to); err != nil {
		return nil, err
	}

	// CheckRename needs the latest state, because another node may have just evicted a layer.
	if err := r.log.waitLatest(ctx, caller); err != nil {
		return nil, err
	}
	if err := r.mirrors.CheckRename(from); err != nil {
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
func (r *Repositories) Delete(ctx context.Context, caller Caller, repo fsm.Repo) error {
	_, err := r.submit(ctx, caller, fsm.DeleteRepository{Repo: repo, Force: caller.Permissions.MayAdmin(repo)})
	return err
}
