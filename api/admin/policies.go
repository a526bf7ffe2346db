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

// policies lists, changes and tests the policies for retention, immutable tags, quotas and signatures.
type policies struct {
	accessGuard
	pulls  Pulls
	images *images.Images
}

func (ps policies) routes() []route {
	return []route{
		callRoute(client.ListPolicies, latest(ps.listPolicies)),
		callRoute(client.SetPolicy, ps.setPolicy),
		callRoute(client.RemovePolicy, ps.removePolicy),
		callRoute(client.TestPolicy, ps.testPolicy),
		callRoute(client.ExplainPolicy, latest(ps.explainPolicy)),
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
		return enforced(ps.accessGuard, ps.putPolicy)(ctx, s, in)
	}
	return ps.putPolicy(ctx, s, in)
}

func (ps policies) putPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	cmd, err := policyCommand(in)
	if err == nil {
		err = ps.images.Signers.CheckPolicy(cmd)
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
		err = ps.images.Signers.CheckPolicy(cmd)
	}
	if err != nil {
		return client.PolicyEffect{}, err
	}
	return ps.effect(ctx, s, change, true)
}

// effect describes how a change of a policy affects the rules for its pattern, and the existing tags. For a dry run,
// it also lists the tags.
func (ps policies) effect(
	ctx context.Context, s *access.Session, change fsm.PolicyAnswer, dryRun bool,
) (client.PolicyEffect, error) {
	before, _, err := ps.state.PoliciesWith(change.Was, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	after, _, err := ps.state.PoliciesWith(change.Now, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	// Once the change has been made, a failed forecast must not make the call fail.
	forecast, err := ps.images.Forecast(ctx, s, change.Now, dryRun)
	if err != nil && dryRun {
		return client.PolicyEffect{}, err
	}

	return client.PolicyEffect{
		RuleChange: client.CompareRules(clientPolicies(before), clientPolicies(after)),
		Tags:       forecast.Tags,
		Deletes:    forecast.Deletes,
		Checked:    forecast.Checked,
		Blocks:     forecast.Blocks,
		Incomplete: forecast.Incomplete || err != nil,
		Results:    convertAll(forecast.Decisions, clientDecision),
		Unsigned:   convertAll(forecast.Unsigned, clientUnsignedTag),
		Inversions: convertAll(forecast.Inversions, clientInversion),
	}, nil
}

func clientDecision(decision images.Decision) client.PolicyResult {
	return client.PolicyResult{
		Repository: string(decision.Repo),
		Tag:        string(decision.Tag),
		Pushed:     decision.Pushed,
		Pulled:     decision.Pulled,
		Keep:       decision.Keep,
		Reason:     decision.Reason,
	}
}

func clientUnsignedTag(tag images.UnsignedTag) client.UnsignedTag {
	return client.UnsignedTag{
		Repository:   string(tag.Image.Repo),
		Tag:          string(tag.Image.Tag),
		Verification: clientVerification(tag.Image.Digest, tag.Verdict, tag.Rule),
	}
}

func clientInversion(inversion images.Inversion) client.Inversion {
	return client.Inversion{
		Repository: string(inversion.Repo),
		Deleted:    string(inversion.Deleted),
		Kept:       string(inversion.Kept),
	}
}

// rulesAfterRename returns how a new name changes the rules for a repository.
func (rs Repositories) rulesAfterRename(in client.RepositoryRequest) (client.RuleChange, error) {
	was, _, wasErr := rs.state.PoliciesOf(fsm.Repo(in.Repository))
	now, _, err := rs.state.PoliciesOf(fsm.Repo(in.To))
	return client.CompareRules(clientPolicies(was), clientPolicies(now)), errors.Join(wasErr, err)
}
