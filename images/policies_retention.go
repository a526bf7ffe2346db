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
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/retention"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// retentionBatch is how many repositories or tags retention examines at a time. Pushes have to wait while a batch
// of tags is deleted.
const retentionBatch = 250

// retentionTimePerTeam is how long one run may work on the repositories of a top-level namespace. The hourly run holds
// up garbage collection and the retention of all other teams.
const retentionTimePerTeam = 10 * time.Minute

var errRetentionTimeout = errors.New("its namespace has used up its time in this run")

// RetentionResult says what one run of the retention policies has done.
type RetentionResult struct {
	// Deleted counts the deleted tags.
	Deleted int
	// Failed counts the repositories that the run couldn't finish. The node's log has the reasons.
	Failed int
	// Resume is the repository with which the next step begins, or empty if the run is complete.
	Resume string

	lastFailure error // the error of the last repository that Failed counts
}

// retentionRun applies the retention policies once, or takes one step of doing so.
//
// Any node may do that at any time, even beside another run, because each batch of deletions is confirmed against the
// latest state. A leader that was deposed during its hourly run therefore does no harm.
type retentionRun struct {
	*collector
	step  Step
	total RetentionResult

	// silent names the nodes whose recent pulls are unknown, and ignored those whose pulls the run does without.
	silent, ignored []string

	// spentByTeam is how long the run has worked on each top-level namespace, and deadline is when the time of the
	// current repository's namespace ends.
	spentByTeam map[pattern.Namespace]time.Duration
	deadline    time.Time
}

// apply deletes the tags that retention policies don't keep. A failure in one repository is logged, and doesn't stop
// the others. It adds what it has done to r.total, and stops early if ctx or the step ends.
func (r *retentionRun) apply(ctx context.Context) error {
	policies, err := r.state.Policies()
	if err != nil {
		return err
	}

	hasRetention := func(policy fsm.PolicyUse) bool { return policy.HasRetention() }
	if !slices.ContainsFunc(policies, hasRetention) {
		return nil
	}

	if err := r.step.checkState(ctx, r.state); err != nil {
		return err
	}

	r.spentByTeam = make(map[pattern.Namespace]time.Duration)

	after := r.step.Resume
	for ctx.Err() == nil {
		repos, more, err := r.state.Repositories("", after, retentionBatch)
		if err != nil {
			return err
		}

		if r.step.Resume != "" && after == r.step.Resume {
			repos = slices.Insert(repos, 0, oci.Repo(r.step.Resume))
		}

		if err := r.applyToBatch(ctx, repos); err != nil {
			return err
		}

		if !more || r.total.Resume != "" {
			break
		}
		after = string(repos[len(repos)-1])
	}
	return ctx.Err()
}

// applyToBatch applies retention to several repositories.
func (r *retentionRun) applyToBatch(ctx context.Context, repos []oci.Repo) error {
	// The hourly run keeps this node from making its periodic reports.
	if err := r.leases.ReportPulls(ctx); err != nil {
		return err
	}

	// These lists only select the candidates, which are confirmed with the latest lists.
	lists, err := InUseLists(r.state)
	if err != nil {
		return err
	}

	for i, repo := range repos {
		if i > 0 && r.step.isOverAt(time.Now()) {
			r.total.Resume = string(repo)
			return nil
		}

		err := r.applyInTime(ctx, repo, lists)
		if r.total.Resume != "" || ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, model.ErrUnavailable) {
			return err // The other repositories would fail too, each after a long wait.
		}
		if err != nil && !IsUnknown(err) {
			r.total.Failed++
			r.total.lastFailure = fmt.Errorf("repository %s: %w", repo, err)
			r.logFailure(ctx, "can't apply the retention policy of a repository", err, "repository", repo)
		}
	}
	return nil
}

// applyInTime applies retention to one repository, and charges the time to its team. It starts again if the policy
// changes, but only once, because an owner can keep changing it.
func (r *retentionRun) applyInTime(ctx context.Context, repo oci.Repo, lists []InUseList) error {
	team := pattern.TopLevel(string(repo))
	began := time.Now()
	r.deadline = began.Add(retentionTimePerTeam - r.spentByTeam[team])

	err := r.applyTo(ctx, repo, lists)
	if errors.Is(err, errPolicyChanged) {
		err = r.applyTo(ctx, repo, lists)
	}

	r.spentByTeam[team] += time.Since(began)
	return err
}

