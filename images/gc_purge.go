package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/late"
	"pier/internal/oci"
)

// maxPurgedLayers limits how many layers of a purged image are checked for other uses.
const maxPurgedLayers = 20_000

// maxPurgedAttestations exceeds the platforms of a real image. Each attestation takes a command of its own.
const maxPurgedAttestations = 32

// Collected describes what a garbage collection has removed from the state. Each node removes the files separately.
type Collected struct {
	Removed int   // the number of manifests, blobs and other records
	Freed   int64 // the size of the removed blobs in bytes, counting each blob once
	// Shared lists the layers of a purged image that remain, because other images use them. SharedInRepo lists the
	// subset that remains in the same repository.
	Shared       []digest.Digest
	SharedInRepo []digest.Digest
	// Blocked is set if the purged image was mirrored, and won't be fetched from its upstream again.
	Blocked bool
	// Kept names the first few untagged images that were left because they are still needed, and KeptCount counts all.
	Kept      []KeptImage
	KeptCount int
	// Resume is set if a Step ended before the work was done.
	Resume string
}

// Collect removes unreferenced content at once, without waiting for its grace period to end. An empty repo stands for
// all repositories. Untagged images that are in use stay, and so do the builds from which a platform borrows; see
// gc_one_by_one.go. Collect returns fsm.ErrNameUnknown if the repository doesn't exist, and fsm.ErrHeld during a
// backup. A cluster that is too old to spare single images returns a *RequestError instead.
func (r *Repositories) Collect(
	ctx context.Context, caller propose.Caller, repo oci.Repo, onlyTrash bool, step Step,
) (Collected, error) {
	progress, err := parseSweepProgress(step.Resume)
	if err != nil {
		return Collected{}, err
	}

	// The admin of one repository must not be able to make the node read its whole state again and again.
	err = r.state.WaitChecked(ctx)
	if repo == "" {
		err = step.checkState(ctx, r.state)
	}
	if err != nil {
		return Collected{}, err
	}

	// A follower that lags behind may not know yet that an image is in use, or has lost its tag.
	if err := r.log.WaitLatest(ctx, caller); err != nil {
		return Collected{}, err
	}

	lists, err := InUseLists(r.state)
	if err != nil {
		return Collected{}, err
	}

	selected, err := r.selectRepositories(repo)
	if err != nil {
		return Collected{}, err
	}

	run := &collection{Repositories: r, caller: caller, onlyTrash: onlyTrash, step: step}
	var attestations []Reference

	for _, name := range selected {
		if err := run.findNeeded(ctx, lists, name); err != nil {
			return Collected{}, err
		}

		if onlyTrash {
			own, err := r.attestationsInTrash(name)
			if err != nil {
				return Collected{}, err
			}
			attestations = append(attestations, own...)
		}
	}

	if !progress.hasBegun() {
		if err := run.collectSpared(ctx); err != nil {
			return run.total, err
		}
	}

	if run.total.Resume == "" {
		guard := inUseGuard{collection: run}
		submit := func(batch fsm.SweepBatch) (fsm.Result, error) { return guard.submit(ctx, batch) }
		if err := r.sweepAllWith(ctx, submit, fsm.Sweep{Repo: repo, Trash: onlyTrash}, step, &run.total); err != nil {
			return run.total, err
		}
	}

	err = r.purgeUnlisted(ctx, caller, repo, attestations, &run.total)
	return run.total, err
}

// inUseGuard keeps the sweep of an immediate garbage collection from removing an image that has come into use.
type inUseGuard struct {
	*collection

	before  uint64 // the Sweep.Before of the current round
	checked uint64 // the generation of the newest list that has been checked in this round
}

