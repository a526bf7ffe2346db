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
	"pier/images/retention"
	"pier/internal/model"
	"pier/internal/oci"
)

// retentionBatch is how many repositories or tags retention examines at a time. Pushes have to wait while a batch
// of tags is deleted.
const retentionBatch = 250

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

// applyRetention deletes the tags that retention policies don't keep. A failure in one repository is logged, and
// doesn't stop the others. It adds what it has done to total, and stops early if ctx or the step ends.
func (c *collector) applyRetention(ctx context.Context, step Step, total *RetentionResult) error {
	policies, err := c.state.Policies()
	if err != nil {
		return err
	}

	hasRetention := func(policy fsm.PolicyUse) bool { return policy.HasRetention() }
	if !slices.ContainsFunc(policies, hasRetention) {
		return nil
	}

	if err := step.checkState(ctx, c.state); err != nil {
		return err
	}

	after := step.Resume
	for ctx.Err() == nil {
		repos, more, err := c.state.Repositories("", after, retentionBatch)
		if err != nil {
			return err
		}

		if step.Resume != "" && after == step.Resume {
			repos = slices.Insert(repos, 0, oci.Repo(step.Resume))
		}

		if err := c.applyRetentionToBatch(ctx, repos, step, total); err != nil {
			return err
		}

		if !more || total.Resume != "" {
			break
		}
		after = string(repos[len(repos)-1])
	}
	return ctx.Err()
}

// applyRetentionToBatch applies retention to several repositories. The images in use are read once per batch, so that a
// long run notices new reports without reading them for every repository.
func (c *collector) applyRetentionToBatch(
	ctx context.Context, repos []oci.Repo, step Step, total *RetentionResult,
) error {
	// The hourly run keeps this node from making its periodic reports.
	if err := c.leases.ReportPulls(ctx); err != nil {
		return err
	}

	lists, err := InUseLists(c.state)
	if err != nil {
		return err
	}

	for i, repo := range repos {
		if i > 0 && step.isOverAt(time.Now()) {
			total.Resume = string(repo)
			return nil
		}

		err := c.applyRetentionTo(ctx, repo, lists, step, total)
		if total.Resume != "" || ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, model.ErrUnavailable) {
			return err // The other repositories would fail too, each after a long wait.
		}
		if err != nil && !IsUnknown(err) {
			total.Failed++
			total.lastFailure = fmt.Errorf("repository %s: %w", repo, err)
			c.logFailure(ctx, "can't apply the retention policy of a repository", err, "repository", repo)
		}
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
	usage, err := UsageIn(state, lists, repo)
	if err != nil {
		return retention.Repository{}, err
	}

	// A missed tag would no longer protect the other tags of its image.
	var tags []fsm.TagInfo
	for tag, err := range state.AllTagsByName(repo) {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return retention.Repository{}, err
		}
		tags = append(tags, tag)
	}
	slices.SortFunc(tags, fsm.TagInfo.CompareByAge)

	manifests := inspect.NewReader(state, nil)
	return retention.Repository{
		Tags: tags,
		IsBuildCache: func(d digest.Digest) (bool, error) {
			if err := ctx.Err(); err != nil {
				return false, err
			}
			return manifests.IsBuildCache(repo, d)
		},
		IsInIndex: func(d digest.Digest) bool {
			indexes, err := state.IndexesOf(repo, d, maxExaminedIndexes)
			return len(indexes) > 0 || err != nil
		},
		UsedIn: func(tag fsm.TagInfo) string {
			if lists := usage.Of(repo, tag.Tag, tag.Digest); len(lists) > 0 {
				return lists[0].Name
			}
			return ""
		},
	}, nil
}

