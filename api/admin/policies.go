package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
)

const (
	testedTags   = 100_000 // forecast reads about this many tags
	shownResults = 1000
)

// policies lists, changes and tests the policies for retention, immutable tags, quotas and signatures.
type policies struct {
	rules
	pulls   Pulls
	signers signers
}

func (ps policies) routes() []route {
	return []route{
		answer(client.ListPolicies, latest(ps.listPolicies)),
		answer(client.SetPolicy, ps.setPolicy),
		answer(client.RemovePolicy, ps.removePolicy),
		answer(client.TestPolicy, ps.testPolicy),
		answer(client.ExplainPolicy, latest(ps.explainPolicy)),
	}
}

// policyCommand converts a request to change a policy.
func policyCommand(in client.Policy) (out fsm.PutPolicy, err error) {
	for _, name := range in.Unset {
		if !slices.Contains(client.RuleNames, name) {
			return out, invalid(fmt.Errorf("no rule %.40q; the rules are %s", name, strings.Join(client.RuleNames, ", ")))
		}
	}
	p := fsm.Policy{
		Pattern: in.Pattern, Immutable: in.Immutable, Quota: in.Quota, KeepLast: in.KeepLast,
		KeepVersions: in.KeepVersions, KeepTags: in.KeepTags, SparseIndexes: in.SparseIndexes,
		Signers: in.Signers, SignedTags: in.SignedTags,
	}
	p.Undo, p.KeepUsed, err = in.Hours()
	if err != nil {
		return out, invalid(err)
	}
	return fsm.PutPolicy{Policy: p, Unset: in.Unset}, nil
}

func clientPolicies(list []fsm.PolicyUse) []client.Policy {
	out := make([]client.Policy, 0, len(list))
	for _, p := range list {
		out = append(out, client.Policy{
			Pattern: p.Pattern, Undo: client.FormatHours(p.Undo), Immutable: p.Immutable, Quota: p.Quota, KeepLast: p.KeepLast,
			KeepVersions: p.KeepVersions, KeepUsed: client.FormatHours(p.KeepUsed), KeepTags: p.KeepTags,
			SparseIndexes: p.SparseIndexes, Signers: p.Signers, SignedTags: p.SignedTags, Used: p.Used,
		})
	}
	return out
}

func (ps policies) listPolicies(context.Context, *access.Session, client.None) ([]client.Policy, error) {
	all, err := ps.state.Policies()
	return clientPolicies(all), err
}

func (ps policies) explainPolicy(_ context.Context, _ *access.Session, in client.ListRequest) ([]client.Policy, error) {
	all, _, err := ps.state.PoliciesOf(fsm.Repo(in.Repository))
	return clientPolicies(all), err
}

func (ps policies) setPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	if len(in.Signers)+len(in.SignedTags) > 0 { // in an open registry everyone may push, and so pull unsigned images
		return enforced(ps.rules, ps.putPolicy)(ctx, s, in)
	}
	return ps.putPolicy(ctx, s, in)
}

func (ps policies) putPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	cmd, err := policyCommand(in)
	if err == nil {
		err = ps.signers.checkPolicy(cmd)
	}
	if err != nil {
		return client.PolicyEffect{}, err
	}
	answer, err := s.Propose(ctx, cmd)
	if err != nil {
		return client.PolicyEffect{}, err
	}
	return ps.effect(ctx, s, answer.(fsm.PolicyAnswer), false)
}

func (ps policies) removePolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	answer, err := s.Propose(ctx, fsm.DeletePolicy{Pattern: in.Pattern})
	if err != nil {
		return client.PolicyEffect{}, err
	}
	change := answer.(fsm.PolicyAnswer)
	removed := apierr.Printable(clientPolicies([]fsm.PolicyUse{{Policy: change.Was}})[0].Describe())
	s.Request.Object.Target = removed[:min(len(removed), maxTarget)]
	return ps.effect(ctx, s, change, false)
}

