package images

import (
	"context"
	"errors"
	"fmt"
	"reflect"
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
		err := c.collectOneByOne(ctx, repo)
		if IgnoreUnknown(err) != nil || c.total.Resume != "" {
			return IgnoreUnknown(err)
		}
	}
	return nil
}

func (c *collection) collectOneByOne(ctx context.Context, repo oci.Repo) error {
	purger := &purger{collection: c, repo: repo, keeper: c.builds.newKeeper(), refused: make(map[digest.Digest]bool)}

	// A purge renews the lease of a deleted tag's previous image, which an earlier purge may have revoked.
	for range maxSweepRounds {
		removedBefore := c.total.Removed

		isDone, err := purger.purgeUnneeded(ctx)
		if err != nil {
			return err
		}

		// The purges have only revoked the leases of the images' parts.
		if err := c.sweepAll(ctx, c.caller, fsm.Sweep{Repo: repo, Revoked: true}, Step{}, &c.total); err != nil {
			return err
		}

		if !isDone {
			c.total.Resume = sweepProgress{}.encode(fsm.Sweep{})
			return nil
		}
		if c.total.Removed == removedBefore {
			break
		}
	}

	if c.onlyTrash {
		return purger.sweepTags(ctx)
	}
	return purger.sweepTagsAndBlobs(ctx)
}

// purger removes what a collection may remove from one spared repository.
type purger struct {
	*collection
	repo    oci.Repo
	keeper  *buildKeeper
	refused map[digest.Digest]bool // the images whose purge has failed

	// holders is the result of holdersInUse, which stays valid until a list changes or a tag moves.
	holders     map[digest.Digest]bool
	holdersAsOf []uint64
}

// purgeUnneeded purges the images that a sweep of the repository would remove, unless they are needed. It reports
// whether it has reached the last one before the step ended.
func (p *purger) purgeUnneeded(ctx context.Context) (isDone bool, _ error) {
	for candidate, err := range p.state.Collectable(p.repo) {
		if err != nil {
			return false, err
		}
		if !p.selects(candidate) || p.refused[candidate.Digest] {
			continue
		}

		image := Reference{Repo: p.repo, Digest: candidate.Digest}
		err = p.purgeIf(ctx, image, func() error { return p.checkUnneeded(ctx, image.Digest) })

		_, isListedAgain := errors.AsType[*fsm.ReferencedError](err)
		switch {
		case isListedAgain || IsUnknown(err) || errors.Is(err, errNeededAgain):
		case isRefusedPurge(err):
			p.refused[image.Digest] = true
			p.noteKept(KeptImage{Image: image, Why: fmt.Sprintf("it couldn't be purged (%v)", err)})
		case err != nil:
			return false, err
		default:
			p.total.Removed++
			if p.step.isOverAt(time.Now()) {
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
// at its previous image, which nobody has put into the trash. sweepTags removes the tag in the end.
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

	// No tag leads to the image, so it is enough that the other nodes catch up after the last purge.
	ctx = propose.WithoutWaitingForAllNodes(ctx)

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
	return refuse(Conflict, "its repository keeps changing")
}

// checkUnneeded returns errNeededAgain unless an image may be purged, together with all that only it keeps.
func (p *purger) checkUnneeded(ctx context.Context, d digest.Digest) error {
	image, err := p.state.Leased(p.repo, d)
	if err != nil {
		return err
	}

	lists, err := p.updateHolders()
	if err != nil {
		return err
	}

	isHolder := func(part fsm.Part) bool { return p.holders[part.Digest] }
	if !p.selects(image) || p.holders[d] || slices.ContainsFunc(image.Parts, isHolder) {
		return errNeededAgain
	}
	if p.keeper.needOf(ctx, image, p.survivorsIn(lists, p.repo)).exists() {
		return errNeededAgain
	}
	return nil
}

// updateHolders returns the current in-use lists, and brings p.holders up to date with them. It also returns the errors
// of holdersInUse.
func (p *purger) updateHolders() ([]InUseList, error) {
	_, events, err := p.state.Events(0, 0)
	if err != nil {
		return nil, err
	}

	lists, err := InUseLists(p.state)
	if err != nil {
		return nil, err
	}

	asOf := []uint64{events.Last}
	for _, list := range lists {
		asOf = append(asOf, list.Generation)
	}
	if slices.Equal(asOf, p.holdersAsOf) {
		return lists, nil
	}

	holders, err := p.holdersInUse(lists, p.repo)
	if err != nil {
		return nil, err
	}

	p.holders = holders
	p.holdersAsOf = asOf
	return lists, nil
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

// sweepTags removes the deleted tags, and leaves their images alone.
func (p *purger) sweepTags(ctx context.Context) error {
	for {
		batch, err := p.state.BatchOfDeletedTags(p.repo, sweepBatchSize)
		if err != nil || batch.Size == 0 {
			return err
		}

		checkUnchanged := func() error {
			current, err := p.state.BatchOfDeletedTags(p.repo, sweepBatchSize)
			if err == nil && !reflect.DeepEqual(current, batch) {
				return errNeededAgain
			}
			return err
		}

		if _, err := p.sweep(ctx, batch, checkUnchanged); err != nil && !errors.Is(err, errNeededAgain) {
			return err
		}
	}
}

// sweepTagsAndBlobs removes the deleted tags, and the blobs that no manifest references, such as those of a broken
// push. It stops if one of those blobs is in use.
func (p *purger) sweepTagsAndBlobs(ctx context.Context) error {
	sweep := fsm.Sweep{Repo: p.repo, Before: p.state.AppliedIndex() + 1}
	checkNoBlobInUse := func() error {
		_, err := p.updateHolders()
		return err
	}

	from, err := p.state.PositionAfterManifests(p.repo)
	for err == nil && len(from) > 0 {
		from, err = p.sweep(ctx, fsm.SweepBatch{Sweep: sweep, Size: sweepBatchSize, From: from}, checkNoBlobInUse)
	}

	if errors.Is(err, errNeededAgain) {
		return nil
	}
	return err
}

// sweep proposes one batch unless check fails, and returns the position of the next one, which is empty at the end.
func (p *purger) sweep(ctx context.Context, batch fsm.SweepBatch, check func() error) (next []byte, _ error) {
	result, err := p.log.ProposeWhile(ctx, p.caller, batch, check)
	if err != nil {
		return nil, err
	}

	done := result.(fsm.SweepBatchResult)
	p.total.Removed += done.Swept.Removed
	p.total.Freed += done.Swept.Freed
	return done.Next, nil
}