// submit proposes one batch of the sweep, without the repositories that have to be spared by then.
func (g *inUseGuard) submit(ctx context.Context, batch fsm.SweepBatch) (fsm.Result, error) {
	for {
		var cmd fsm.Command = batch
		if len(g.spared) > 0 {
			cmd = fsm.SweepExcept{Batch: batch, Except: g.spared}
		}

		result, err := g.log.ProposeWhile(ctx, g.caller, cmd, func() error { return g.check(batch.Sweep) })
		if !errors.Is(err, errNeededAgain) {
			return result, err
		}
	}
}

// check returns errNeededAgain after sparing another repository. A round spares the images that lose their tags after
// it has begun, so it has to check each version of a list only once.
func (g *inUseGuard) check(sweep fsm.Sweep) error {
	if sweep.Before != g.before {
		g.before = sweep.Before
		g.checked = 0
	}

	lists, err := InUseLists(g.state)
	if err != nil {
		return err
	}

	newest := g.checked
	for _, list := range lists {
		if list.Generation <= g.checked {
			continue
		}
		if err := g.checkList(list, sweep.Repo); err != nil {
			return err
		}
		newest = max(newest, list.Generation)
	}

	g.checked = newest
	return nil
}

// checkList checks one list for one repository, or for all repositories if scope is empty.
func (g *inUseGuard) checkList(list InUseList, scope oci.Repo) error {
	for repo := range list.Digests {
		isSwept := (scope == "" || scope == repo) && !slices.Contains(g.spared, repo)
		if !isSwept {
			continue
		}

		inUse, err := g.untaggedInUse([]InUseList{list}, repo)
		if err != nil {
			return err
		}
		if len(inUse) > 0 {
			return cmp.Or(g.spare(repo, inUse), errNeededAgain)
		}
	}
	return nil
}

// selectRepositories returns repo, or all repositories if repo is empty.
func (r *Repositories) selectRepositories(repo oci.Repo) ([]oci.Repo, error) {
	if repo != "" {
		return []oci.Repo{repo}, nil
	}

	var all []oci.Repo
	for name, err := range r.state.AllRepositories("", "") {
		if err != nil {
			return nil, err
		}
		all = append(all, name)
	}
	return all, nil
}

// attestationsInTrash returns the BuildKit attestations that only the builds in a repository's trash list.
func (r *Repositories) attestationsInTrash(repo oci.Repo) ([]Reference, error) {
	var attestations []Reference
	var after string

	for {
		items, next, err := r.state.Trash(repo, after, sweepBatchSize)
		if err != nil {
			return nil, err
		}

		for _, deleted := range items {
			own, err := r.state.OwnAttestations(repo, deleted.Digest, maxPurgedAttestations)
			if err != nil {
				return nil, err
			}
			for _, d := range own {
				attestations = append(attestations, Reference{Repo: repo, Digest: d})
			}
		}

		if next == "" {
			return attestations, nil
		}
		after = next
	}
}

// purgeUnlisted purges those of the attestations whose builds are gone, with their layers. Provenance can include a
// build's arguments, and a sweep keeps it if another build has the same platform. An empty scope stands for all
// repositories.
func (r *Repositories) purgeUnlisted(
	ctx context.Context, caller propose.Caller, scope oci.Repo, attestations []Reference, total *Collected,
) error {
	if len(attestations) == 0 {
		return nil
	}

	// A step can end after the tags have left the trash, and the next one wouldn't find their builds.
	revoked := fsm.Sweep{Repo: scope, Revoked: true}
	if total.Resume != "" {
		if err := r.sweepAll(ctx, caller, revoked, Step{}, total); err != nil {
			return err
		}
	}

	purged := 0
	for _, attestation := range attestations {
		index, err := r.state.NewestParent(attestation.Repo, attestation.Digest)
		if err != nil {
			return err
		}

		isRestorable, err := r.state.HasDeletedParent(attestation.Repo, attestation.Digest)
		if err != nil {
			return err
		}
		if index != "" || isRestorable || !r.inspector.Has(attestation.Repo, attestation.Digest) {
			continue
		}

		_, err = r.commit(ctx, caller, fsm.Purge{Repo: attestation.Repo, Digest: attestation.Digest})
		if IgnoreUnknown(err) != nil {
			return fmt.Errorf("the attestation %s of a removed build remains; purge it: %w", attestation, err)
		}
		purged++
	}
	if purged == 0 {
		return nil
	}

	total.Removed += purged
	return r.sweepAll(ctx, caller, revoked, Step{}, total)
}

