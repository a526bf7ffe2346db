package admin

import (
	"context"
	"slices"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/internal/pattern"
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
		callRoute(client.EditPolicies, ps.editPolicies),
		callRoute(client.TestPolicyEdits, ps.testPolicyEdits),
		callRoute(client.ListStricterPolicies, latest(ps.listStricter)),
		callRoute(client.RunPolicies, ps.runPolicies),
		callRoute(client.TestPolicy, ps.testPolicy),
		callRoute(client.ExplainPolicy, latest(ps.explainPolicy)),
		callRoute(client.ExplainUntagged, latest(ps.explainUntagged)),
	}
}

// plan authorizes and validates a request to change or remove a policy. The caller must have waited for a fresh state.
func (ps policies) plan(ctx context.Context, s *httpguard.Session, in client.PolicyEdit) (images.PolicyPlan, error) {
	namespace, err := s.ChooseNamespace(in.Namespace, in.Pattern)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	edit, err := ps.editOf(s, namespace, in)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	plan, err := ps.images.PlanPolicy(edit)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	if err := ps.checkSwitchedOff(in.Policy, plan.After); err != nil {
		return images.PolicyPlan{}, err
	}

	ps.warnOfPatterns(ctx, s, edit)
	return plan, nil
}

// editOf converts a request for which the caller has been authorized into a command.
func (ps policies) editOf(
	s *httpguard.Session, namespace pattern.Namespace, in client.PolicyEdit,
) (edit fsm.EditPolicy, err error) {
	setsRules := len(client.RulesOf(in.Policy)) > 0
	if in.Remove && (setsRules || len(in.Unset) > 0 || len(in.Retention) > 0) {
		return edit, invalidf("remove applies to the whole policy, so the request can't name rules")
	}

	// Rules can always be removed, even from a policy that never applies.
	if setsRules {
		if err := ps.mirror.Upstreams().CheckPatterns(append([]string{in.Pattern}, in.Except...)...); err != nil {
			return edit, err
		}
	}

	edit = fsm.EditPolicy{Namespace: namespace, Remove: in.Remove}
	edit.Put, err = policyCommand(in.Policy, client.RuleNames)
	if err != nil {
		return edit, err
	}

	edit.Retention, err = retentionEdits(in.Retention)
	if err != nil || namespace == "" {
		return edit, err
	}

	snapshot, err := ps.access.Snapshot()
	if err != nil {
		return edit, err
	}
	edit.CountWithin = snapshot.Permissions.TeamOf(namespace)

	if setsRules {
		err = accounts.CheckNamespaceExists(s, snapshot, namespace)
	}
	return edit, err
}

// checkSwitchedOff refuses to switch off a rule that would still apply, because the policy inherits it.
func (ps policies) checkSwitchedOff(in client.Policy, draft fsm.Draft) error {
	if len(in.SwitchedOff) == 0 {
		return nil
	}

	applied, _, err := ps.state.PoliciesWith(draft, in.Pattern)
	if err != nil {
		return err
	}

	if err := in.CheckSwitchedOff(convertAll(applied, clientPolicy)...); err != nil {
		return Conflict("%v", err)
	}
	return nil
}

// warnOfPatterns adds a warning to the response for each repository pattern that matches nothing, and for each tag
// pattern that looks like a regular expression.
func (ps policies) warnOfPatterns(ctx context.Context, s *httpguard.Session, edit fsm.EditPolicy) {
	requested := edit.Requested()
	if !requested.IsEmpty() {
		warnOfUnmatched(ctx, s, ps.mirror.Upstreams(), requested.Pattern)
	}
	warnOfUnmatched(ctx, s, ps.mirror.Upstreams(), requested.Except...)

	for _, text := range requested.TagPatterns() {
		if warning := pattern.TagWarning(text); warning != "" {
			s.Warn(warning)
		}
	}
}

func (ps policies) listPolicies(_ context.Context, s *httpguard.Session, _ client.None) ([]client.Policy, error) {
	all, err := ps.state.Policies()
	if err != nil {
		return nil, err
	}

	// The exceptions of a broad policy can name the repositories of other teams.
	isHidden := func(policyPattern string) bool { return !s.MaySeePolicy(policyPattern) }
	all = slices.DeleteFunc(all, func(policy fsm.PolicyUse) bool { return isHidden(policy.Pattern) })
	for i, policy := range all {
		all[i].Except = slices.DeleteFunc(policy.Except, isHidden)
	}

	return ps.withUsage(s, "", all)
}

