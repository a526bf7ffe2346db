package apply

import (
	"context"
	"maps"
	"slices"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// forecastOverlap notes a loss that takes the changes of several policies, because the cluster previews each change on
// its own. For example, one policy stops making tags immutable, while another one adds a retention rule for them.
func (p *planner) forecastOverlap(ctx context.Context, c *Change, t policyTransition, pattern string) error {
	if !t.hasJointLoss(pattern, p.current.others.Policies) {
		return nil
	}
	return p.noteIfImages(ctx, c, pattern, "may delete or block more images together with a broader policy's change")
}

// hasJointLoss reports whether the final rules for a pattern could delete or block images that neither the change of
// its own policy nor the other changes do alone. unmanaged holds the policies outside the file's scope.
func (t policyTransition) hasJointLoss(pattern string, unmanaged []client.Policy) bool {
	ownChange := maps.Clone(t.before)
	ownChange[pattern] = t.after[pattern]

	otherChanges := maps.Clone(t.after)
	otherChanges[pattern] = t.before[pattern]

	final := t.after.decisiveRules(pattern, unmanaged)
	finalHours := t.untaggedHours(t.after, pattern, unmanaged)

	deletes := true
	blocks := true
	shortens := true

	for _, previewed := range []policySet{t.before, ownChange, otherChanges} {
		rest := client.CompareRules(previewed.decisiveRules(pattern, unmanaged), final)
		deletes = deletes && rest.MayDelete()
		blocks = blocks && rest.MayBlock()
		shortens = shortens && finalHours < t.untaggedHours(previewed, pattern, unmanaged)
	}

	return deletes || blocks || shortens
}

// untaggedHours returns how long the repositories of a pattern keep untagged images under the managed and the unmanaged
// policies together.
func (t policyTransition) untaggedHours(managed policySet, name string, unmanaged []client.Policy) uint32 {
	var matching []fsm.PolicyUse
	add := func(policy client.Policy, namespace pattern.Namespace) {
		// An invalid duration is reported with its own policy.
		undo, _ := policy.Field("undo").Hours()
		keepUntagged, _ := policy.Field("keep-untagged").Hours()

		periods := fsm.Policy{Pattern: policy.Pattern, Namespace: namespace, Undo: undo, KeepUntagged: keepUntagged}
		matching = append(matching, fsm.PolicyUse{Policy: periods})
	}

	for _, candidate := range fsm.PatternsOf(oci.Repo(name)) {
		add(managed[candidate], t.namespace)
		for _, policy := range unmanaged {
			if policy.Pattern == candidate {
				add(policy, pattern.Namespace(policy.Namespace))
			}
		}
	}

	inAnyLayer := func(pattern.Namespace) bool { return true }
	return fsm.Safeguards(matching, inAnyLayer).UntaggedHours()
}

// decisiveRules returns the rules that decide which images of a pattern are deleted or blocked. Of the unmanaged
// policies it includes only retention, because a file can't override their other rules.
func (all policySet) decisiveRules(pattern string, unmanaged []client.Policy) []client.Policy {
	safeguards := client.Policy{
		Immutable: all.source(pattern, hasImmutable).Immutable,
		Signers:   all.source(pattern, hasSigners).Signers,
	}

	var retention []client.Policy
	for _, candidate := range fsm.PatternsOf(oci.Repo(pattern)) {
		for _, policy := range append(slices.Clip(unmanaged), all[candidate]) {
			if policy.Pattern == candidate && hasRetention(policy) {
				rules := append(slices.Clip(policy.Retention), policy.ScopedTo(nil))
				retention = append(retention, client.Policy{Retention: rules})
			}
		}
		if len(retention) > 0 {
			break
		}
	}

	return append(retention, safeguards)
}