func (ps policies) testPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	cmd, err := policyCommand(in)
	if err != nil {
		return client.PolicyEffect{}, err
	}
	ps.pulls.Gather(ctx)
	if err := s.Wait(ctx, images.LatestOrStale); err != nil {
		return client.PolicyEffect{}, err
	}
	change, err := ps.state.TryPolicy(cmd)
	if err == nil {
		err = ps.signers.checkPolicy(cmd)
	}
	if err != nil {
		return client.PolicyEffect{}, err
	}
	return ps.effect(ctx, s, change, true)
}

// effect returns how a change of a policy changes the rules for its pattern, and which tags retention then deletes. If
// list is set, it also lists the tags.
func (ps policies) effect(
	ctx context.Context, s *access.Session, change fsm.PolicyAnswer, list bool,
) (client.PolicyEffect, error) {
	pattern := change.Now.Pattern
	was, _, wasErr := ps.state.PoliciesWith(change.Was, pattern)
	now, _, err := ps.state.PoliciesWith(change.Now, pattern)
	usage, usageErr := images.ReadUsage(ps.state)
	if err = errors.Join(wasErr, err, usageErr); err != nil {
		return client.PolicyEffect{}, err
	}
	out := client.PolicyEffect{
		RuleChange: client.CompareRules(clientPolicies(was), clientPolicies(now)), Results: []client.PolicyResult{},
	}
	err = s.EachRepository(ctx, pattern, "", func(name fsm.Repo) (bool, error) {
		applied, rules, err := ps.state.PoliciesWith(change.Now, string(name))
		if err == nil && (list || rules.HasRetention() || len(rules.Signers) > 0) {
			var retention *fsm.Retention
			if retention, err = usage.Retention(ps.state, name, rules); err == nil {
				err = ps.forecast(ctx, name, retention, fsm.SignerRuleOf(applied), list, &out)
			}
		}
		if errors.Is(err, fsm.ErrNameUnknown) { // it was deleted meanwhile
			err = nil
		}
		return err == nil && !out.Incomplete, err
	})
	if err != nil && !list { // the change was made, so the call must not fail
		out.Incomplete, err = true, nil
	}
	return out, err
}

// forecast adds to out what rules do with the tags of a repository.
func (ps policies) forecast(
	ctx context.Context, name fsm.Repo, retention *fsm.Retention, signed fsm.SignerRule, list bool,
	out *client.PolicyEffect,
) (err error) {
	for after, more := "", true; more; more = after != "" {
		if out.Incomplete = out.Tags >= testedTags || ctx.Err() != nil; out.Incomplete {
			break
		}
		var tags []fsm.TagInfo
		if tags, after, err = ps.state.TagsByTime(name, after, pageSize); err != nil {
			return err
		}
		for _, t := range tags {
			ps.signers.forecast(ctx, name, t, signed, out)
			keep, reason := retention.Keeps(t)
			out.Tags++
			alike := out.Tags - out.Deletes
			if !keep {
				out.Deletes++
				alike = out.Deletes
			}
			if list && alike <= shownResults {
				out.Results = append(out.Results, client.PolicyResult{
					Repository: string(name), Tag: string(t.Tag), Pushed: t.Pushed, Pulled: t.Pulled, Keep: keep,
					Reason: reason,
				})
			}
		}
	}
	if deleted, kept, found := retention.Inversion(); found && len(out.Inversions) < shownResults {
		out.Inversions = append(out.Inversions,
			client.Inversion{Repository: string(name), Deleted: string(deleted), Kept: string(kept)})
	}
	return nil
}

// RulesAfterRename returns how a new name changes the rules for a repository.
func (rs Repositories) RulesAfterRename(in client.RepositoryRequest) (client.RuleChange, error) {
	was, _, wasErr := rs.state.PoliciesOf(fsm.Repo(in.Repository))
	now, _, err := rs.state.PoliciesOf(fsm.Repo(in.To))
	return client.CompareRules(clientPolicies(was), clientPolicies(now)), errors.Join(wasErr, err)
}
