package admin

import (
	"context"
	"slices"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/pattern"
)

// maxPolicyWarnings is the number of warnings from which a preview adds no more, because reverse proxies accept only a
// few KiB of headers.
const maxPolicyWarnings = 20

// planEdits is like plan, for several policies of one namespace. The plan has the refusal of each invalid edit.
func (ps policies) planEdits(
	s *httpguard.Session, in client.PolicyEdits, planned images.Planned,
) (images.PolicyPlan, error) {
	namespace, err := namespaceOfEdits(s, in.Edits)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	edits := make([]fsm.EditPolicy, len(in.Edits))
	refusals := make([]error, len(in.Edits))
	for i, request := range in.Edits {
		edits[i], refusals[i] = ps.editOf(s, namespace, request)
		if refusals[i] != nil {
			edits[i] = fsm.EditPolicy{} // The plan refuses it too, and so leaves it out.
		}
	}

	plan, err := ps.images.PlanPolicies(edits, planned)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	changed := 0
	for i, change := range plan.Changes {
		switch {
		case refusals[i] != nil:
			plan.Changes[i].Refusal = refusals[i]
		case change.Refusal == nil:
			plan.Changes[i].Refusal = ps.checkSwitchedOff(in.Edits[i].Policy, plan.After)
		}

		if change.IsChange() {
			changed++
		}
	}

	if changed > 1 && ps.state.AwaitsFinalization(fsm.EditPolicies{}) {
		return images.PolicyPlan{}, client.ErrSeveralPolicies
	}
	return plan, nil
}

// namespaceOfEdits authorizes the edits, and returns the namespace that they share.
func namespaceOfEdits(s *httpguard.Session, edits []client.PolicyEdit) (pattern.Namespace, error) {
	if len(edits) == 0 || len(edits) > fsm.MaxPolicyEdits {
		return "", invalidf("the request changes %d policies, and the limit is 1 to %d; change some of them first",
			len(edits), fsm.MaxPolicyEdits)
	}

	patterns := make([]string, len(edits))
	for i, edit := range edits {
		if edit.Namespace != edits[0].Namespace {
			return "", invalidf("the policies belong to different namespaces; send a request for each namespace")
		}
		patterns[i] = edit.Pattern
	}

	slices.Sort(patterns)
	if patterns = slices.Compact(patterns); len(patterns) < len(edits) {
		return "", invalidf("the request changes a policy twice; combine those edits")
	}
	return s.ChooseNamespace(edits[0].Namespace, patterns...)
}

func (ps policies) editPolicies(ctx context.Context, s *httpguard.Session, in client.PolicyEdits) (client.None, error) {
	if slices.ContainsFunc(in.Edits, client.PolicyEdit.NeedsAccessControl) {
		return enforced(ps.accessGuard, ps.makeEdits)(ctx, s, in)
	}
	return ps.makeEdits(ctx, s, in)
}

func (ps policies) makeEdits(ctx context.Context, s *httpguard.Session, in client.PolicyEdits) (client.None, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.None{}, err
	}

	plan, err := ps.planEdits(s, in, images.Planned{})
	if err != nil {
		return client.None{}, err
	}

	var edits []fsm.EditPolicy
	var parts []auditPart
	for i, change := range plan.Changes {
		request := in.Edits[i]
		if change.Refusal != nil {
			refusal := apierr.From(change.Refusal)
			return client.None{}, apierr.New(refusal.Status, refusal.Code, "policy %.255s: %s", request.Pattern, refusal.Message)
		}

		part := auditPart{path: client.SetPolicy.Path, target: request.Describe(), request: request.Policy}
		if request.Remove {
			part.path = client.RemovePolicy.Path
			part.target = describeRemoved(change)
		} else if _, err := auditTarget(part.target); err != nil {
			return client.None{}, err
		}

		edits = append(edits, change.Edit)
		parts = append(parts, part)
	}

	cmd := fsm.NewEditPolicies(edits...)
	cmd.Records = recordsOfParts(ctx, parts)
	if _, err := s.Propose(ctx, cmd); err != nil {
		return client.None{}, err
	}

	if slices.ContainsFunc(plan.Changes, images.PolicyChange.MayRequireMoreSigners) {
		propose.NoteRevocation(ctx)
	}
	return client.None{}, nil
}

// testPolicyEdits is the dry run of editPolicies.
func (ps policies) testPolicyEdits(
	ctx context.Context, s *httpguard.Session, in client.PolicyEditsTest,
) ([]client.PolicyPreview, error) {
	if err := ps.preparePreview(ctx, s, in.WithoutLists); err != nil {
		return nil, err
	}

	plan, err := ps.planEdits(s, in.PolicyEdits, images.Planned{Signers: in.NewSigners, Accounts: in.NewAccounts})
	if err != nil {
		return nil, err
	}

	idle, err := ps.images.IdleRules(plan)
	if err != nil {
		return nil, err
	}

	previews := make([]client.PolicyPreview, len(plan.Changes))
	for i, change := range plan.Changes {
		if change.Refusal != nil {
			previews[i].Refusal = apierr.From(change.Refusal).Message
			continue
		}

		preview := images.Preview{Plan: plan, Change: change, Detailed: true, WithoutLists: in.WithoutLists}
		effect, err := ps.effect(ctx, s, preview)
		if err != nil {
			return nil, err
		}

		effect.Results = nil
		effect.Unsigned = nil
		effect.Inversions = nil
		effect.Idle = convertAll(idle[i], clientIdleRule)
		previews[i].Effect = effect
	}

	ps.warnOfAllPatterns(ctx, s, plan)
	return previews, nil
}

func (ps policies) warnOfAllPatterns(ctx context.Context, s *httpguard.Session, plan images.PolicyPlan) {
	for _, change := range plan.Changes {
		if change.Refusal != nil || !change.IsChange() {
			continue
		}
		if len(s.Request.Header().Values("Warning")) >= maxPolicyWarnings {
			s.Warn("the remaining policies weren't checked for patterns that match nothing")
			return
		}

		ps.warnOfPatterns(ctx, s, change.Edit)
	}
}
