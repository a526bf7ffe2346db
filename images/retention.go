package images

import (
	"context"
	"errors"
	"slices"

	"pier/fsm"
	"pier/internal/model"
)

// retentionBatch is how many tags are looked at, and deleted, at a time.
const retentionBatch = 1000

// applyRetention deletes the tags that policies don't keep. If that fails in one repository, it logs the error and goes
// on.
func (c *collector) applyRetention(ctx context.Context) error {
	policies, err := c.state.Policies()
	if err != nil || !slices.ContainsFunc(policies, func(u fsm.PolicyUse) bool { return u.HasRetention() }) {
		return err
	}
	for after, more := "", true; more && ctx.Err() == nil; {
		var repos []fsm.Repo
		if repos, more, err = c.state.Repositories("", after, retentionBatch); err != nil {
			return err
		}
		usage, err := ReadUsage(c.state)
		if err != nil {
			return err
		}
		for _, name := range repos {
			after = string(name)
			switch err := c.applyRetentionTo(ctx, name, usage); {
			case errors.Is(err, model.ErrUnavailable):
				return err // the other repositories would fail too, each after a long wait
			case !IsUnknown(err):
				c.failed(ctx, "can't apply the retention policy of a repository", err, "repository", name)
			}
		}
	}
	return ctx.Err()
}

func (c *collector) applyRetentionTo(ctx context.Context, repo fsm.Repo, usage Usage) error {
	_, rules, err := c.state.PoliciesOf(repo)
	if err != nil || !rules.HasRetention() {
		return err
	}
	keep, err := usage.Retention(c.state, repo, rules)
	if err != nil {
		return err
	}
	for after := ""; ctx.Err() == nil; {
		tags, next, err := c.state.TagsByTime(repo, after, retentionBatch)
		if err != nil {
			return err
		}
		old := fsm.DeleteTags{Repo: repo}
		for _, t := range tags {
			if kept, _ := keep.Keeps(t); !kept {
				old.Tags = append(old.Tags, fsm.TagAt{Tag: t.Tag, Digest: t.Digest})
			}
		}
		if len(old.Tags) > 0 {
			err = c.deleteTags(ctx, old)
		}
		if err != nil && !errors.Is(err, fsm.ErrManifestUnknown) || next == "" {
			return err
		}
		after = next
	}
	return ctx.Err()
}

// deleteTags deletes tags in the name of a policy, and reports them to the audit log.
func (c *collector) deleteTags(ctx context.Context, old fsm.DeleteTags) error {
	c.logger.Info("deleting tags that the policy does not keep", "repository", old.Repo, "tags", len(old.Tags))
	answer, err := c.log.Propose(ctx, fsm.Guarded{Access: fsm.AnyAccess, By: fsm.ByPolicy, Command: old})
	if err != nil || c.audit == nil {
		return err
	}
	all := answer.(fsm.DeleteTagsAnswer).Deleted == len(old.Tags)
	var deleted []string
	for _, t := range old.Tags {
		if _, err := c.state.ResolveTag(old.Repo, t.Tag); all || err != nil { // a tag that was moved meanwhile stays
			deleted = append(deleted, string(t.Tag))
		}
	}
	c.audit(string(old.Repo), deleted)
	return nil
}