// Purge permanently removes an image from a repository or its trash, together with the layers that no other image uses.
// Purge fails whenever the fsm.Purge command does.
func (r *Repositories) Purge(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest,
) (Collected, error) {
	layers, err := r.state.LayersOf(repo, d, maxPurgedLayers)
	if err != nil {
		return Collected{}, err
	}

	attestations, err := r.state.OwnAttestations(repo, d, maxPurgedAttestations)
	if err != nil {
		return Collected{}, err
	}

	// A mirrored image is blocked before it is removed, so a refusal has to come first.
	purge := fsm.Purge{Repo: repo, Digest: d}
	if _, err := r.restrict(caller, purge); err != nil {
		return Collected{}, err
	}

	blocked, err := r.gate.mirrors().Purge(ctx, caller, repo, d, func(ctx context.Context) error {
		_, err := r.commit(ctx, caller, purge)
		return err
	})
	if err != nil {
		return Collected{}, err
	}

	collected := Collected{Removed: 1, Blocked: blocked}

	// Provenance can include the build's arguments. The sweep would keep it if another build has the same platform.
	// A client that has left couldn't repeat this step, because the image is gone.
	for _, attestation := range attestations {
		_, err := r.commit(late.Finish(ctx), caller, fsm.Purge{Repo: repo, Digest: attestation})
		if IgnoreUnknown(err) != nil {
			return collected, fmt.Errorf("the image is gone, but its attestation %s remains; purge that too: %w",
				attestation, err)
		}
		collected.Removed++
	}

	if err := r.sweepAll(ctx, caller, fsm.Sweep{Repo: repo, Revoked: true}, Step{}, &collected); err != nil {
		return collected, err
	}

	for _, layer := range layers {
		if _, err := r.state.BlobByDigest(layer); err == nil {
			collected.Shared = append(collected.Shared, layer)
		}
		if _, err := r.state.Blob(repo, layer); err == nil {
			collected.SharedInRepo = append(collected.SharedInRepo, layer)
		}
	}
	return collected, nil
}

// ReclaimableDay says how many bytes garbage collection will free on one day, unless clients use the content first.
type ReclaimableDay struct {
	When  time.Time
	Bytes int64
	// Largest is the repository that frees the most bytes on that day.
	Largest oci.Repo
}

// Reclaimable returns the upcoming garbage collections in the repositories that the viewer may pull, including deleted
// repositories, sorted by time. Unless repo is empty, only the repositories with that name count. Reclaimable returns
// fsm.ErrNameUnknown if there are none, and fails if ctx ends.
func (c *Catalog) Reclaimable(ctx context.Context, viewer Viewer, repo oci.Repo) ([]ReclaimableDay, error) {
	upcoming, err := c.state.ReclaimableBySweep(ctx, repo, viewer.MayPull)
	if err != nil {
		return nil, err
	}

	var days []ReclaimableDay
	var date time.Time
	bytesByRepo := make(map[oci.Repo]int64)

	for _, amount := range upcoming {
		if amount.Bytes == 0 {
			continue
		}

		if next := amount.When.Truncate(24 * time.Hour); !next.Equal(date) {
			date = next
			days = append(days, ReclaimableDay{})
			clear(bytesByRepo)
		}

		day := &days[len(days)-1]
		day.When = amount.When
		day.Bytes += amount.Bytes

		bytesByRepo[amount.Repo] += amount.Bytes
		if bytesByRepo[amount.Repo] > bytesByRepo[day.Largest] {
			day.Largest = amount.Repo
		}
	}

	return days, nil
}
