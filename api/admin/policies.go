package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
)

// policies lists, changes and tests the policies for retention, immutable tags, quotas and signatures.
type policies struct {
	accessGuard
	mirror *mirror.Mirror
	pulls  Pulls
	images *images.Images
}

func (ps policies) routes() []route {
	return []route{
		callRoute(client.ListPolicies, latest(ps.listPolicies)),
		callRoute(client.SetPolicy, ps.setPolicy),
		callRoute(client.RemovePolicy, ps.removePolicy),
		callRoute(client.RunPolicies, ps.runPolicies),
		callRoute(client.TestPolicy, ps.testPolicy),
		callRoute(client.ExplainPolicy, latest(ps.explainPolicy)),
	}
}

// policyCommand converts a request to change a policy into a command for the state machine.
func policyCommand(in client.Policy, upstreams mirror.Upstreams) (fsm.PutPolicy, error) {
	for _, name := range in.Unset {
		if !slices.Contains(client.RuleNames, name) {
			known := strings.Join(client.RuleNames, ", ")
			return fsm.PutPolicy{}, invalid(fmt.Errorf("unknown rule %.40q; the rules are %s", name, known))
		}
	}

	// Rules can always be removed, even from a policy that never applies.
	if len(client.RulesOf(in)) > 0 {
		if err := upstreams.CheckPatterns(in.Pattern); err != nil {
			return fsm.PutPolicy{}, err
		}
	}

	undo, keepUsed, err := in.Hours()
	if err != nil {
		return fsm.PutPolicy{}, invalid(err)
	}

	policy := fsm.Policy{
		Pattern:       in.Pattern,
		Undo:          undo,
		Immutable:     in.Immutable,
		Quota:         in.Quota,
		KeepLast:      in.KeepLast,
		KeepVersions:  in.KeepVersions,
		KeepUsed:      keepUsed,
		KeepTags:      in.KeepTags,
		SparseIndexes: in.SparseIndexes,
		Signers:       in.Signers,
		SignedTags:    in.SignedTags,
	}
	return fsm.PutPolicy{Policy: policy, Unset: in.Unset}, nil
}

func clientPolicies(list []fsm.PolicyUse) []client.Policy {
	return convertAll(list, clientPolicy)
}

func clientPolicy(p fsm.PolicyUse) client.Policy {
	return client.Policy{
		Pattern:       p.Pattern,
		Undo:          client.FormatHours(p.Undo),
		Immutable:     p.Immutable,
		Quota:         p.Quota,
		KeepLast:      p.KeepLast,
		KeepVersions:  p.KeepVersions,
		KeepUsed:      client.FormatHours(p.KeepUsed),
		KeepTags:      p.KeepTags,
		SparseIndexes: p.SparseIndexes,
		Signers:       p.Signers,
		SignedTags:    p.SignedTags,
		Used:          p.Used,
	}
}

func (ps policies) listPolicies(context.Context, *access.Session, client.None) ([]client.Policy, error) {
	all, err := ps.state.Policies()
	if err != nil {
		return nil, err
	}
	return ps.withUsage(all)
}

// withUsage converts policies, and adds how much of their usage is mirrored.
func (ps policies) withUsage(list []fsm.PolicyUse) ([]client.Policy, error) {
	converted := clientPolicies(list)
	for i, policy := range converted {
		mirrored, err := ps.state.MirroredUsage(policy.Pattern)
		if err != nil {
			return nil, err
		}
		converted[i].Mirrored = mirrored
	}
	return converted, nil
}

func (ps policies) explainPolicy(_ context.Context, s *access.Session, in client.ListRequest) ([]client.Policy, error) {
	// The name can't simply be resolved, because the caller was authorized for the name in the request. Nor can it be
	// refused, because a repository may have been pushed under that name before the upstream was added.
	if err := ps.mirror.Upstreams().CheckPatterns(in.Repository); err != nil {
		s.Request.Warn(err.Error())
	}

	all, _, err := ps.state.PoliciesOf(fsm.Repo(in.Repository))
	if err != nil {
		return nil, err
	}
	return ps.withUsage(all)
}

func (ps policies) setPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	// Clients that may push can also pull unsigned images, so requiring signatures has no effect without access control.
	if in.RequiresSignatures() {
		return enforced(ps.accessGuard, ps.putPolicy)(ctx, s, in)
	}
	return ps.putPolicy(ctx, s, in)
}

