package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

const (
	// maxSweepRounds limits how many times a requested sweep is repeated. While clients are pushing, every round may
	// find layers that have just arrived.
	maxSweepRounds = 10
	// maxPurgedLayers limits how many layers of a purged image are checked for other uses.
	maxPurgedLayers = 20_000
)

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
}

// Collect removes unreferenced content at once, without waiting for its grace period to end. An empty repo stands for
// all repositories. Collect returns fsm.ErrNameUnknown if the repository doesn't exist, and fsm.ErrHeld during a
// backup. It returns a *RequestError if an untagged image is in use, because only the grace period protects such an
// image, unless it is pinned.
func (r *Repositories) Collect(ctx context.Context, caller Caller, repo fsm.Repo, onlyTrash bool) (Collected, error) {
	usage, err := ReadUsage(r.state)
	if err != nil {
		return Collected{}, err
	}

	untagged, err := usage.Untagged(r.state, repo)
	if err != nil {
		return Collected{}, err
	}

	for _, image := range untagged {
		reasons, err := r.state.WhyIn(image.Repo, image.Digest)
		if err != nil {
			return Collected{}, err
		}
		if slices.ContainsFunc(reasons, func(reason fsm.Reason) bool { return reason.Pinned }) {
			continue
		}

		list := usage.Of(image.Repo, "", image.Digest)[0]
		return Collected{}, refuse(Conflict, "%s is in use in %s and has no tag, so this could remove it; give it a "+
			"tag, or remove the list with `pier in-use rm`", image, list.Name)
	}

	var collected Collected
	err = r.sweepAll(ctx, caller, fsm.Sweep{Repo: repo, Trash: onlyTrash}, &collected)
	return collected, err
}

// Purge permanently removes an image from a repository or its trash, together with the layers that no other image uses.
// Purge fails whenever the fsm.Purge command does.
func (r *Repositories) Purge(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest) (Collected, error) {
	layers, err := r.state.LayersOf(repo, d, maxPurgedLayers)
	if err != nil {
		return Collected{}, err
	}

	blocked, err := r.gate.mirrors().Purge(ctx, caller, repo, d, func() error {
		_, err := r.submit(ctx, caller, fsm.Purge{Repo: repo, Digest: d})
		return err
	})
	if err != nil {
		return Collected{}, err
	}

	collected := Collected{Removed: 1, Blocked: blocked}
	if err := r.sweepAll(ctx, caller, fsm.Sweep{Repo: repo, Revoked: true}, &collected); err != nil {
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

// sweepAll repeats a sweep until it removes nothing, because a layer becomes garbage only after the manifests that
// reference it are gone. It adds the results to total.
func (r *Repositories) sweepAll(ctx context.Context, caller Caller, sweep fsm.Sweep, total *Collected) error {
	for range maxSweepRounds {
		removedBefore := total.Removed

		err := r.sweepRound(ctx, caller, sweep, total)
		if errors.Is(err, fsm.ErrNameUnknown) && total.Removed > 0 {
			return nil // The repository became empty, and was removed too.
		}
		if err != nil || total.Removed == removedBefore {
			return err
		}
	}
	return nil
}

// sweepRound removes what is garbage now, in as many batches as that takes, and adds the results to total.
func (r *Repositories) sweepRound(ctx context.Context, caller Caller, sweep fsm.Sweep, total *Collected) error {
	sweep.Before = r.state.AppliedIndex() + 1

	for {
		result, err := r.submit(ctx, caller, sweep)
		if err != nil {
			return err
		}

		batch := result.(fsm.SweepResult)
		total.Removed += batch.Removed
		total.Freed += batch.Freed
		if !batch.More {
			return nil
		}
	}
}

// ReclaimableDay says how many bytes garbage collection will free on one day, unless clients use the content first.
type ReclaimableDay struct {
	When  time.Time
	Bytes int64
	// Largest is the repository that frees the most bytes on that day.
	Largest fsm.Repo

	largestBytes int64
}

// Reclaimable returns the upcoming garbage collections in the repositories that the viewer may pull, including deleted
// repositories, sorted by time. It fails if ctx ends.
func (c *Catalog) Reclaimable(ctx context.Context, viewer Viewer) ([]ReclaimableDay, error) {
	days := make(map[time.Time]ReclaimableDay)
	add := func(repo fsm.Repo, when time.Time, bytes int64) {
		date := when.UTC().Truncate(24 * time.Hour)
		day, ok := days[date]
		if !ok {
			day.When = when
		}

		day.Bytes += bytes
		if bytes > day.largestBytes {
			day.Largest = repo
			day.largestBytes = bytes
		}
		days[date] = day
	}

	err := viewer.EachRepository(ctx, "", "", func(repo fsm.Repo) (bool, error) {
		upcoming, err := c.state.Reclaimable(repo)
		for _, day := range upcoming {
			add(repo, day.When, day.Bytes)
		}
		return true, err
	})
	if err != nil {
		return nil, err
	}

	for deleted, err := range c.state.AllDeletedRepositories() {
		if err != nil {
			return nil, err
		}
		if viewer.MayPull(deleted.Repo) {
			add(deleted.Repo, deleted.Until, deleted.ImageSize)
		}
	}

	return slices.SortedFunc(maps.Values(days), func(a, b ReclaimableDay) int { return a.When.Compare(b.When) }), nil
}