// applyRetentionTo applies retention to one repository. It proposes one deletion for each batch of expired tags.
//
// Whether a tag is kept depends on the other tags, so a step that resumes a repository reads all its tags again. Only
// the time spent deleting counts toward the end of the step, because that reading could otherwise use up every step.
func (c *collector) applyRetentionTo(
	ctx context.Context, repo oci.Repo, lists []InUseList, step Step, total *RetentionResult,
) error {
	start := time.Now()
	deletedBefore := total.Deleted

	_, rules, err := c.state.PoliciesOf(repo)
	if err != nil {
		return err
	}
	if !rules.HasRetention() {
		return nil
	}

	dependsOnPulls := func(rule fsm.RetentionRule) bool { return rule.KeepUsed > 0 }
	if len(step.silentNodes) > 0 && slices.ContainsFunc(rules.RetentionRules(), dependsOnPulls) {
		return fmt.Errorf("keeping all tags, because the nodes %v haven't reported their recent pulls", step.silentNodes)
	}

	contents, err := ReadForRetention(ctx, c.state, lists, repo)
	if err != nil {
		return err
	}

	expired := expiredTags(contents, rules)
	if err := ctx.Err(); err != nil {
		return err
	}

	var deleting time.Duration
	for batch := range slices.Chunk(expired, retentionBatch) {
		if total.Deleted > deletedBefore && step.isOverAt(start.Add(deleting)) {
			total.Resume = string(repo)
			return nil
		}
		deletionStart := time.Now()

		tags, err := c.stillExpired(repo, contents, rules, batch)
		if err != nil {
			return err
		}

		// ErrManifestUnknown only means that the tags were deleted or moved in the meantime.
		err = c.deleteTags(ctx, repo, tags, total)
		if err != nil && !errors.Is(err, fsm.ErrManifestUnknown) {
			return err
		}

		deleting += time.Since(deletionStart)
	}
	return ctx.Err()
}

// expiredTags returns the tags that the retention rules don't keep.
func expiredTags(contents retention.Repository, rules fsm.Policy) []fsm.TagInfo {
	var expired []fsm.TagInfo
	for i, decision := range retention.Decide(contents, rules) {
		if !decision.Keep {
			expired = append(expired, contents.Tags[i])
		}
	}
	return expired
}

// stillExpired leaves out the tags that were pushed, pulled or made a platform of an index since they were read, which
// in a large repository can be minutes ago.
func (c *collector) stillExpired(
	repo oci.Repo, contents retention.Repository, rules fsm.Policy, expired []fsm.TagInfo,
) ([]fsm.TagAt, error) {
	var tags []fsm.TagAt
	for _, tag := range expired {
		current, err := c.state.StatTag(repo, tag.Tag)
		if errors.Is(err, fsm.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			return nil, err
		}

		isUntouched := current.Rank == tag.Rank && current.Unused >= tag.Unused
		if isUntouched && !retention.KeepsAsPlatform(contents, rules, tag.Digest) {
			tags = append(tags, fsm.TagAt{Tag: tag.Tag, Digest: tag.Digest})
		}
	}
	return tags, nil
}

// deleteTags deletes tags on behalf of a retention policy, and writes them to the audit log.
func (c *collector) deleteTags(ctx context.Context, repo oci.Repo, tags []fsm.TagAt, total *RetentionResult) error {
	if len(tags) == 0 {
		return nil
	}

	c.logger.Info("deleting tags that the policy does not keep", "repository", repo, "tags", len(tags))

	deletion := fsm.DeleteTags{Repo: repo, Tags: tags}
	result, err := c.log.Propose(ctx, fsm.Guarded{Access: fsm.AnyAccess, By: fsm.ByPolicy, Command: deletion})
	if err != nil {
		return err
	}

	total.Deleted += result.(fsm.DeleteTagsResult).Deleted
	if c.audit == nil {
		return nil
	}

	// The state machine skips tags that were moved in the meantime, so these must be left out of the audit log.
	allDeleted := result.(fsm.DeleteTagsResult).Deleted == len(tags)
	var deleted []string
	for _, tag := range tags {
		_, err := c.state.ResolveTag(repo, tag.Tag)
		if allDeleted || err != nil {
			deleted = append(deleted, string(tag.Tag))
		}
	}

	c.audit(string(repo), deleted)
	return nil
}