func (ps policies) putPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	cmd, err := policyCommand(in, ps.mirror.Upstreams())
	if err != nil {
		return client.PolicyEffect{}, err
	}
	if err := ps.images.Signers.CheckPolicy(cmd); err != nil {
		return client.PolicyEffect{}, err
	}

	result, err := s.Propose(ctx, cmd)
	if err != nil {
		return client.PolicyEffect{}, err
	}
	return ps.effect(ctx, s, result.(fsm.PolicyResult), false)
}

func (ps policies) removePolicy(ctx context.Context, s *access.Session, in client.Policy) (client.PolicyEffect, error) {
	result, err := s.Propose(ctx, fsm.DeletePolicy{Pattern: in.Pattern})
	if err != nil {
		return client.PolicyEffect{}, err
	}
	change := result.(fsm.PolicyResult)

	// Record the removed rules in the audit log. The policy is already gone, so it is too late to reject the call if
	// the description gets truncated.
	removed := clientPolicy(fsm.PolicyUse{Policy: change.Was})
	_ = setAuditTarget(s, removed.Describe())

	return ps.effect(ctx, s, change, false)
}

// runPolicies applies the retention policies without waiting for the hourly run.
func (ps policies) runPolicies(
	ctx context.Context, s *access.Session, in client.PolicyRunRequest,
) (client.PolicyRun, error) {
	// This node may be a follower, and must not decide by outdated policies, pulls or in-use lists.
	ps.pulls.Gather(ctx)
	if err := s.Wait(ctx, images.Latest); err != nil {
		return client.PolicyRun{}, err
	}

	result, err := ps.images.ApplyRetention(ctx, newStep(in.Stepwise, in.Resume))
	return client.PolicyRun{Deleted: result.Deleted, Failed: result.Failed, Resume: result.Resume}, err
}

// testPolicy is a dry run: it reports what a policy change would do, without storing the change.
func (ps policies) testPolicy(
	ctx context.Context, s *access.Session, in client.PolicyTest,
) (client.PolicyEffect, error) {
	cmd, err := policyCommand(in.Policy, ps.mirror.Upstreams())
	if err != nil {
		return client.PolicyEffect{}, err
	}

	ps.pulls.Gather(ctx)
	if err := s.Wait(ctx, images.LatestOrStale); err != nil {
		return client.PolicyEffect{}, err
	}

	change, err := ps.state.TryPolicy(cmd)
	if err != nil {
		return client.PolicyEffect{}, err
	}
	if err := ps.images.Signers.CheckPolicy(cmd); err != nil {
		return client.PolicyEffect{}, err
	}

	return ps.effect(ctx, s, change, true, in.WithoutLists...)
}

// effect describes how a change of a policy affects the rules for its pattern, and the existing tags. For a dry run,
// it also lists the tags.
func (ps policies) effect(
	ctx context.Context, s *access.Session, change fsm.PolicyResult, dryRun bool, withoutLists ...string,
) (client.PolicyEffect, error) {
	before, _, err := ps.state.PoliciesWith(change.Was, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	after, _, err := ps.state.PoliciesWith(change.Now, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	// Once the change has been made, the call must succeed even if its effect on the tags can't be computed.
	forecast, err := ps.images.Forecast(ctx, s, change.Now, dryRun, withoutLists...)
	if err != nil && dryRun {
		return client.PolicyEffect{}, err
	}

	fallbacks := ps.mirror.Upstreams().SignedUnder(change.Now)
	if len(fallbacks) > 0 {
		s.Request.Warn(client.FallbackWarning(fallbacks...))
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
		Fallbacks:  fallbacks,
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

// rulesAfterRename compares the policy rules that apply to a repository under its old name and under its new name.
func (rs Repositories) rulesAfterRename(in client.RepositoryRequest) (client.RuleChange, error) {
	before, _, err := rs.state.PoliciesOf(fsm.Repo(in.Repository))
	if err != nil {
		return client.RuleChange{}, err
	}

	after, _, err := rs.state.PoliciesOf(fsm.Repo(in.To))
	if err != nil {
		return client.RuleChange{}, err
	}
	return client.CompareRules(clientPolicies(before), clientPolicies(after)), nil
}
