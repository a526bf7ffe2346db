package images

import (
	"context"
	"slices"
	"strings"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/units"
)

// finalized previews the policies as they combine once the upgrade to level 6 is finalized.
var finalized = fsm.Draft{IsFinalized: true}

// Tightening describes a policy or an upstream that becomes stricter when the upgrade to level 6 is finalized.
type Tightening struct {
	// Upstream is empty for a policy. Withheld lists the upstream's cached repositories that aren't known to be public.
	Upstream string
	Withheld []oci.Repo

	Policy fsm.Policy
	// Rules describes the protections, such as "immutable v* from **".
	Rules []string
	// Blocked names an image that could no longer be pulled, and is empty if there is none. It is the policy's pattern if
	// the images couldn't be checked, or if an upstream may serve images there that Pier hasn't seen yet.
	Blocked string

	hasSigners, hasGate bool
}

// Tightenings returns the policies and upstreams that become stricter when the upgrade is finalized, which are none
// afterwards. It fails only if the state can't be read.
func (i *Images) Tightenings(ctx context.Context) ([]Tightening, error) {
	found, err := findTightenings(i.Catalog.state)
	if err != nil {
		return nil, err
	}

	for n, tightening := range found {
		// In a pull-through cache, a gate holds back pulls, and not only the tagging of images.
		mayBlock := tightening.hasSigners || tightening.hasGate
		if mayBlock && i.Gate.mirrors().MayFetchFor(tightening.Policy.Pattern) {
			found[n].Blocked = tightening.Policy.Pattern
			continue
		}
		if !tightening.hasSigners {
			continue
		}

		found[n].Blocked, err = i.findBlocked(ctx, tightening.Policy.Pattern)
		if err != nil {
			found[n].Blocked = tightening.Policy.Pattern
		}
	}

	upstreams, err := i.Gate.mirrors().Tightenings(ctx)
	return append(found, upstreams...), err
}

// FinalizationBlocksPulls reports whether finalizing the upgrade may block a pull.
func (i *Images) FinalizationBlocksPulls(ctx context.Context) bool {
	found, err := i.Tightenings(ctx)
	return err != nil || slices.ContainsFunc(found, func(t Tightening) bool { return t.Blocked != "" })
}

// findTightenings lists each new protection with the broadest pattern that gains it.
func findTightenings(state *fsm.State) ([]Tightening, error) {
	if !state.AwaitsFinalization(fsm.EditPolicies{}) {
		return nil, nil
	}

	policies, err := state.Policies()
	if err != nil {
		return nil, err
	}
	policies = slices.CompactFunc(policies, func(a, b fsm.PolicyUse) bool { return a.Pattern == b.Pattern })

	gains := make(map[string]gain, len(policies))
	for _, policy := range policies {
		gains[policy.Pattern], err = gainOf(state, policy.Pattern)
		if err != nil {
			return nil, err
		}
	}

	var found []Tightening
	for _, policy := range policies {
		own := gains[policy.Pattern]
		rules := slices.Clone(own.rules)

		for _, broader := range fsm.PatternsOf(oci.Repo(policy.Pattern)) {
			if broader != policy.Pattern {
				rules = slices.DeleteFunc(rules, func(rule string) bool { return slices.Contains(gains[broader].rules, rule) })
			}
		}

		if len(rules) > 0 {
			found = append(found, Tightening{
				Policy: policy.Policy, Rules: rules, hasSigners: own.hasSigners, hasGate: own.hasGate,
			})
		}
	}
	return found, nil
}

// gain holds the protections that the finalization adds for a repository or a policy pattern.
type gain struct {
	rules               []string
	hasSigners, hasGate bool

	before, after fsm.SignerRule
}

