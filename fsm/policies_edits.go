package fsm

import (
	"cmp"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// EditPolicy is the general form of PutPolicy and DeletePolicy, which also handles the policies of namespaces and
// scoped retention rules. Propose the result of its Command method.
//
// The command is refused with:
//   - ErrPolicyInvalid if a pattern or a rule is invalid, or if the pattern lies outside the namespace
//   - ErrPolicyUnknown if the policy or the retention rule to remove doesn't exist
//   - ErrPolicyLimit if the policy would be too large, or if the namespace has too many policies
type EditPolicy struct {
	// Put holds the pattern, and the changes to all rules except the scoped retention rules.
	Put       PutPolicy
	Retention []RetentionEdit
	// Remove removes the policy with all its rules.
	Remove bool

	// Namespace is empty for a policy of the administrators.
	Namespace pattern.Namespace
	// CountWithin is the namespace whose limit a new policy counts against: Namespace, or one that encloses it. Without
	// it, an owner could evade the limit by making up nested namespaces. If it is empty, no limit applies.
	CountWithin pattern.Namespace
}

// RetentionEdit creates or updates the retention rule for the set of patterns in Rule.Tags, in the way that PutPolicy
// updates a policy. A rule that is left without a Keep field is removed.
type RetentionEdit struct {
	Rule  RetentionRule
	Unset []string // names of the fields to clear, such as keep-last

	// KeepAliases replaces the field of that name, unless it is nil.
	KeepAliases *bool `level:"4"`
}

// Command returns cmd itself, or an EditScanPolicy if cmd sets or unsets a rule about scans.
func (cmd EditPolicy) Command() Command {
	scan := cmd.Put.Policy.Scan
	isScanRule := func(name string) bool { return scan.fields()[name] != nil }
	if scan.isEmpty() && !slices.ContainsFunc(cmd.Put.Unset, isScanRule) {
		return cmd
	}
	return EditScanPolicy{Edit: cmd, Scan: scan}
}

// Level returns 6 if the command unsets the exceptions, 5 if it unsets the keep-untagged rule, and 4 if a list of tag
// patterns has exclusions. Older nodes would refuse those. See LevelOf.
func (cmd EditPolicy) Level() int {
	switch {
	case cmd.unsets("except"):
		return levelLeases
	case cmd.unsets("keep-untagged"):
		return levelUntagged
	case cmd.Requested().TagSelectors().HasExclusions():
		return levelLogins
	}
	return levelNamespaces
}

// unsets reports whether the command unsets a rule in the policy, or in one of its retention rules.
func (cmd EditPolicy) unsets(rule string) bool {
	unsetsRule := func(edit RetentionEdit) bool { return slices.Contains(edit.Unset, rule) }
	return slices.Contains(cmd.Put.Unset, rule) || slices.ContainsFunc(cmd.Retention, unsetsRule)
}

// Requested returns the policy that consists of just the rules that the command sets.
func (cmd EditPolicy) Requested() Policy {
	policy := cmd.Put.Policy
	policy.Namespace = cmd.Namespace
	policy.Retention = nil

	for _, edit := range cmd.Retention {
		policy.Retention = append(policy.Retention, edit.Rule)
	}
	return policy
}

func (cmd EditPolicy) apply(c *change) (Result, error) {
	if _, err := c.editPolicy(cmd); err != nil {
		return nil, err
	}
	return Done{}, nil
}

func (c *change) editPolicy(cmd EditPolicy) (Result, error) {
	results, err := c.editPolicies([]EditPolicy{cmd})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// editPolicies makes all the edits or none of them. Each must concern another policy.
func (c *change) editPolicies(edits []EditPolicy) ([]PolicyResult, error) {
	records := make([]PolicyUse, len(edits))
	results := make([]PolicyResult, len(edits))

	for i, edit := range edits {
		var err error
		records[i], err = readPolicy(c.tx, edit.Requested())
		c.noteError(err)

		results[i], err = edit.result(c.tx)
		if err != nil {
			return nil, err
		}
	}

	if err := checkPolicyCount(c.tx, edits, results); err != nil {
		return nil, err
	}

	for i, result := range results {
		c.replacePolicy(records[i], result.Now)
	}
	return results, nil
}

// replacePolicy gives a stored policy new rules, or removes it if there are none.
func (c *change) replacePolicy(rec PolicyUse, now Policy) {
	if !rec.Scan.isEmpty() || !now.Scan.isEmpty() {
		c.putNumber(keyScanRules, c.index)
	}

	if now.IsEmpty() {
		c.deletePolicy(rec.Key())
		return
	}

	if rec.IsEmpty() {
		rec.Used = c.recountUsage(now)
	} else if !slices.Equal(rec.Except, now.Except) {
		c.deleteMirroredUsage(rec.Key())
		rec.Used = c.recountUsage(now)
	}

	rec.Policy = now
	rec.Generation = c.index
	c.putPolicy(rec)
	c.quotas.hasPolicies = true
}

// TryPolicy is a dry run of an EditPolicy. It returns the policy before and after the change, or the command's error.
// The number of policies is left to CheckPolicyCount.
func (s *State) TryPolicy(cmd EditPolicy) (PolicyResult, error) {
	return s.query(cmd.result)
}

// CheckPolicyCount returns ErrPolicyLimit if a namespace would have too many policies after some edits, given the
// result of TryPolicy for each of them.
func (s *State) CheckPolicyCount(edits []EditPolicy, results []PolicyResult) error {
	return s.applier.view(func(tx *bolt.Tx) error { return checkPolicyCount(tx, edits, results) })
}

func checkPolicyCount(tx *bolt.Tx, edits []EditPolicy, results []PolicyResult) error {
	growth := make(map[pattern.Namespace]int)
	for i, edit := range edits {
		if results[i].Was.IsEmpty() {
			growth[edit.CountWithin]++
		}
		if results[i].Now.IsEmpty() {
			growth[edit.CountWithin]--
		}
	}

	for namespace, added := range growth {
		if namespace != "" && added > 0 && countPolicies(tx, namespace)+added > MaxNamespacePolicies {
			return ErrPolicyLimit
		}
	}
	return nil
}

// result computes the policy that the command would produce, without storing it.
func (cmd EditPolicy) result(tx *bolt.Tx) (PolicyResult, error) {
	stored, err := readPolicy(tx, cmd.Requested())
	if err != nil {
		return PolicyResult{}, err
	}

	if cmd.Remove {
		if stored.IsEmpty() {
			return PolicyResult{}, ErrPolicyUnknown
		}
		return PolicyResult{Was: stored.Policy, Now: stored.withoutRules()}, nil
	}

	if err := cmd.Requested().Check(); err != nil {
		return PolicyResult{}, err
	}

	updated, err := cmd.Put.update(stored.Policy)
	if err != nil {
		return PolicyResult{}, err
	}

	for _, edit := range cmd.Retention {
		updated.Retention, err = edit.update(updated.Retention)
		if err != nil {
			return PolicyResult{}, err
		}
	}

	return PolicyResult{Was: stored.Policy, Now: updated}, cmd.checkSize(updated)
}

func (cmd EditPolicy) checkSize(policy Policy) error {
	if len(policy.Retention) > maxRetentionRules {
		return ErrPolicyLimit
	}
	if cmd.CountWithin == "" || policy.IsEmpty() {
		return nil
	}

	data, err := encodePolicy(PolicyUse{Policy: policy})
	if err != nil {
		return err
	}
	if len(data) > maxNamespacePolicyBytes {
		return ErrPolicyLimit
	}
	return nil
}

// update returns a copy of the rules with the edit applied. The rules stay sorted by their tag patterns.
func (e RetentionEdit) update(rules []RetentionRule) ([]RetentionRule, error) {
	tags := e.Rule.Tags.Sorted()
	compareTags := func(rule RetentionRule, tags pattern.TagList) int { return rule.Tags.Compare(tags) }
	i, exists := slices.BinarySearchFunc(rules, tags, compareTags)

	rules = slices.Clone(rules)
	var old RetentionRule
	if exists {
		old = rules[i]
		rules = slices.Delete(rules, i, i+1)
	}

	updated, err := PutPolicy{Policy: e.Rule.asPolicy(), Unset: e.Unset}.update(old.asPolicy())
	switch {
	case err != nil:
		return nil, err
	case !updated.HasRetention() && !exists:
		return nil, ErrPolicyUnknown
	case !updated.HasRetention():
		return rules, nil
	}

	rule := updated.ruleForAllTags()
	rule.Tags = tags
	rule.KeepAliases = *cmp.Or(e.KeepAliases, &old.KeepAliases)
	return slices.Insert(rules, i, rule), nil
}
