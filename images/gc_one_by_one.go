package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// An immediate garbage collection ends all leases in a repository, and only a lease keeps an untagged image that is in
// use, or a build from which a platform borrows. Its sweep therefore spares each repository that has such an image, and
// the other untagged images there are purged one by one.

const (
	// maxNamedKept is how many images Collected.Kept names.
	maxNamedKept = 10
	// maxPurgeAttempts is how often the purge of one image may be overtaken by other changes to its repository.
	maxPurgeAttempts = 5
)

// KeptImage is an untagged image that an immediate garbage collection has left.
type KeptImage struct {
	Image Reference
	// Why completes a sentence that begins with "The image stays because".
	Why string
}

// collection holds the state of one call of Repositories.Collect.
type collection struct {
	*Repositories
	caller    propose.Caller
	onlyTrash bool
	step      Step

	total  Collected
	spared []oci.Repo // the repositories that the sweep has to leave alone
}

// findNeeded spares a repository if the sweep would remove something from it that is still needed.
func (c *collection) findNeeded(ctx context.Context, lists []InUseList, repo oci.Repo) error {
	needed, err := c.untaggedInUse(lists, repo)
	if err != nil {
		return err
	}

	keeper := c.builds.newKeeper()
	for image, err := range c.state.Collectable(repo) {
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if !c.sweeps(image) {
			continue
		}

		if found := keeper.needOf(ctx, image, c.survivorsIn(lists, repo)); found.exists() {
			needed = append(needed, KeptImage{Image: Reference{Repo: repo, Digest: image.Digest}, Why: found.String()})
		}
	}

	if len(needed) == 0 {
		return nil
	}
	return c.spare(repo, needed)
}

// spare takes a repository out of the sweep for the sake of some images. It returns a *RequestError if the cluster's
// level doesn't allow that.
func (c *collection) spare(repo oci.Repo, needed []KeptImage) error {
	if c.state.Level() < max(fsm.LevelOf(fsm.SweepExcept{}), fsm.LevelOf(fsm.Restricted{})) {
		return refuse(Conflict, "%s has no tag, so this would remove it, but %s; give it a tag, or finalize the upgrade "+
			"of the cluster", needed[0].Image, needed[0].Why)
	}

	c.spared = append(c.spared, repo)
	for _, image := range needed {
		c.noteKept(image)
	}
	return nil
}

func (c *collection) noteKept(image KeptImage) {
	c.total.KeptCount++
	if len(c.total.Kept) < maxNamedKept {
		c.total.Kept = append(c.total.Kept, image)
	}
}

// untaggedInUse returns the images of a repository that the lists report, and that only a lease keeps.
func (c *collection) untaggedInUse(lists []InUseList, repo oci.Repo) ([]KeptImage, error) {
	var found []KeptImage
	isFound := make(map[digest.Digest]bool)

	for _, list := range lists {
		for _, d := range list.Digests[repo] {
			reasons, err := c.state.WhyIn(repo, d)
			if err != nil {
				return nil, err
			}
			if len(reasons) == 0 || slices.ContainsFunc(reasons, isLasting) || isFound[d] {
				continue
			}

			isFound[d] = true
			found = append(found, KeptImage{Image: Reference{Repo: repo, Digest: d}, Why: "it is in use in " + list.Name})
		}
	}
	return found, nil
}

// isLasting reports whether a reason ends at a tag or a pin, rather than at a lease.
func isLasting(reason fsm.Reason) bool { return len(reason.Tags) > 0 || reason.Pinned }

// survivorsIn returns a function that accepts the platforms which clients name directly, and which have a tag or a pin
// to keep them. To be safe, it also accepts those for which the state can't be read.
func (c *collection) survivorsIn(lists []InUseList, repo oci.Repo) func(fsm.Part) bool {
	return func(part fsm.Part) bool {
		if part.IsNamed {
			return true
		}

		isReported := func(list InUseList) bool { return slices.Contains(list.Digests[repo], part.Digest) }
		if !part.IsPulled && !slices.ContainsFunc(lists, isReported) {
			return false
		}

		reasons, err := c.state.WhyIn(repo, part.Digest)
		return err != nil || slices.ContainsFunc(reasons, isLasting)
	}
}

// collectSpared frees what it can in the spared repositories. If the step ends first, it sets total.Resume, and the
// next step finds the remaining images again.
func (c *collection) collectSpared(ctx context.Context) error {
	for _, repo := range c.spared {
		isDone, err := c.purgeUnneeded(ctx, repo)
		if err != nil {
			return err
		}

		// The purges have only revoked the leases of the images' parts.
		err = c.sweepAll(ctx, c.caller, fsm.Sweep{Repo: repo, Revoked: true}, Step{}, &c.total)
		if IgnoreUnknown(err) != nil {
			return err
		}
		if !isDone {
			c.total.Resume = sweepProgress{}.encode(fsm.Sweep{})
			return nil
		}

		if !c.onlyTrash {
			if err := c.sweepBlobs(ctx, repo); err != nil {
				return err
			}
		}
	}
	return nil
}

// purgeUnneeded purges the images that a sweep of the repository would remove, unless they are needed. It reports
// whether it has reached the last one before the step ended.
func (c *collection) purgeUnneeded(ctx context.Context, repo oci.Repo) (isDone bool, _ error) {
	keeper := c.builds.newKeeper()

	for candidate, err := range c.state.Collectable(repo) {
		if err != nil {
			return false, err
		}
		if !c.selects(candidate) {
			continue
		}

		image := Reference{Repo: repo, Digest: candidate.Digest}
		err = c.purgeIf(ctx, image, func() error { return c.checkUnneeded(ctx, keeper, image) })

		_, isListedAgain := errors.AsType[*fsm.ReferencedError](err)
		switch {
		case isListedAgain || IsUnknown(err) || errors.Is(err, errNeededAgain):
		case isRefusedPurge(err):
			c.noteKept(KeptImage{Image: image, Why: fmt.Sprintf("it couldn't be purged (%v)", err)})
		case err != nil:
			return false, err
		default:
			c.total.Removed++
			if c.step.isOverAt(time.Now()) {
				return false, nil
			}
		}
	}
	return true, nil
}

