package images

import (
	"cmp"
	"errors"
	"slices"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// PolicyPlan holds changes of policies that have been validated together, but not yet made.
type PolicyPlan struct {
	// Changes has an entry for each edit.
	Changes []PolicyChange
	// Before and After hold the edited policies with their old and their new rules.
	Before, After fsm.Draft

	// changed has the position in Changes for the pattern of each policy whose rules change.
	changed map[string]int
}

// PolicyChange is the part of a PolicyPlan that concerns one policy.
type PolicyChange struct {
	fsm.PolicyResult
	// Edit makes the change.
	Edit fsm.EditPolicy
	// Refusal is a *RequestError if a rule could never take effect, or else an error of fsm.EditPolicy. A refused edit
	// changes nothing.
	Refusal error
}

// Planned names what doesn't exist yet, but will be created before the changes of a plan are made.
type Planned struct{ Signers, Accounts []string }

// PlanPolicy is PlanPolicies for a single edit, whose refusal it returns as the error.
func (i *Images) PlanPolicy(edit fsm.EditPolicy) (PolicyPlan, error) {
	plan, err := i.PlanPolicies([]fsm.EditPolicy{edit}, Planned{})
	if err != nil {
		return PolicyPlan{}, err
	}
	return plan, plan.Changes[0].Refusal
}

// PlanPolicies validates changes of policies with different patterns against the local state, and resolves the names
// of their signers. It returns fsm.ErrPolicyLimit if a namespace would have too many policies.
//
// A concurrent change can get past these checks. That is harmless, because the state applies the stricter rule anyway.
func (i *Images) PlanPolicies(edits []fsm.EditPolicy, planned Planned) (PolicyPlan, error) {
	plan := PolicyPlan{changed: make(map[string]int)}
	var before, after []fsm.Policy
	results := make([]fsm.PolicyResult, len(edits))

	for n, edit := range edits {
		change, err := i.planChange(edit, planned)
		if err == nil {
			before = append(before, change.Was)
			after = append(after, change.Now)
		}
		if change.IsChange() {
			plan.changed[change.Now.Pattern] = n
		}

		change.Refusal = err
		results[n] = change.PolicyResult
		plan.Changes = append(plan.Changes, change)
	}
	plan.Before = fsm.NewDraft(before...)
	plan.After = fsm.NewDraft(after...)

	for n, change := range plan.Changes {
		if change.Refusal == nil {
			plan.Changes[n].Refusal = i.checkInPlan(change, plan)
		}
	}

	return plan, i.Catalog.state.CheckPolicyCount(edits, results)
}

// planChange makes the checks that don't depend on the other changes of a plan.
func (i *Images) planChange(edit fsm.EditPolicy, planned Planned) (PolicyChange, error) {
	state := i.Catalog.state
	requested := edit.Requested()

	if err := CheckPolicyPattern(requested.Pattern); err != nil {
		return PolicyChange{}, err
	}

	matching, err := state.MatchingPolicies(requested.Pattern)
	if err != nil {
		return PolicyChange{}, err
	}
	if err := cmp.Or(checkExceptions(requested), checkTagPatterns(requested, matching)); err != nil {
		return PolicyChange{}, err
	}

	edit.Put.Policy.Signers, err = i.Signers.Resolve(edit.Namespace, requested.Signers, planned.Signers...)
	if err != nil {
		return PolicyChange{}, err
	}

	result, err := state.TryPolicy(edit)
	if errors.Is(err, fsm.ErrPolicyUnknown) {
		return PolicyChange{}, explainUnknownPolicy(edit, matching)
	}
	if err != nil {
		return PolicyChange{}, err
	}

	// A name that is already stored may stay, so that removing an account doesn't block other changes of the policy.
	exempt := slices.Concat(result.Was.Scan.Gate.Trusted, planned.Accounts)

	err = cmp.Or(
		checkUnset(edit, result.Was, matching),
		checkTightens(requested, matching),
		checkScanGate(result.Now.Scan.Gate),
		i.Scans.CheckTrusted(edit.Namespace, requested.Scan.Gate.Trusted, exempt),
	)
	if err != nil {
		return PolicyChange{}, err
	}

	// A stored policy that is too costly can still be changed, as long as it gets no new patterns.
	addsPatterns := result.Was.Generation == 0 || len(requested.TagPatterns()) > 0
	if err := CheckPolicyCost(result.Now); err != nil && addsPatterns {
		return PolicyChange{}, refuse(Invalid, "%v", err)
	}

	if len(requested.Except) > 0 && result.Now.IsEmpty() {
		return PolicyChange{}, model.Blamef("except",
			refuse(Invalid, "the policy of %s has no rule to which an exception could apply; give --except to the policy "+
				"that has the rule", requested.Pattern),
			"an exception needs a rule in the same policy")
	}

	return PolicyChange{PolicyResult: result, Edit: edit}, nil
}

// checkInPlan makes the checks that depend on all changes of a plan.
func (i *Images) checkInPlan(change PolicyChange, plan PolicyPlan) error {
	state := i.Catalog.state
	requested := change.Edit.Requested()

	_, rules, err := state.PoliciesWith(plan.After, requested.Pattern)
	if err != nil {
		return err
	}
	if len(requested.SignedTags) > 0 && len(rules.Signers) == 0 {
		return model.Blamef("signers", refuse(Invalid,
			"signed-tags needs a signers rule, in this policy or in a policy with a broader pattern"),
			"name a signer, here or in a broader policy, to require signed tags")
	}

	// A dry run must fail too, so that `pier apply` stops before its first change.
	if state.AwaitsFinalization(change.Edit.Command()) {
		return model.ErrNotFinalized
	}

	return cmp.Or(checkKeepsGateAges(state, change, plan), checkKeepsSigners(state, change, plan))
}

// MayRequireMoreSigners reports whether a change that names no signers can nevertheless make further ones apply. That
// happens if an exception ends, and until the upgrade to level 6 is finalized, if a policy's own signers give way to
// those of a broader policy.
func (c PolicyChange) MayRequireMoreSigners() bool {
	changesExceptions := !slices.Equal(c.Was.Except, c.Now.Except)
	return len(c.Was.Signers) > 0 && (len(c.Now.Signers) == 0 || changesExceptions)
}

// changesAround returns the positions of the changes whose patterns cover a repository or a policy pattern, most
// specific first.
func (p PolicyPlan) changesAround(name string) []int {
	var positions []int
	for _, candidate := range slices.Compact(fsm.PatternsOf(oci.Repo(name))) {
		if n, isChanged := p.changed[candidate]; isChanged {
			positions = append(positions, n)
		}
	}
	return positions
}