func gainOf(state *fsm.State, name string) (gain, error) {
	before, old, err := state.PoliciesWith(fsm.Draft{}, name)
	if err != nil {
		return gain{}, err
	}

	after, now, err := state.PoliciesWith(finalized, name)
	if err != nil {
		return gain{}, err
	}

	g := gain{before: fsm.SignerRuleOf(before), after: fsm.SignerRuleOf(after)}
	for n, policy := range after {
		add := func(rule string) { g.rules = append(g.rules, rule+" from "+policy.Key()) }

		if !old.Immutable.Covers(policy.Immutable) {
			add("immutable " + policy.Immutable.String())
		}
		if !old.SignedTags.Covers(policy.SignedTags) {
			add("signed-tags " + policy.SignedTags.String())
		}

		// An administrators' signer exempts fewer callers than an owner's does.
		required := g.before.Signers
		if policy.Namespace == "" {
			required = g.before.Imposed
		}
		if slices.ContainsFunc(policy.Signers, func(signer string) bool { return !slices.Contains(required, signer) }) {
			add("signers " + strings.Join(policy.Signers, " "))
			g.hasSigners = true
		}

		for _, gate := range fsm.ScanGatesOf(after[n : n+1]) {
			if !hasGateAsStrictAs(fsm.ScanGatesOf(before), gate) {
				age := units.FormatDuration(gate.Age())
				add("scanned-tags " + gate.Tags.String() + " with fail-on " + gate.FailOn + " and max-scan-age " + age)
				g.hasGate = true
			}
		}

		if len(now.Spared) > len(old.Spared) && !before[n].HasRetention() {
			for _, rule := range policy.RetentionRules() {
				if !keepsByName(old, rule) {
					add("keep-tags " + rule.KeepTags.String())
				}
			}
		}
	}
	return g, nil
}

// keepsByName reports whether effective rules are certain to keep all tags that an inherited rule spares.
func keepsByName(rules fsm.Policy, spared fsm.RetentionRule) bool {
	return rules.Immutable.Union(rules.KeepTags).Covers(spared.KeepTags)
}

// findBlocked returns the Tightening.Blocked of a policy pattern. It fails if an image can't be checked.
func (i *Images) findBlocked(ctx context.Context, policyPattern string) (string, error) {
	state := i.Catalog.state

	for repo, err := range state.RepositoriesOf(policyPattern) {
		if err != nil {
			return "", err
		}

		blocked, err := i.findBlockedIn(ctx, repo)
		if err = IgnoreUnknown(err); err != nil || blocked != "" {
			return blocked, err
		}
	}
	return "", nil
}

func (i *Images) findBlockedIn(ctx context.Context, repo oci.Repo) (string, error) {
	state := i.Catalog.state

	g, err := gainOf(state, string(repo))
	if err != nil {
		return "", err
	}

	if !g.hasSigners {
		return "", ctx.Err()
	}

	isImageTag := func(tag oci.Tag) bool { return !inspect.IsAttachmentTag(tag) }
	for image, err := range state.AllTaggedImages(repo, "", isImageTag) {
		if err != nil {
			return "", err
		}

		ref := Reference{Repo: repo, Tag: image.Tag, Digest: image.Digest}
		if isBlocked, err := i.isNewlyBlocked(ctx, ref, g); err != nil || isBlocked {
			return ref.String(), err
		}
	}

	// Deployments pull replaced images by digest.
	for image, err := range state.AllUntagged(repo) {
		if err != nil {
			return "", err
		}

		ref := Reference{Repo: repo, Digest: image.Digest}
		if isBlocked, err := i.isNewlyBlocked(ctx, ref, g); err != nil || isBlocked {
			return ref.String(), err
		}
	}
	return "", nil
}

// isNewlyBlocked reports whether an image has the signatures that it needs now, but not those that it will need.
func (i *Images) isNewlyBlocked(ctx context.Context, image Reference, g gain) (bool, error) {
	verdict, err := i.Signatures.Verify(ctx, image.Repo, image.Digest)
	if err != nil {
		return false, IgnoreUnknown(err)
	}
	return len(verdict.Missing(g.before)) == 0 && len(verdict.Missing(g.after)) > 0, ctx.Err()
}