// checkTime returns errRetentionTimeout if the team of the current repository has no time left.
func (r *retentionRun) checkTime() error {
	if time.Now().After(r.deadline) {
		return errRetentionTimeout
	}
	return nil
}

// maxExaminedIndexes bounds the search for an index that lists an image.
const maxExaminedIndexes = 100

// ReadForRetention reads what retention.Decide needs to know about a repository, with the newest tag first. It fails if
// ctx ends or the state can't be read, and with fsm.ErrNameUnknown if the repository doesn't exist. Decide keeps tags
// once ctx has ended, so check ctx again before you rely on its result.
func ReadForRetention(
	ctx context.Context, state *fsm.State, lists []InUseList, repo oci.Repo,
) (retention.Repository, error) {
	info, err := state.RepoInfo(repo)
	if err != nil {
		return retention.Repository{}, err
	}

	// Paging by time could miss a tag, which would then no longer protect the other tags of its image.
	tags := make([]retention.Tag, 0, info.Tags+retentionBatch) // Some tags may be pushed in the meantime.
	digests := make(retention.Interner[digest.Digest])
	for tag, err := range state.AllTagsByName(repo) {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return retention.Repository{}, err
		}

		tag.Digest = digests.Intern(tag.Digest)
		tags = append(tags, retention.NewTag(tag))
	}
	slices.SortFunc(tags, retention.Tag.CompareByAge)

	return describeForRetention(ctx, state, lists, repo, tags)
}

// describeForRetention is like ReadForRetention, for tags that the caller has read.
func describeForRetention(
	ctx context.Context, state *fsm.State, lists []InUseList, repo oci.Repo, tags []retention.Tag,
) (retention.Repository, error) {
	usage, err := UsageIn(state, lists, repo)
	if err != nil {
		return retention.Repository{}, err
	}

	manifests := inspect.NewReader(state, nil)
	return retention.Repository{
		Tags: tags,
		CategoryOf: func(d digest.Digest) (inspect.Category, error) {
			if err := ctx.Err(); err != nil {
				return inspect.Category{}, err
			}
			return manifests.Category(ctx, repo, d)
		},
		IsInIndex: func(d digest.Digest) bool {
			indexes, err := state.IndexesOf(repo, d, maxExaminedIndexes)
			return len(indexes) > 0 || err != nil
		},
		UsedIn: func(tag retention.Tag) string {
			if lists := usage.Of(repo, tag.Tag, tag.Digest); len(lists) > 0 {
				return lists[0].Name
			}
			return ""
		},
	}, nil
}

// applyTo applies retention to one repository. It proposes one deletion for each batch of expired tags, and returns
// errPolicyChanged if the caller has to start again.
//
// Whether a tag is kept depends on the other tags, so a step that resumes a repository reads all its tags again. Only
// the time spent deleting counts toward the end of the step, because that reading could otherwise use up every step.
func (r *retentionRun) applyTo(ctx context.Context, repo oci.Repo, lists []InUseList) error {
	start := time.Now()
	deletedBefore := r.total.Deleted

	_, rules, err := r.state.PoliciesOf(repo)
	if err != nil {
		return err
	}
	if !rules.HasRetention() {
		return nil
	}
	if err := cmp.Or(r.checkPullsKnown(rules), r.checkTime()); err != nil {
		return err
	}

	contents, err := ReadForRetention(ctx, r.state, lists, repo)
	if err != nil {
		return err
	}

	// Reading manifests is the slow part of planning, so it ends with the team's time too.
	categoryOf := contents.CategoryOf
	contents.CategoryOf = func(d digest.Digest) (inspect.Category, error) {
		if err := r.checkTime(); err != nil {
			return inspect.Category{}, err
		}
		return categoryOf(d)
	}

	plan := planRetention(repo, rules, contents)
	if err := cmp.Or(ctx.Err(), r.checkTime()); err != nil {
		return err
	}

	var deleting time.Duration
	for batch := range slices.Chunk(plan.expired, retentionBatch) {
		if r.total.Deleted > deletedBefore && r.step.isOverAt(start.Add(deleting)) {
			r.total.Resume = string(repo)
			return nil
		}
		if err := r.checkTime(); err != nil {
			return err
		}
		deletionStart := time.Now()

		if err := r.gatherRecentPulls(ctx, rules); err != nil {
			return err
		}

		// ErrManifestUnknown only means that the tags were deleted or moved in the meantime.
		err = r.deleteExpired(ctx, plan, batch)
		if err != nil && !errors.Is(err, fsm.ErrManifestUnknown) {
			return err
		}

		deleting += time.Since(deletionStart)
	}
	return ctx.Err()
}