// withUsage is like clientPolicies, but adds how much of each policy's usage is mirrored.
func (ps policies) withUsage(s *httpguard.Session, askedAbout string, list []fsm.PolicyUse) ([]client.Policy, error) {
	converted := clientPolicies(s, askedAbout, list)
	for i, policy := range list {
		if converted[i].UsageHidden {
			continue
		}

		mirrored, err := ps.state.MirroredUsage(policy.Key())
		if err != nil {
			return nil, err
		}
		converted[i].Mirrored = mirrored
	}
	return converted, nil
}

func (ps policies) explainPolicy(
	_ context.Context, s *httpguard.Session, in client.AppliedPoliciesRequest,
) ([]client.Policy, error) {
	// The name can't simply be resolved, because the caller was authorized for the name in the request. Nor can it be
	// refused, because a repository may have been pushed under that name before the upstream was added.
	if err := ps.mirror.Upstreams().CheckPatterns(in.Repository); err != nil {
		s.Warn(err.Error())
	}

	all, _, err := ps.state.PoliciesOf(oci.Repo(in.Repository))
	if err != nil {
		return nil, err
	}
	return ps.withUsage(s, in.Repository, all)
}

func (ps policies) setPolicy(ctx context.Context, s *httpguard.Session, in client.Policy) (client.PolicyEffect, error) {
	// Clients that may push can also pull unsigned images, and their scans never count for a gate.
	if in.NeedsAccessControl() {
		return enforced(ps.accessGuard, ps.putPolicy)(ctx, s, in)
	}
	return ps.putPolicy(ctx, s, in)
}

func (ps policies) putPolicy(ctx context.Context, s *httpguard.Session, in client.Policy) (client.PolicyEffect, error) {
	return ps.change(ctx, s, client.PolicyEdit{Policy: in})
}

func (ps policies) removePolicy(
	ctx context.Context, s *httpguard.Session, in client.PolicyKey,
) (client.PolicyEffect, error) {
	return ps.change(ctx, s, client.PolicyEdit{Pattern: in.Pattern, Namespace: in.Namespace, Remove: true})
}

func (ps policies) change(
	ctx context.Context, s *httpguard.Session, in client.PolicyEdit,
) (client.PolicyEffect, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.PolicyEffect{}, err
	}

	plan, err := ps.plan(ctx, s, in)
	if err != nil {
		return client.PolicyEffect{}, err
	}
	change := plan.Changes[0]

	// A policy must be removable even if its description gets truncated.
	if in.Remove {
		_ = setAuditTarget(s, describeRemoved(change))
	}

	if _, err := s.Propose(ctx, change.Edit.Command()); err != nil {
		return client.PolicyEffect{}, err
	}

	if change.MayRequireMoreSigners() {
		propose.NoteRevocation(ctx)
	}
	return ps.effectOfOne(ctx, s, images.Preview{Plan: plan, Change: change})
}

// describeRemoved records the rules of a removed policy for the audit log.
func describeRemoved(change images.PolicyChange) string {
	return clientPolicy(fsm.PolicyUse{Policy: change.Was}).Describe()
}

// runPolicies applies the retention policies without waiting for the hourly run.
func (ps policies) runPolicies(
	ctx context.Context, s *httpguard.Session, in client.PolicyRunRequest,
) (client.PolicyRun, error) {
	// This node may be a follower, and must not decide by outdated policies or in-use lists.
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.PolicyRun{}, err
	}

	result, err := ps.images.ApplyRetention(ctx, newStep(in.Stepwise, in.Resume))
	return client.PolicyRun{Deleted: result.Deleted, Failed: result.Failed, Resume: result.Resume}, err
}

// testPolicy is a dry run: it reports what a policy change would do, without storing the change.
func (ps policies) testPolicy(
	ctx context.Context, s *httpguard.Session, in client.PolicyTest,
) (client.PolicyEffect, error) {
	if err := ps.preparePreview(ctx, s, in.WithoutLists); err != nil {
		return client.PolicyEffect{}, err
	}

	plan, err := ps.plan(ctx, s, client.PolicyEdit{Policy: in.Policy, Remove: in.Remove})
	if err != nil {
		return client.PolicyEffect{}, err
	}

	preview := images.Preview{Plan: plan, Change: plan.Changes[0], Detailed: true, WithoutLists: in.WithoutLists}
	return ps.effectOfOne(ctx, s, preview)
}

