package apply

import (
	"cmp"
	"errors"
	"slices"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// policySet holds policies, keyed by their patterns.
type policySet map[string]client.Policy

// ruleTest reports whether a policy sets a certain rule.
type ruleTest func(client.Policy) bool

// sets returns the test for the rule with the given name.
func sets(rule string) ruleTest {
	return func(p client.Policy) bool { return p.Field(rule).IsSet() }
}

func hasImmutable(p client.Policy) bool  { return len(p.Immutable) > 0 }
func hasSigners(p client.Policy) bool    { return len(p.Signers) > 0 }
func hasSignedTags(p client.Policy) bool { return len(p.SignedTags) > 0 }
func hasGate(p client.Policy) bool       { return len(p.ScannedTags) > 0 }

func hasRetention(p client.Policy) bool { return hasRuleForAllTags(p) || len(p.Retention) > 0 }

func hasRuleForAllTags(p client.Policy) bool {
	return slices.ContainsFunc(client.KeepNames, func(rule string) bool { return p.Field(rule).IsSet() })
}

// source returns the policy from which the repositories of a pattern get a rule, or an empty policy if none sets it.
func (all policySet) source(pattern string, has ruleTest) client.Policy {
	if has(all[pattern]) {
		return all[pattern]
	}
	return all.inherited(pattern, has)
}

// inherited is like source, but considers only the policies with broader patterns.
func (all policySet) inherited(pattern string, has ruleTest) client.Policy {
	for _, broader := range fsm.PatternsOf(oci.Repo(pattern)) {
		if broader != pattern && has(all[broader]) {
			return all[broader]
		}
	}
	return client.Policy{}
}

// policyTransition holds all policies, as they are before and after a file is applied.
type policyTransition struct {
	before, after policySet
	namespace     pattern.Namespace // empty for the administrators' policies
}

// sources returns the policies from which a pattern gets a rule before and after the transition. Both are empty if the
// pattern inherits the rule throughout, because the interim version of the broader policy then takes care of the rule.
func (t policyTransition) sources(pattern string, has ruleTest) (before, after client.Policy) {
	if !has(t.before[pattern]) && !has(t.after[pattern]) {
		return client.Policy{}, client.Policy{}
	}
	return t.before.source(pattern, has), t.after.source(pattern, has)
}

// interim returns a policy for the pattern that is as strict as its old and its new rules together. Inherited rules
// count too: adding a rule overrides a broader policy's rule, which may be stricter.
func (t policyTransition) interim(pattern string) (client.Policy, error) {
	interim, err := t.interimRetention(pattern)
	if err != nil {
		return client.Policy{}, err
	}
	interim.Pattern = pattern

	// A more specific policy can't override these two rules.
	before, after := t.before[pattern], t.after[pattern]
	interim.Quota = cmp.Or(min(before.Quota, after.Quota), before.Quota, after.Quota)
	interim.SparseIndexes = before.SparseIndexes && after.SparseIndexes

	before, after = t.sources(pattern, hasImmutable)
	interim.Immutable = unionOfTags(before.Immutable, after.Immutable)

	before, after = t.sources(pattern, hasSigners)
	interim.Signers = union(before.Signers, after.Signers)

	before, after = t.sources(pattern, hasSignedTags)
	interim.SignedTags = unionOfTags(before.SignedTags, after.SignedTags)

	t.setInterimGate(&interim)
	interim.MaxScanAge, err = shorterScanAge(t.sources(pattern, sets("max-scan-age")))
	if err != nil {
		return client.Policy{}, err
	}

	// A namespace without an undo period has that of the administrators, which is never longer than its own.
	defaultUndo := uint32(fsm.DefaultUndo)
	if t.namespace != "" {
		defaultUndo = 0
	}

	interim.Undo, err = t.interimPeriod(pattern, "undo", defaultUndo)
	if err != nil {
		return client.Policy{}, err
	}

	interim.KeepUntagged, err = t.interimPeriod(pattern, "keep-untagged", fsm.KeepForever)
	return interim, err
}

// hoursOf returns the period that a rule has in each of two policies, or 0 where it isn't set.
func hoursOf(rule string, a, b client.Policy) (hoursA, hoursB uint32, err error) {
	hoursA, errA := a.Field(rule).Hours()
	hoursB, errB := b.Field(rule).Hours()
	return hoursA, hoursB, errors.Join(errA, errB)
}

// interimPeriod returns the longer one of a pattern's old and new period. A period that no policy sets counts as
// byDefault hours.
func (t policyTransition) interimPeriod(pattern, rule string, byDefault uint32) (string, error) {
	has := sets(rule)
	before, after := t.sources(pattern, has)
	oldHours, newHours, err := hoursOf(rule, before, after)
	if err != nil {
		return "", err
	}

	// The default takes a rule of its own only if a rule has to be replaced, or if a broader one is about to begin.
	keepsDefault := oldHours == 0 && newHours < byDefault && !has(t.after.inherited(pattern, has))
	if keepsDefault || (oldHours == 0 && newHours == 0) {
		return "", nil
	}
	return client.FormatHours(max(cmp.Or(oldHours, byDefault), cmp.Or(newHours, byDefault))), nil
}

// setInterimGate gives a policy the gate that refuses whatever its old or its new gate refuses.
func (t policyTransition) setInterimGate(interim *client.Policy) {
	before, after := t.sources(interim.Pattern, hasGate)
	if !hasGate(before) {
		before = after
	} else if !hasGate(after) {
		after = before
	}

	interim.ScannedTags = unionOfTags(before.ScannedTags, after.ScannedTags)
	interim.Fixable = before.Fixable && after.Fixable
	interim.AllowUnknown = before.AllowUnknown && after.AllowUnknown
	interim.Trust = intersection(after.Trust, before.Trust)

	interim.FailOn = after.FailOn
	if slices.Index(fsm.Severities, before.FailOn) > slices.Index(fsm.Severities, after.FailOn) {
		interim.FailOn = before.FailOn
	}
}

// shorterScanAge returns the stricter max_scan_age of two policies, which is empty if that is the default.
func shorterScanAge(a, b client.Policy) (string, error) {
	ageA, ageB, err := hoursOf("max-scan-age", a, b)

	shorter := ageB
	if cmp.Or(ageA, fsm.DefaultMaxScanAge) < cmp.Or(ageB, fsm.DefaultMaxScanAge) {
		shorter = ageA
	}
	return client.FormatHours(shorter), err
}

// interimRetention returns retention rules that keep every tag that the old or the new rules keep.
func (t policyTransition) interimRetention(pattern string) (client.Policy, error) {
	before, after := t.sources(pattern, hasRetention)

	if hasRetention(before) != hasRetention(after) {
		// One side keeps all tags. That takes a rule of its own only if there is a broader rule to override.
		if hasRetention(t.before.inherited(pattern, hasRetention)) || hasRetention(t.after.inherited(pattern, hasRetention)) {
			return client.Policy{KeepTags: []string{"*"}}, nil
		}
		return client.Policy{}, nil
	}

	var err error
	after.Retention, err = normalizeRetention(after.Retention)
	if err != nil {
		return client.Policy{}, err
	}

	// Rules for different tags can't be combined field by field, so the interim policy keeps every tag.
	if !selectSameTags(before, after) {
		return client.Policy{KeepTags: []string{"*"}, Retention: after.Retention}, nil
	}

	oldHours, newHours, err := hoursOf("keep-used", before, after)
	return client.Policy{
		KeepLast:     max(before.KeepLast, after.KeepLast),
		KeepVersions: max(before.KeepVersions, after.KeepVersions),
		KeepUsed:     client.FormatHours(max(oldHours, newHours)),
		KeepTags:     unionOfTags(before.KeepTags, after.KeepTags),
		Retention:    after.Retention,
	}, err
}

// unionOfTags returns a list of tag patterns that matches at least the tags that a or b matches. It keeps only the
// exclusions that both lists have, because any other one could take tags away from the other list.
func unionOfTags(a, b []string) []string {
	if len(a) == 0 || len(b) == 0 {
		return union(a, b)
	}

	shared := intersection(a, b)
	isOneSided := func(term string) bool { return pattern.IsExclusion(term) && !slices.Contains(shared, term) }
	return slices.DeleteFunc(slices.Clone(union(a, b)), isOneSided)
}