// sweeps reports whether the collection's sweep would remove an image.
func (c *collection) sweeps(image fsm.Leased) bool {
	if c.onlyTrash {
		return image.IsInTrash
	}
	return image.Digest != "" && !image.StaysWithSubject
}

// selects is like sweeps, but for the purges that replace the sweep. Purging the image of a deleted tag points that tag
// at its previous image, which nobody has put into the trash.
func (c *collection) selects(image fsm.Leased) bool {
	return c.sweeps(image) && (!c.onlyTrash || !image.IsSubstitute)
}

// isRefusedPurge reports whether an error concerns only the image that was to be purged.
func isRefusedPurge(err error) bool {
	_, isRefusal := errors.AsType[*RequestError](err)
	return isRefusal || errors.Is(err, fsm.ErrTooManyTags) || errors.Is(err, fsm.ErrDeletesImmutable)
}

// purgeIf purges an image, unless check fails on the latest state. A purge would also remove a tag that a client has
// just given to the image, so the state machine refuses it if any tag of the repository has moved since the check.
func (c *collection) purgeIf(ctx context.Context, image Reference, check func() error) error {
	if err := check(); err != nil {
		return err
	}

	cmd, err := c.restrict(c.caller, fsm.Purge{Repo: image.Repo, Digest: image.Digest})
	if err != nil {
		return err
	}

	restricted, ok := cmd.(fsm.Restricted)
	if !ok {
		restricted = fsm.Restricted{Command: cmd}
	}

	for range maxPurgeAttempts {
		_, events, err := c.state.Events(0, 0)
		if err != nil {
			return err
		}
		restricted.FirstEvent = events.Last + 1

		if _, err := c.log.ProposeWhile(ctx, c.caller, restricted, check); !errors.Is(err, fsm.ErrConditionFailed) {
			return err
		}
	}
	return refuse(Conflict, "its repository keeps changing; try again")
}

// checkUnneeded returns errNeededAgain unless an image may be purged, together with all that only it keeps.
func (c *collection) checkUnneeded(ctx context.Context, keeper *buildKeeper, image Reference) error {
	current, err := c.state.Leased(image.Repo, image.Digest)
	if err != nil {
		return err
	}

	lists, err := InUseLists(c.state)
	if err != nil {
		return err
	}

	holdsImageInUse, err := c.holdersInUse(lists, image.Repo)
	if err != nil {
		return err
	}

	isHolder := func(part fsm.Part) bool { return holdsImageInUse[part.Digest] }
	if !c.selects(current) || holdsImageInUse[image.Digest] || slices.ContainsFunc(current.Parts, isHolder) {
		return errNeededAgain
	}
	if keeper.needOf(ctx, current, c.survivorsIn(lists, image.Repo)).exists() {
		return errNeededAgain
	}
	return nil
}

// holdersInUse returns the untagged manifests that are in use, and those whose removal would take one of them along:
// the manifests that reference them, and their subjects. It returns errNeededAgain if a list reports a blob that only a
// lease keeps, because that may belong to any image.
func (c *collection) holdersInUse(lists []InUseList, repo oci.Repo) (map[digest.Digest]bool, error) {
	inUse, err := c.untaggedInUse(lists, repo)
	if err != nil {
		return nil, err
	}

	var queue []digest.Digest
	for _, kept := range inUse {
		if !c.inspector.Has(repo, kept.Image.Digest) {
			return nil, errNeededAgain
		}
		queue = append(queue, kept.Image.Digest)
	}

	holders := make(map[digest.Digest]bool)
	for ; len(queue) > 0; queue = queue[1:] {
		d := queue[0]
		if d == "" || holders[d] {
			continue
		}
		holders[d] = true

		_, subject, err := c.state.ReferencesOf(repo, d)
		if IgnoreUnknown(err) != nil {
			return nil, err
		}

		// One parent is enough to keep a manifest.
		parent, err := c.state.NewestParent(repo, d)
		if err != nil {
			return nil, err
		}
		queue = append(queue, subject, parent)
	}
	return holders, nil
}

// sweepBlobs removes the blobs of a spared repository that no manifest references, such as those of a broken push.
func (c *collection) sweepBlobs(ctx context.Context, repo oci.Repo) error {
	checkNoneInUse := func() error {
		lists, err := InUseLists(c.state)
		if err != nil {
			return err
		}

		_, err = c.holdersInUse(lists, repo)
		return err
	}
	submit := func(batch fsm.SweepBatch) (fsm.Result, error) {
		return c.log.ProposeWhile(ctx, c.caller, batch, checkNoneInUse)
	}

	sweep := fsm.Sweep{Repo: repo, Before: c.state.AppliedIndex() + 1}
	for from := fsm.BlobsPosition(); len(from) > 0; {
		batch, err := sweepBatch(submit, sweep, from)
		if errors.Is(err, errNeededAgain) {
			return nil
		}
		if err != nil {
			return IgnoreUnknown(err)
		}

		c.total.Removed += batch.Swept.Removed
		c.total.Freed += batch.Swept.Freed
		from = batch.Next
	}
	return nil
}