// preparePreview waits until this node knows of the latest pulls and changes.
func (ps policies) preparePreview(ctx context.Context, s *httpguard.Session, withoutLists []string) error {
	// In-use lists belong to the administrators, and an owner must not be able to probe their names.
	if len(withoutLists) > 0 {
		if err := s.ActIn(""); err != nil {
			return err
		}
	}

	ps.pulls.Gather(ctx)
	return s.Wait(ctx, propose.LatestOrStale)
}

// effectOfOne completes the effect of a plan's only change.
func (ps policies) effectOfOne(
	ctx context.Context, s *httpguard.Session, preview images.Preview,
) (client.PolicyEffect, error) {
	effect, err := ps.effect(ctx, s, preview)
	if err != nil {
		return client.PolicyEffect{}, err
	}
	if len(effect.Fallbacks) > 0 {
		s.Warn(client.FallbackWarning(effect.Fallbacks...))
	}

	idle, err := ps.images.IdleRules(preview.Plan)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	effect.Idle = convertAll(idle[0], clientIdleRule)
	return effect, nil
}

// effect describes how a change of a policy affects the rules for its pattern, and the existing tags. A dry run asks
// for a detailed preview, which also lists the tags.
func (ps policies) effect(
	ctx context.Context, s *httpguard.Session, preview images.Preview,
) (client.PolicyEffect, error) {
	change := preview.Change

	before, _, err := ps.state.PoliciesWith(preview.Plan.Before, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	after, rules, err := ps.state.PoliciesWith(preview.Plan.After, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	// Once the change has been made, the call must succeed even if its effect on the tags can't be computed.
	forecast, err := ps.images.Forecast(ctx, s, preview)
	if err != nil && preview.Detailed {
		return client.PolicyEffect{}, err
	}

	untagged, untaggedErr := ps.images.ForecastUntagged(ctx, s, preview)
	if untaggedErr != nil && preview.Detailed {
		return client.PolicyEffect{}, untaggedErr
	}

	ruleChange := compareRules(s, change.Now.Pattern, before, after)
	setsRetention := slices.ContainsFunc(ruleChange.Began, client.Rule.IsRetention)

	return client.PolicyEffect{
		RuleChange:    ruleChange,
		Tags:          forecast.Tags,
		Deletes:       forecast.Deletes,
		DeletedAnyway: forecast.DeletedAnyway,
		Checked:       forecast.Checked,
		Blocks:        forecast.Blocks,
		BlockedAnyway: forecast.BlockedAnyway,
		Untagged:      clientUntaggedLoss(untagged),
		UntaggedStay:  setsRetention && ps.untaggedRule(change.Now.Pattern, rules).Period == client.Forever,
		Incomplete:    forecast.Incomplete || untagged.Incomplete || err != nil || untaggedErr != nil,
		Results:       convertAll(forecast.Decisions, clientDecision),
		Unsigned:      convertAll(forecast.Unsigned, clientUnsignedTag),
		Inversions:    convertAll(forecast.Inversions, clientInversion),
		Fallbacks:     ps.mirror.Upstreams().SignedUnder(change.Now),
	}, nil
}

func compareRules(s *httpguard.Session, askedAbout string, before, after []fsm.PolicyUse) client.RuleChange {
	return client.CompareRules(convertAll(before, clientPolicy), clientPolicies(s, askedAbout, after))
}

// rulesAfterRename compares the policy rules that apply to a repository under its old name and under its new name, and
// says who has gained access.
func (rs Repositories) rulesAfterRename(
	s *httpguard.Session, in client.RepositoryRequest, readers client.ReadersRequest,
) (client.RuleChange, error) {
	before, oldRules, err := rs.state.PoliciesOf(oci.Repo(in.Repository))
	if err != nil {
		return client.RuleChange{}, err
	}

	after, newRules, err := rs.state.PoliciesOf(oci.Repo(in.To))
	if err != nil {
		return client.RuleChange{}, err
	}

	change := compareRules(s, in.To, before, after)
	if hours := newRules.UntaggedHours(); hours < oldRules.UntaggedHours() {
		change.UntaggedLimit = client.FormatHours(hours)
	}

	change.NewReaders, err = s.NewReaders(readers)
	return change, err
}