// dependsOnPulls reports whether a pull can save a tag from the retention rules.
func dependsOnPulls(rules fsm.Policy) bool {
	return slices.ContainsFunc(rules.RetentionRules(), func(rule fsm.RetentionRule) bool { return rule.KeepUsed > 0 })
}

// checkPullsKnown returns an error if the rules depend on pulls that a node hasn't reported.
func (r *retentionRun) checkPullsKnown(rules fsm.Policy) error {
	if len(r.silent) > 0 && dependsOnPulls(rules) {
		return fmt.Errorf("keeping all tags, because the nodes %v haven't reported their recent pulls", r.silent)
	}
	return nil
}

// gatherRecentPulls has all nodes report their recent pulls, if the rules depend on them.
func (r *retentionRun) gatherRecentPulls(ctx context.Context, rules fsm.Policy) error {
	if !dependsOnPulls(rules) {
		return nil
	}

	silent, err := r.leases.gatherPullsExcept(ctx, r.ignored)
	if err != nil {
		return err
	}

	r.silent = silent
	return r.checkPullsKnown(rules)
}

// byPolicy returns the caller on whose behalf the collector deletes.
func byPolicy() propose.Caller { return propose.Internal(fsm.ByPolicy) }

// deleteExpired deletes those tags of a batch that are still expired when their deletion is sent.
func (r *retentionRun) deleteExpired(ctx context.Context, plan retentionPlan, batch []retention.Tag) error {
	remaining, err := plan.stillExpired(ctx, r.state, batch)
	if err != nil {
		return err
	}

	for len(remaining) > 0 {
		proposed := remaining

		// A tag that is gone doesn't stop the command. An earlier attempt may have deleted it, and awaits its audit record.
		isSpared := func(tag retention.Tag) bool {
			_, err := r.state.ResolveTag(plan.repo, tag.Tag)
			return !slices.Contains(remaining, tag) && !IsUnknown(err)
		}
		confirm := func() (err error) {
			remaining, err = plan.stillExpired(ctx, r.state, batch)
			if err == nil && slices.ContainsFunc(proposed, isSpared) {
				return errNeededAgain
			}
			return err
		}

		if err := r.deleteTags(ctx, plan.repo, proposed, confirm); !errors.Is(err, errNeededAgain) {
			return err
		}
		if err := r.checkTime(); err != nil {
			return err
		}
	}
	return nil
}

// deleteTags deletes tags on behalf of a retention policy, unless confirm fails, and writes them to the audit log.
func (r *retentionRun) deleteTags(
	ctx context.Context, repo oci.Repo, tags []retention.Tag, confirm func() error,
) error {
	r.logger.Info("deleting tags that the policy does not keep", "repository", repo, "tags", len(tags))

	deletion := fsm.DeleteTags{Repo: repo}
	for _, tag := range tags {
		deletion.Tags = append(deletion.Tags, fsm.TagAt{Tag: tag.Tag, Digest: tag.Digest})
	}

	// The deletions get audit records of their own, instead of repeating that of a request for the run.
	result, err := r.guarded.ProposeWhile(propose.WithAuditTrail(ctx, nil), byPolicy(), deletion, confirm)
	if err != nil {
		return err
	}

	r.total.Deleted += result.(fsm.DeleteTagsResult).Deleted
	if r.audit == nil {
		return nil
	}

	// The state machine skips tags that were moved in the meantime, so these must be left out of the audit log.
	allDeleted := result.(fsm.DeleteTagsResult).Deleted == len(tags)
	var deleted []string
	for _, tag := range tags {
		_, err := r.state.ResolveTag(repo, tag.Tag)
		if allDeleted || err != nil {
			deleted = append(deleted, string(tag.Tag))
		}
	}

	r.audit(string(repo), deleted)
	return nil
}
