package images

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// An immediate garbage collection ends all leases, and only a lease keeps an untagged image that is in use, or a build
// from which a platform borrows. The state knows neither, so each batch of the sweep names the images to spare.

const (
	// maxNamedKept is how many images Collected.Kept names.
	maxNamedKept = 10
	// maxSparedContent limits the size of a batch. A repository whose images don't fit is spared as a whole.
	maxSparedContent = 50_000
)

// KeptImage is an untagged image that an immediate garbage collection has left.
type KeptImage struct {
	Image Reference
	// Why completes a sentence that begins with "The image stays because".
	Why string
}

// findNeeded spares what the sweep would remove from a repository, although it is still needed.
func (c *collection) findNeeded(ctx context.Context, lists []InUseList, repo oci.Repo) error {
	needed, err := c.untaggedInUse(lists, repo)
	if err != nil {
		return err
	}

	holders, err := c.holdersOf(repo, needed)
	if err != nil {
		return err
	}

	isHolder := func(part fsm.Part) bool { return holders[part.Digest] }
	spared := maps.Clone(holders)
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

		// Any build of a platform in use may have its signature.
		if slices.ContainsFunc(image.Parts, isHolder) {
			spared[image.Digest] = true
			continue
		}

		if found := keeper.needOf(ctx, image, c.survivorsIn(lists, repo)); found.exists() {
			spared[image.Digest] = true
			needed = append(needed, KeptImage{Image: Reference{Repo: repo, Digest: image.Digest}, Why: found.String()})
		}
	}

	if len(needed) > 0 {
		c.spare(repo, spared, needed)
	}
	return nil
}

// sweeps reports whether the collection's sweep would remove an image.
func (c *collection) sweeps(image fsm.Leased) bool {
	switch {
	case image.IsKeptByRule && c.scope != CollectUntagged:
		return false
	case c.scope == CollectTrash:
		return image.IsInTrash
	}
	return !image.StaysWithSubject
}

// spare takes content out of the sweep for the sake of the needed images.
func (c *collection) spare(repo oci.Repo, content map[digest.Digest]bool, needed []KeptImage) {
	for _, image := range needed {
		if !c.spared[repo][image.Image.Digest] {
			c.noteKept(image)
		}
	}

	maps.Copy(content, c.spared[repo])
	c.sparedCount += len(content) - len(c.spared[repo])
	c.spared[repo] = content

	if c.sparedCount > maxSparedContent {
		c.sparedCount -= len(content)
		delete(c.spared, repo)
		c.total.Skipped = append(c.total.Skipped, repo)
	}
}

func (c *collection) noteKept(image KeptImage) {
	c.total.KeptCount++
	if len(c.total.Kept) < maxNamedKept {
		c.total.Kept = append(c.total.Kept, image)
	}
}

// untaggedInUse returns the manifests and blobs of a repository that the lists report, and that neither a tag nor a pin
// keeps.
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

// holdersOf returns the content that is in use, and the manifests whose removal would take some of it along: those that
// reference it, and its subjects.
func (c *collection) holdersOf(repo oci.Repo, inUse []KeptImage) (map[digest.Digest]bool, error) {
	var queue []digest.Digest
	for _, kept := range inUse {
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

		// One parent is enough to keep a manifest or a blob.
		parent, err := c.state.NewestParent(repo, d)
		if err != nil {
			return nil, err
		}
		queue = append(queue, subject, parent)
	}
	return holders, nil
}

// survivorsIn returns a function that accepts the platforms which clients name directly, and which a tag, a pin or the
// keep-untagged rule keeps from the sweep. To be safe, it also accepts those for which the state can't be read.
func (c *collection) survivorsIn(lists []InUseList, repo oci.Repo) func(fsm.Part) bool {
	heedsRule := c.scope != CollectUntagged
	survives := func(reason fsm.Reason) bool { return isLasting(reason) || (heedsRule && reason.KeptByRule) }

	return func(part fsm.Part) bool {
		if part.IsNamed || (heedsRule && part.IsKeptByRule) {
			return true
		}

		isReported := func(list InUseList) bool { return slices.Contains(list.Digests[repo], part.Digest) }
		if !part.IsPulled && !slices.ContainsFunc(lists, isReported) {
			return false
		}

		reasons, err := c.state.WhyIn(repo, part.Digest)
		return err != nil || slices.ContainsFunc(reasons, survives)
	}
}

// submit proposes one batch of the sweep, without what has to be spared by then.
func (c *collection) submit(ctx context.Context, batch fsm.SweepBatch) (fsm.Result, error) {
	for {
		except := fsm.SweepExcept{Batch: batch, Except: c.total.Skipped}
		for repo, content := range c.spared {
			except.Content = append(except.Content, fsm.RepoContent{Repo: repo, Digests: slices.Collect(maps.Keys(content))})
		}

		var cmd fsm.Command = except
		if len(except.Except)+len(except.Content) == 0 {
			cmd = batch
		}

		result, err := c.log.ProposeWhile(ctx, c.caller, cmd, func() error { return c.checkLists(ctx, batch.Sweep) })
		if !errors.Is(err, errNeededAgain) {
			return result, err
		}
	}
}

// checkLists returns errNeededAgain after sparing an image that has come into use. A round leaves the images alone that
// lose their tags after it has begun, so it has to check each version of a list only once.
func (c *collection) checkLists(ctx context.Context, sweep fsm.Sweep) error {
	if sweep.Before != c.round {
		c.round = sweep.Before
		c.checked = 0
	}

	lists, err := InUseLists(c.state)
	if err != nil {
		return err
	}

	newest := c.checked
	for _, list := range lists {
		if list.Generation <= c.checked {
			continue
		}

		repo, err := c.findUnspared(list, sweep.Repo)
		if err != nil {
			return err
		}
		if repo != "" {
			if err := c.findNeeded(ctx, lists, repo); err != nil {
				return err
			}
			return errNeededAgain
		}

		newest = max(newest, list.Generation)
	}

	c.checked = newest
	return nil
}

// findUnspared returns a repository from which the sweep would remove something that a list reports, or "". An empty
// scope stands for all repositories.
func (c *collection) findUnspared(list InUseList, scope oci.Repo) (oci.Repo, error) {
	for repo := range list.Digests {
		isSwept := (scope == "" || scope == repo) && !slices.Contains(c.total.Skipped, repo)
		if !isSwept {
			continue
		}

		inUse, err := c.untaggedInUse([]InUseList{list}, repo)
		if err != nil {
			return "", err
		}

		isUnspared := func(kept KeptImage) bool { return !c.spared[repo][kept.Image.Digest] }
		if slices.ContainsFunc(inUse, isUnspared) {
			return repo, nil
		}
	}
	return "", nil
}
