package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pier/api/client"
)

// protections names the rules that can only forbid something when they begin to apply.
var protections = []string{"immutable", "signers", "signed-tags", "scanned-tags", "fail-on"}

// previewPolicies has the cluster validate the edits together. It adds their effects to the changes, which belong to
// the first edits, and chooses the stage in which all of them run.
func (p *planner) previewPolicies(ctx context.Context, changes []Change, edits []client.PolicyEdit) {
	if len(edits) == 0 {
		return
	}

	test := client.PolicyEditsTest{Edits: edits, WithoutLists: p.endingLists}
	test.NewSigners = missing(namesOf(p.file.Signers, p.signerName), namesOf(p.current.Signers, p.signerName))
	test.NewAccounts = namesOf(p.file.Robots, func(r Robot) string { return r.Name })

	previews, err := p.testPolicies(ctx, test, len(changes))
	if err != nil {
		p.errs = append(p.errs, fmt.Errorf("policies: %w", err))
		return
	}

	isChanged := make(map[string]bool)
	for _, change := range changes {
		isChanged[change.Name] = true
	}

	together := stageNarrow
	for i, preview := range previews {
		edit := edits[i]
		if err := checkPreview(edit, preview); err != nil {
			p.reject(Change{Kind: "policy", Name: edit.Pattern}, err)
			continue
		}
		if i >= len(changes) {
			continue
		}

		// The change of a policy already shows which of its own rules end.
		effect := preview.Effect
		effect.Ended = slices.DeleteFunc(slices.Clone(effect.Ended), func(rule client.Rule) bool {
			return rule.Namespace == edit.Namespace && isChanged[rule.Pattern]
		})

		changes[i].noteEffects(effect, test.NewSigners)
		p.warnOfEffect(preview.Effect)

		if !onlyProtects(edit, preview.Effect) {
			together = stageSwitch
		}
	}

	for i := range changes {
		changes[i].stage = together
	}
}

func namesOf[T any](entries []T, name func(T) string) []string {
	var names []string
	for _, entry := range entries {
		names = append(names, name(entry))
	}
	return names
}

// testPolicies returns the previews of the edits, of which the given number change something. During an upgrade, it
// may return only the previews of those.
func (p *planner) testPolicies(
	ctx context.Context, test client.PolicyEditsTest, changed int,
) ([]client.PolicyPreview, error) {
	previews, err := client.TestPolicyEdits.Do(ctx, p.client, test)
	if !client.IsUnknownCall(err) {
		return previews, err
	}

	// A node of version 1.0.0-rc.1 can preview only one change.
	switch changed {
	case 0:
		return nil, nil
	case 1:
		edit := test.Edits[0]
		single := client.PolicyTest{Policy: edit.Policy, Remove: edit.Remove, WithoutLists: test.WithoutLists}
		effect, err := client.TestPolicy.Do(ctx, p.client, single)
		return []client.PolicyPreview{{Effect: effect}}, err
	default:
		return nil, client.ErrSeveralPolicies
	}
}

func checkPreview(edit client.PolicyEdit, preview client.PolicyPreview) error {
	if preview.Refusal != "" {
		return errors.New(preview.Refusal)
	}
	return edit.CheckSwitchedOff(preview.Effect.Policies...)
}

// onlyProtects reports whether an edit is certain to allow nothing new.
func onlyProtects(edit client.PolicyEdit, effect client.PolicyEffect) bool {
	removesRules := edit.Remove || len(edit.Unset)+len(edit.Retention)+len(effect.Ended) > 0
	mayAllow := func(rule client.Rule) bool { return !slices.Contains(protections, rule.Name) }
	return !removesRules && len(effect.Began) > 0 && !slices.ContainsFunc(effect.Began, mayAllow)
}

func (p *planner) warnOfEffect(effect client.PolicyEffect) {
	for _, rule := range effect.Idle {
		p.Warn(rule.String())
	}
	if len(effect.Fallbacks) > 0 {
		p.Warn(client.FallbackWarning(effect.Fallbacks...))
	}
}

// noteEffects adds to the details of a policy's change which rules of other policies end, and which images are deleted
// or blocked. The cluster can't check images against newSigners, because it doesn't have their keys yet.
func (c *Change) noteEffects(effect client.PolicyEffect, newSigners []string) {
	for _, rule := range effect.Ended {
		c.Details = append(c.Details, "ends "+describeRule(rule)+" from "+rule.Source())
	}

	if effect.Incomplete {
		c.noteEffect(effect, "deletes %d of the first %d tags", effect.Deletes, effect.Tags)
	} else if effect.Deletes > 0 {
		c.noteEffect(effect, "deletes %d of %d tags", effect.Deletes, effect.Tags)
	}

	if loss := effect.Untagged; loss.Total() > 0 {
		c.noteLoss("%s", describeUntaggedLoss(loss))
	}

	needsNewSigner := func(policy client.Policy) bool { return len(intersection(policy.Signers, newSigners)) > 0 }
	switch {
	case effect.Blocks <= effect.BlockedAnyway:
	case slices.ContainsFunc(effect.Policies, needsNewSigner):
		c.noteLoss("blocks up to %d of %d checked tags", effect.Blocks, effect.Checked)
	default:
		c.noteLoss("blocks %d of %d checked tags", effect.Blocks, effect.Checked)
	}
}

// describeUntaggedLoss counts the untagged images that a change removes earlier, and names one of them.
func describeUntaggedLoss(loss client.UntaggedLoss) string {
	text := fmt.Sprintf("removes untagged images (%d soon and %d later)", loss.Overdue, loss.Later)
	if len(loss.Examples) == 0 {
		return text
	}

	example := loss.Examples[0]
	text += " such as " + example.Repository + "@" + example.Digest
	if example.FormerTag != "" {
		text += " (formerly " + example.FormerTag + ")"
	}
	return text
}
