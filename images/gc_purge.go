package images

import (
	"context"
	"fmt"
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
	// Skipped lists the repositories that were left as they are for the sake of such images. That happens if there
	// are tens of thousands of them.
	Skipped []oci.Repo
	// Resume is set if a Step ended before the work was done.
	Resume string
}

// Scope says what an immediate garbage collection removes.
type Scope int

const (
	// CollectUnreferenced removes the trash, and the content that only a lease keeps.
	CollectUnreferenced Scope = iota
	// CollectTrash removes only the trash.
	CollectTrash
	// CollectUntagged is like CollectUnreferenced, but also removes what the keep-untagged rule keeps.
	CollectUntagged
)

// collection holds the state of one call of Repositories.Collect.
type collection struct {
	*Repositories
	caller propose.Caller
	scope  Scope
	total  Collected

	spared      map[oci.Repo]map[digest.Digest]bool // the content that the sweep has to leave alone
	sparedCount int

	round   uint64 // the Sweep.Before of the current round
	checked uint64 // the generation of the newest in-use list that has been checked in this round
}

// Collect removes content at once, without waiting for its grace period to end. An empty repo stands for all
// repositories. Pinned images stay, and so do those in use, and the builds from which a platform borrows; see
// gc_needed.go. Collect returns fsm.ErrNameUnknown if the repository doesn't exist, and fsm.ErrHeld during a backup. A
// cluster that is too old to spare anything returns a *RequestError instead.
func (r *Repositories) Collect(
	ctx context.Context, caller propose.Caller, repo oci.Repo, scope Scope, step Step,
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

	// The sweep finds images by their leases.
	if !progress.hasBegun() && scope != CollectTrash {
		if isDone, err := r.wakeFor(ctx, caller, repo, scope, step); err != nil || !isDone {
			return Collected{Resume: progress.encode(fsm.Sweep{})}, err
		}
	}

	run := &collection{Repositories: r, caller: caller, scope: scope, spared: make(map[oci.Repo]map[digest.Digest]bool)}
	began := time.Now()

	attestations, err := run.prepare(ctx, repo)
	if err != nil {
		return Collected{}, err
	}

	// Each step has to prepare again, and would get almost nothing done if that used up its time.
	step = step.extended(time.Since(began))

	sweep := fsm.Sweep{Repo: repo, Trash: scope == CollectTrash, Untagged: scope == CollectUntagged}

	submit := func(batch fsm.SweepBatch) (fsm.Result, error) { return run.submit(ctx, batch) }
	if err := r.sweepAll(ctx, submit, sweep, step, &run.total); err != nil {
		return run.total, err
	}

	err = run.purgeUnlisted(ctx, submit, repo, attestations)
	return run.total, err
}

// wakeFor gives leases to the dormant images that a collection removes. It reports whether it has reached the last one
// before the step ended.
func (r *Repositories) wakeFor(
	ctx context.Context, caller propose.Caller, repo oci.Repo, scope Scope, step Step,
) (isDone bool, _ error) {
	waking := fsm.WakeUnprotected
	if scope == CollectUntagged {
		waking = fsm.WakeAll
	}

	for cmd, err := range r.state.DueWakings(repo, waking) {
		if err != nil {
			return false, err
		}
		if _, err := r.log.ProposeWhile(ctx, caller, cmd, func() error { return nil }); err != nil {
			return false, err
		}
		if step.isOverAt(time.Now()) {
			return false, nil
		}
	}
	return true, nil
}

// prepare finds what the sweep has to spare. If the sweep empties the trash, prepare returns the attestations that only
// the builds there list.
func (c *collection) prepare(ctx context.Context, repo oci.Repo) (attestations []Reference, _ error) {
	lists, err := InUseLists(c.state)
	if err != nil {
		return nil, err
	}

	selected, err := c.selectRepositories(repo)
	if err != nil {
		return nil, err
	}

	for _, name := range selected {
		if err := c.findNeeded(ctx, lists, name); err != nil {
			return nil, err
		}

		if c.scope == CollectTrash {
			own, err := c.attestationsInTrash(name)
			if err != nil {
				return nil, err
			}
			attestations = append(attestations, own...)
		}
	}
	return attestations, nil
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
func (c *collection) purgeUnlisted(
	ctx context.Context, submit func(fsm.SweepBatch) (fsm.Result, error), scope oci.Repo, attestations []Reference,
) error {
	if len(attestations) == 0 {
		return nil
	}

	// A step can end after the tags have left the trash, and the next one wouldn't find their builds.
	revoked := fsm.Sweep{Repo: scope, Revoked: true}
	if c.total.Resume != "" {
		if err := c.sweepAll(ctx, submit, revoked, Step{}, &c.total); err != nil {
			return err
		}
	}

	purged := 0
	for _, attestation := range attestations {
		index, err := c.state.NewestParent(attestation.Repo, attestation.Digest)
		if err != nil {
			return err
		}

		isRestorable, err := c.state.HasDeletedParent(attestation.Repo, attestation.Digest)
		if err != nil {
			return err
		}
		if index != "" || isRestorable || !c.inspector.Has(attestation.Repo, attestation.Digest) {
			continue
		}

		_, err = c.commit(ctx, c.caller, fsm.Purge{Repo: attestation.Repo, Digest: attestation.Digest})
		if IgnoreUnknown(err) != nil {
			return fmt.Errorf("the attestation %s of a removed build remains; purge it: %w", attestation, err)
		}
		purged++
	}
	if purged == 0 {
		return nil
	}

	c.total.Removed += purged
	return c.sweepAll(ctx, submit, revoked, Step{}, &c.total)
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

	submit := func(batch fsm.SweepBatch) (fsm.Result, error) {
		return r.log.ProposeWhile(ctx, caller, batch, func() error { return nil })
	}
	if err := r.sweepAll(ctx, submit, fsm.Sweep{Repo: repo, Revoked: true}, Step{}, &collected); err != nil {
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
	// Untagged is the part of Bytes that the keep-untagged rule keeps until then.
	Untagged int64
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
		if amount.Bytes == 0 || amount.When.IsZero() {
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
		if amount.Untagged {
			day.Untagged += amount.Bytes
		}

		bytesByRepo[amount.Repo] += amount.Bytes
		if bytesByRepo[amount.Repo] > bytesByRepo[day.Largest] {
			day.Largest = amount.Repo
		}
	}

	return days, nil
}

// Unused is like Reclaimable, but returns the total, which includes the images that are kept forever.
// fsm.SumUnused explains withShared. Unused reads every repository that has changed since the last call.
func (c *Catalog) Unused(
	ctx context.Context, viewer Viewer, repo oci.Repo, withShared bool,
) (fsm.UnusedSpace, error) {
	amounts, err := c.state.ReclaimableBySweep(ctx, repo, viewer.MayPull)
	return fsm.SumUnused(amounts, withShared), err
}
