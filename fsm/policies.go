package fsm

import (
	"cmp"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// Policy holds the rules for the repositories that match a pattern. A rule whose field has the zero value isn't set,
// and is inherited from policies with less specific patterns.
//
// The four Keep fields are the retention rules, which are inherited as a group. If any of them is set, a tag is deleted
// unless at least one rule keeps it.
type Policy struct {
	// Pattern is a repository name, PREFIX/** or **.
	Pattern string
	// Undo is the undo period: the number of hours during which deleted and replaced images can be restored.
	Undo uint32
	// Immutable holds patterns, such as v*, for the tags that can't be pointed at a different image.
	Immutable []string
	// Quota limits the total size of all matching repositories, in bytes. Unlike other rules, a quota is never overridden:
	// the quotas of all matching policies apply.
	Quota int64

	// KeepLast is how many of the most recently pushed images keep their tags.
	KeepLast int
	// KeepVersions is how many releases keep their tags, counting down from the highest version number.
	KeepVersions int
	// KeepUsed keeps the tags that were pushed or pulled within this many hours.
	KeepUsed uint32
	// KeepTags keeps the tags that match one of these patterns.
	KeepTags []string

	// SparseIndexes allows an index to be pushed even if some of the manifests that it lists aren't in the repository.
	SparseIndexes bool

	// Signers lists who must have signed an image. Until all of them have signed, only callers with the push permission
	// can pull the image. Package images enforces this rule and SignedTags, because the state can't read the blobs that
	// hold signatures.
	Signers []string
	// SignedTags holds patterns for the tags that may only point at images that all Signers have signed.
	SignedTags []string

	// Generation is the log index of the policy's last change.
	Generation uint64
}

// PolicyUse is a policy together with the number of bytes that count against its quota.
type PolicyUse struct {
	Policy
	Used int64
}

// maxPolicyPatterns limits the length of each list in a policy.
const maxPolicyPatterns = 100

// Check returns ErrPolicyInvalid if the policy's pattern or one of its rules is invalid.
func (p Policy) Check() error {
	if p.Pattern != "**" {
		if _, err := ParseRepo(strings.TrimSuffix(p.Pattern, "/**")); err != nil {
			return ErrPolicyInvalid
		}
	}

	for _, list := range [][]string{p.Immutable, p.KeepTags, p.Signers, p.SignedTags} {
		if len(list) > maxPolicyPatterns {
			return ErrPolicyInvalid
		}

		for _, entry := range list {
			if pattern.CheckTag(entry) != nil || len(entry) > maxID {
				return ErrPolicyInvalid
			}
		}
	}

	if p.Quota < 0 || p.KeepLast < 0 || p.KeepVersions < 0 {
		return ErrPolicyInvalid
	}

	return nil
}

// isEmpty reports whether the policy sets no rules at all.
func (p Policy) isEmpty() bool {
	return p.Undo == 0 &&
		len(p.Immutable) == 0 &&
		p.Quota == 0 &&
		!p.HasRetention() &&
		!p.SparseIndexes &&
		len(p.Signers) == 0 &&
		len(p.SignedTags) == 0
}

// with returns a copy of p, overlaid with the rules that are set in other.
func (p Policy) with(other Policy) Policy {
	p.Undo = cmp.Or(other.Undo, p.Undo)
	p.Quota = cmp.Or(other.Quota, p.Quota)
	p.KeepLast = cmp.Or(other.KeepLast, p.KeepLast)
	p.KeepVersions = cmp.Or(other.KeepVersions, p.KeepVersions)
	p.KeepUsed = cmp.Or(other.KeepUsed, p.KeepUsed)
	p.SparseIndexes = other.SparseIndexes || p.SparseIndexes

	if len(other.Immutable) > 0 {
		p.Immutable = other.Immutable
	}
	if len(other.KeepTags) > 0 {
		p.KeepTags = other.KeepTags
	}
	if len(other.Signers) > 0 {
		p.Signers = other.Signers
	}
	if len(other.SignedTags) > 0 {
		p.SignedTags = other.SignedTags
	}

	return p
}

// unset clears the rule with the given name. It returns false if no rule has that name.
func (p *Policy) unset(name string) bool {
	switch name {
	case "undo":
		p.Undo = 0
	case "immutable":
		p.Immutable = nil
	case "quota":
		p.Quota = 0
	case "keep-last":
		p.KeepLast = 0
	case "keep-versions":
		p.KeepVersions = 0
	case "keep-used":
		p.KeepUsed = 0
	case "keep-tags":
		p.KeepTags = nil
	case "sparse-indexes":
		p.SparseIndexes = false
	case "signers":
		p.Signers = nil
	case "signed-tags":
		p.SignedTags = nil
	default:
		return false
	}
	return true
}

// PatternsOf lists all policy patterns that match a repository, most specific first. For a/b, these are a/b, a/** and
// **.
func PatternsOf(name Repo) []string {
	patterns := []string{string(name)}

	parent := string(name)
	for {
		slash := strings.LastIndexByte(parent, '/')
		if slash < 0 {
			return append(patterns, "**")
		}

		parent = parent[:slash]
		patterns = append(patterns, parent+"/**")
	}
}

// matches reports whether the policy applies to a repository. It runs for every upload, so it avoids allocations.
func (p Policy) matches(name Repo) bool {
	if namePrefix, isWildcard := strings.CutSuffix(p.Pattern, "**"); isWildcard {
		return strings.HasPrefix(string(name), namePrefix)
	}

	return string(name) == p.Pattern
}

// policiesOf returns the policies that match a repository, most specific first. It fails if a record is damaged.
func policiesOf(tx *bolt.Tx, name Repo) ([]PolicyUse, error) {
	if !hasPrefix(tx, bucketPolicies, nil) {
		return nil, nil
	}

	var policies []PolicyUse
	for _, candidate := range PatternsOf(name) {
		policy, found, err := read[PolicyUse](tx, bucketPolicies, []byte(candidate))
		if err != nil {
			return nil, err
		}
		if found {
			policies = append(policies, policy)
		}
	}

	return policies, nil
}

// policiesOf returns the matching policies while a command is applied. A damaged record stops the node, which would
// otherwise ignore that policy and diverge from the other nodes.
func (w *writer) policiesOf(name Repo) []PolicyUse {
	policies, err := policiesOf(w.tx, name)
	w.noteError(err)
	return policies
}

// policyOf returns the effective rules for a repository, merged from all matching policies. Pattern and Quota aren't
// set.
func policyOf(tx *bolt.Tx, name Repo) (Policy, error) {
	policies, err := policiesOf(tx, name)
	return merge(policies), err
}

// merge combines policies, which must be sorted most specific first, into the effective rules. It also modifies the
// slice by clearing each rule that a more specific policy overrides, so that the slice shows where each effective rule
// comes from.
func merge(policies []PolicyUse) Policy {
	var effective Policy
	for i := range policies {
		policy := &policies[i].Policy
		policy.clearOverridden(effective)
		effective = effective.with(*policy)
	}

	// Quotas can't be merged, because each covers a different set of repositories.
	effective.Quota = 0
	return effective
}

// clearOverridden clears the rules of p that a more specific policy has already set.
func (p *Policy) clearOverridden(specific Policy) {
	if specific.Undo != 0 {
		p.Undo = 0
	}
	if len(specific.Immutable) > 0 {
		p.Immutable = nil
	}

	if specific.HasRetention() {
		p.KeepLast = 0
		p.KeepVersions = 0
		p.KeepUsed = 0
		p.KeepTags = nil
	}

	if specific.SparseIndexes {
		p.SparseIndexes = false
	}
	if len(specific.Signers) > 0 {
		p.Signers = nil
	}
	if len(specific.SignedTags) > 0 {
		p.SignedTags = nil
	}
}

// policyOf returns the effective rules for a repository, and caches them for the current command. A command may need
// the rules for each of thousands of tags, and a name can match more than a hundred patterns.
func (c *change) policyOf(name Repo) Policy {
	if c.rules.index != c.index || c.rules.repo != name {
		c.rules = cachedRules{index: c.index, repo: name, policy: merge(c.policiesOf(name))}
	}

	return c.rules.policy
}

// cachedRules holds the effective rules for one repository. They are only valid for the command at the given log index.
type cachedRules struct {
	index  uint64
	repo   Repo
	policy Policy
}

// IsImmutable reports whether the policy forbids pointing a tag at a different image. Tags that start with "sha256-"
// are exempt, because clients update them to attach signatures.
func (p Policy) IsImmutable(t Tag) bool {
	return !strings.HasPrefix(string(t), "sha256-") && matchesTag(p.Immutable, t)
}

func matchesTag(patterns []string, t Tag) bool {
	return pattern.MatchTag(string(t), patterns...)
}

var policyCommands = numbered{14: PutPolicy{}, 15: DeletePolicy{}}

// PutPolicy creates or updates the policy for Policy.Pattern, and returns a PolicyResult. It first clears the rules
// named in Unset, then applies the rules that Policy sets, and leaves all other rules unchanged. If no rules remain,
// the policy is removed. The command is refused with ErrPolicyInvalid if a pattern or a rule is invalid.
type PutPolicy struct {
	Policy Policy
	Unset  []string // names of the rules to clear, such as keep-last
}

// PolicyResult holds a policy as it was before a change and as it is now. A policy that doesn't exist is represented by
// its Pattern without any rules.
type PolicyResult struct{ Was, Now Policy }

// result computes the policy that the command would produce, without storing it.
func (cmd PutPolicy) result(tx *bolt.Tx) (PolicyResult, error) {
	if err := cmd.Policy.Check(); err != nil {
		return PolicyResult{}, err
	}

	stored, _, readErr := read[PolicyUse](tx, bucketPolicies, []byte(cmd.Policy.Pattern))
	stored.Pattern = cmd.Policy.Pattern

	updated := stored.Policy
	for _, rule := range cmd.Unset {
		if !updated.unset(rule) {
			return PolicyResult{}, ErrPolicyInvalid
		}
	}

	return PolicyResult{Was: stored.Policy, Now: updated.with(cmd.Policy)}, readErr
}

func (cmd PutPolicy) apply(c *change) (Result, error) {
	k := []byte(cmd.Policy.Pattern)
	var rec PolicyUse
	found := c.getRecord(bucketPolicies, k, &rec)

	result, err := cmd.result(c.tx)
	if err != nil {
		return nil, err
	}

	if result.Now.isEmpty() {
		c.deletePolicy(cmd.Policy.Pattern)
		return result, nil
	}

	if !found {
		rec.Used = c.recountUsage(cmd.Policy.Pattern)
	}
	rec.Policy = result.Now
	rec.Generation = c.index
	c.putRecord(bucketPolicies, k, &rec)
	c.quotas.hasPolicies = true

	return result, nil
}

// TryPolicy is a dry run of a PutPolicy: it returns the command's result without changing the state. It returns
// ErrPolicyInvalid if a pattern or a rule is invalid.
func (s *State) TryPolicy(cmd PutPolicy) (PolicyResult, error) {
	return query(s, cmd.result)
}

// DeletePolicy removes a policy, and returns a PolicyResult. The command is refused with ErrPolicyUnknown if no policy
// has this pattern.
type DeletePolicy struct {
	Pattern string
}

func (cmd DeletePolicy) apply(c *change) (Result, error) {
	var rec PolicyUse
	if !c.getRecord(bucketPolicies, []byte(cmd.Pattern), &rec) {
		return nil, ErrPolicyUnknown
	}

	c.deletePolicy(cmd.Pattern)
	return PolicyResult{Was: rec.Policy, Now: Policy{Pattern: cmd.Pattern}}, nil
}

// Policies returns all policies, sorted by pattern. It fails only if the state can't be read.
func (s *State) Policies() ([]PolicyUse, error) {
	return query(s, func(tx *bolt.Tx) ([]PolicyUse, error) {
		return recordsOf[PolicyUse](tx, bucketPolicies, nil)
	})
}

// PoliciesOf returns the policies that match a repository, most specific first, and the effective rules that result
// from them. Overridden rules are cleared in the returned policies. PoliciesOf fails only if the state can't be read.
func (s *State) PoliciesOf(r Repo) (applied []PolicyUse, rules Policy, err error) {
	return s.PoliciesWith(Policy{}, string(r))
}

// PoliciesWith previews a policy change: it returns what PoliciesOf would return if draft replaced the stored policy
// with the same pattern. The name can be a repository or a policy pattern. PoliciesWith fails only if the state can't
// be read.
func (s *State) PoliciesWith(draft Policy, name string) (applied []PolicyUse, rules Policy, err error) {
	applied, err = query(s, func(tx *bolt.Tx) ([]PolicyUse, error) {
		return policiesWith(tx, draft, name)
	})
	if err != nil {
		return nil, Policy{}, err
	}

	rules = merge(applied)
	return applied, rules, nil
}

func policiesWith(tx *bolt.Tx, draft Policy, name string) ([]PolicyUse, error) {
	// If the name is itself a pattern such as team/**, PatternsOf lists it twice.
	candidates := slices.Compact(PatternsOf(Repo(name)))

	var matching []PolicyUse
	for _, candidate := range candidates {
		rec, _, err := read[PolicyUse](tx, bucketPolicies, []byte(candidate))
		if err != nil {
			return nil, err
		}

		if candidate == draft.Pattern {
			rec.Policy = draft
		}
		if !rec.isEmpty() {
			matching = append(matching, rec)
		}
	}

	return matching, nil
}
