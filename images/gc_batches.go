package images

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pier/fsm"
)

const (
	// sweepBatchSize is roughly how many records one command removes. Pushes have to wait while it is applied.
	sweepBatchSize = 250
	// maxSweepRounds limits how many times a requested sweep is repeated. While clients are pushing, every round may
	// find layers that have just arrived.
	maxSweepRounds = 10
)

// sweepBatch proposes the batch of a sweep that starts at the position from.
func sweepBatch(
	submit func(fsm.SweepBatch) (fsm.Result, error), sweep fsm.Sweep, from []byte,
) (fsm.SweepBatchResult, error) {
	result, err := submit(fsm.SweepBatch{Sweep: sweep, Size: sweepBatchSize, From: from})
	if err != nil {
		return fsm.SweepBatchResult{}, err
	}

	return result.(fsm.SweepBatchResult), nil
}

// Step limits a garbage collection or a retention run to a part of its work. The zero value stands for all the work.
type Step struct {
	// Resume comes from the result of the previous step, which may have run on another node.
	Resume string
	// Until, unless it is zero, is when to stop. A step runs at least one batch.
	Until time.Time
}

// checkState returns an error unless the state can be trusted to decide what to delete. One damaged policy or in-use
// list on this node would delete images on all nodes, so the first step of a run checks the whole file again.
func (s Step) checkState(ctx context.Context, state *fsm.State) error {
	if s.Resume == "" {
		return state.Verify(ctx)
	}
	return state.WaitChecked(ctx)
}

func (s Step) isOverAt(t time.Time) bool { return !s.Until.IsZero() && t.After(s.Until) }

// extended returns a step that ends later by the given time.
func (s Step) extended(by time.Duration) Step {
	if !s.Until.IsZero() {
		s.Until = s.Until.Add(by)
	}
	return s
}

// sweepProgress says how far a requested sweep has come.
type sweepProgress struct {
	round   uint
	before  uint64 // the Sweep.Before of this round, or 0 if the round hasn't begun
	removed int    // the number of items that this round has removed
	from    []byte
}

const sweepProgressFormat = "%d-%d-%d-%q"

// encode returns the progress as text for a client, which may have access only to the sweep's repository.
func (p sweepProgress) encode(sweep fsm.Sweep) string {
	return fmt.Sprintf(sweepProgressFormat, p.round, p.before, p.removed, sweep.PublicPosition(p.from))
}

func parseSweepProgress(text string) (sweepProgress, error) {
	var p sweepProgress
	if text == "" {
		return p, nil
	}

	if _, err := fmt.Sscanf(text, sweepProgressFormat, &p.round, &p.before, &p.removed, &p.from); err != nil {
		return p, refuse(Invalid, "resume: not a value from an earlier response; omit it to start again")
	}

	return p, nil
}

// sweepAll repeats a sweep until it removes nothing, because a layer becomes garbage only after the manifests that
// reference it are gone. It proposes each batch with submit, adds the results to total, and stops early if ctx or the
// step ends.
func (r *Repositories) sweepAll(
	ctx context.Context, submit func(fsm.SweepBatch) (fsm.Result, error), sweep fsm.Sweep, step Step, total *Collected,
) error {
	progress, err := parseSweepProgress(step.Resume)
	if err != nil {
		return err
	}

	// The value comes from the client, and a round that included future leases might never end.
	progress.before = min(progress.before, r.state.AppliedIndex()+1)

	repoExisted := step.Resume != "" || total.Removed > 0

	for ctx.Err() == nil {
		if progress.before == 0 {
			progress.before = r.state.AppliedIndex() + 1
		}
		sweep.Before = progress.before

		// The first round empties the trash, and revokes the leases of everything that has to follow.
		if sweep.Trash && progress.round > 0 {
			sweep.Revoked = true
		}

		batch, err := sweepBatch(submit, sweep, progress.from)
		if errors.Is(err, fsm.ErrNameUnknown) && repoExisted {
			return nil // The repository became empty, and was removed too.
		}
		if err != nil {
			return err
		}

		repoExisted = true
		total.Removed += batch.Swept.Removed
		total.Freed += batch.Swept.Freed

		if !progress.advance(batch) {
			return nil
		}

		// A step that ended where it began would be repeated forever.
		resume := progress.encode(sweep)
		if step.isOverAt(time.Now()) && resume != step.Resume {
			total.Resume = resume
			return nil
		}
	}

	return ctx.Err()
}

func (p sweepProgress) hasBegun() bool { return p.round > 0 || p.before > 0 }

// advance moves past a batch, and reports whether another batch is needed.
func (p *sweepProgress) advance(batch fsm.SweepBatchResult) bool {
	p.removed += batch.Swept.Removed
	p.from = batch.Next
	if batch.Swept.More {
		return true
	}
	if p.removed == 0 {
		return false
	}

	*p = sweepProgress{round: p.round + 1}
	return p.round < maxSweepRounds
}
