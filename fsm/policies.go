package fsm

import (
	"cmp"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// Policy has rules for the repositories of a pattern: NAME, PREFIX/** or **. A rule with the zero value is not set, and
// is inherited from policies with shorter patterns.
type Policy struct {
	Pattern string
	// Undo is the number of hours in which deleted and replaced images can be restored.
	Undo uint32
	// Immutable has patterns of tags that can't be moved, such as v*.
	Immutable []string
	// Quota limits the bytes of the blobs and manifests in all repositories of the pattern. Unlike the other rules, the
	// quotas of all matching policies apply.
	Quota int64
	// KeepLast keeps the tags of that many newest images, and KeepVersions the tags of that many highest releases.
	// KeepUsed keeps the tags that were used within that many hours, and KeepTags the tags that match a pattern. If any
	// of the four is set, all other tags are deleted.
	KeepLast     int
	KeepVersions int
	KeepUsed     uint32
	KeepTags     []string
	// SparseIndexes accepts an index although the repository lacks some of the manifests that it lists.
	SparseIndexes bool
	// Signers must all have signed an image, or only callers that may push can pull it. SignedTags has patterns of tags
	// that may point only at such images. Package images enforces both, since the state doesn't read blobs.
	Signers    []string
	SignedTags []string
	// Generation is the log index of the last change.
	Generation uint64
}

// PolicyUse is a policy with the bytes that its repositories use.
type PolicyUse struct {
	Policy
	Used int64
}

const maxPolicyPatterns = 100

func (p Policy) check() error {
	if _, err := ParseRepo(strings.TrimSuffix(p.Pattern, "/**")); err != nil && p.Pattern != "**" {
		return ErrPolicyInvalid
	}
	for _, list := range [][]string{p.Immutable, p.KeepTags, p.Signers, p.SignedTags} {
		if len(list) > maxPolicyPatterns {
			return ErrPolicyInvalid
		}
		for _, tag := range list {
			if pattern.CheckTag(tag) != nil || len(tag) > maxID {
				return ErrPolicyInvalid
			}
		}
	}
	if p.Quota < 0 || p.KeepLast < 0 || p.KeepVersions < 0 {
		return ErrPolicyInvalid
	}
	return nil
}

// isEmpty reports whether the policy sets no rule.
func (p Policy) isEmpty() bool {
	return p.Undo == 0 && len(p.Immutable) == 0 && p.Quota == 0 && !p.HasRetention() && !p.SparseIndexes &&
		len(p.Signers) == 0 && len(p.SignedTags) == 0
}

// with returns p with the rules that other sets.
func (p Policy) with(other Policy) Policy {
	p.Undo, p.Quota = cmp.Or(other.Undo, p.Undo), cmp.Or(other.Quota, p.Quota)
	p.KeepLast, p.KeepVersions = cmp.Or(other.KeepLast, p.KeepLast), cmp.Or(other.KeepVersions, p.KeepVersions)
	p.KeepUsed, p.SparseIndexes = cmp.Or(other.KeepUsed, p.KeepUsed), other.SparseIndexes || p.SparseIndexes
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

// unset drops a rule, and reports whether name is the name of a rule.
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

// patternsOf lists the patterns that match a repository, the longest first.
func patternsOf(r Repo) []string {
	out := []string{string(r)}
	for name := string(r); ; {
		i := strings.LastIndexByte(name, '/')
		if i < 0 {
			return append(out, "**")
		}
		name = name[:i]
		out = append(out, name+"/**")
	}
}

// matches reports whether a policy is for a repository. It is called for each upload, and allocates nothing.
func (p Policy) matches(r Repo) bool {
	name, all := strings.CutSuffix(p.Pattern, "**")
	return string(r) == name || all && strings.HasPrefix(string(r), name)
}

// policiesOf returns the policies that match a repository, the one with the longest pattern first.
func policiesOf(tx *bolt.Tx, r Repo) []PolicyUse {
	var out []PolicyUse
	if !hasPrefix(tx, bucketPolicies, nil) {
		return nil
	}
	for _, pattern := range patternsOf(r) {
		if rec, found, err := read[PolicyUse](tx, bucketPolicies, []byte(pattern)); found && err == nil {
			out = append(out, rec)
		}
	}
	return out
}

// policyOf returns the rules for a repository. Its Pattern and Quota are empty.
func policyOf(tx *bolt.Tx, r Repo) Policy { return merge(policiesOf(tx, r)) }

// merge decides which rules apply. The policies must be sorted, the longest pattern first. It returns the rules, and
// clears each overridden rule in policies. So policies then explains where each rule comes from.
func merge(policies []PolicyUse) Policy {
	var rules Policy
	for i := range policies {
		p := &policies[i].Policy
		if rules.Undo != 0 {
			p.Undo = 0
		}
		if len(rules.Immutable) > 0 {
			p.Immutable = nil
		}
		if rules.HasRetention() {
			p.KeepLast, p.KeepVersions, p.KeepUsed, p.KeepTags = 0, 0, 0, nil
		}
		if rules.SparseIndexes {
			p.SparseIndexes = false
		}
		if len(rules.Signers) > 0 {
			p.Signers = nil
		}
		if len(rules.SignedTags) > 0 {
			p.SignedTags = nil
		}
		rules = rules.with(*p)
	}
	rules.Quota = 0
	return rules
}

// policyOf returns the rules for a repository. It caches them until the command ends: a command may need them for each
// of thousands of tags, and a name can match more than a hundred patterns.
func (c *change) policyOf(r Repo) Policy {
	if c.rules.index != c.index || c.rules.repo != r {
		c.rules = cachedRules{index: c.index, repo: r, policy: policyOf(c.tx, r)}
	}
	return c.rules.policy
}

// cachedRules has the rules for a repository during the command with a log index.
type cachedRules struct {
	index  uint64
	repo   Repo
	policy Policy
}

// isImmutable reports whether a tag can't be moved. Tags such as sha256-… can always be moved: clients attach
// signatures with them.
func (p Policy) isImmutable(t Tag) bool {
	return !strings.HasPrefix(string(t), "sha256-") && matchesTag(p.Immutable, t)
}

func matchesTag(patterns []string, t Tag) bool {
	return pattern.MatchTag(string(t), patterns...)
}

var policyCommands = numbered{14: PutPolicy{}, 15: DeletePolicy{}}

// PutPolicy changes the policy of Policy.Pattern, or adds it. It drops the rules in Unset, and sets the rules that
// Policy sets. All other rules stay. A policy that is left without rules is removed. The command is refused with
// ErrPolicyInvalid if a pattern or a rule is invalid. Answer: PolicyAnswer.
type PutPolicy struct {
	Policy Policy
	Unset  []string // names of rules, such as keep-last
}

// PolicyAnswer has a policy before and after a change. A policy that doesn't exist has only its Pattern.
type PolicyAnswer struct{ Was, Now Policy }

// result computes the change, and stores nothing.
func (p PutPolicy) result(tx *bolt.Tx) (PolicyAnswer, error) {
	if err := p.Policy.check(); err != nil {
		return PolicyAnswer{}, err
	}
	rec, _, err := read[PolicyUse](tx, bucketPolicies, []byte(p.Policy.Pattern))
	rec.Pattern = p.Policy.Pattern
	now := rec.Policy
	for _, name := range p.Unset {
		if !now.unset(name) {
			return PolicyAnswer{}, ErrPolicyInvalid
		}
	}
	return PolicyAnswer{Was: rec.Policy, Now: now.with(p.Policy)}, err
}

func (p PutPolicy) apply(c *change) (Answer, error) {
	k := []byte(p.Policy.Pattern)
	var rec PolicyUse
	exists := c.getRecord(bucketPolicies, k, &rec)
	answer, err := p.result(c.tx)
	if err != nil {
		return nil, err
	}
	if answer.Now.isEmpty() {
		c.del(bucketPolicies, k)
		return answer, nil
	}
	if !exists {
		rec.Used = c.usage(p.Policy.Pattern)
	}
	rec.Policy = answer.Now
	rec.Generation = c.index
	c.putRecord(bucketPolicies, k, &rec)
	c.quotas.hasPolicies = true
	return answer, nil
}

// TryPolicy returns what a PutPolicy would answer, and changes nothing.
func (s *State) TryPolicy(p PutPolicy) (PolicyAnswer, error) { return query(s, p.result) }

// DeletePolicy removes a policy. It is refused with ErrPolicyUnknown if there is none with this pattern. Answer:
// PolicyAnswer.
type DeletePolicy struct {
	Pattern string
}

func (d DeletePolicy) apply(c *change) (Answer, error) {
	var rec PolicyUse
	if !c.getRecord(bucketPolicies, []byte(d.Pattern), &rec) {
		return nil, ErrPolicyUnknown
	}
	c.del(bucketPolicies, []byte(d.Pattern))
	return PolicyAnswer{Was: rec.Policy, Now: Policy{Pattern: d.Pattern}}, nil
}

// Policies returns all policies, by pattern.
func (s *State) Policies() ([]PolicyUse, error) {
	return query(s, func(tx *bolt.Tx) ([]PolicyUse, error) { return recordsOf[PolicyUse](tx, bucketPolicies, nil) })
}

// PoliciesOf returns the policies that match a repository, and their merged rules. The longest pattern comes first, and
// each policy has only the rules that apply.
func (s *State) PoliciesOf(r Repo) (applied []PolicyUse, rules Policy, err error) {
	return s.PoliciesWith(Policy{}, string(r))
}

// PoliciesWith is like PoliciesOf, but p takes the place of the stored policy with its pattern. The name is a
// repository, or a pattern that stands for its repositories.
func (s *State) PoliciesWith(p Policy, name string) (applied []PolicyUse, rules Policy, err error) {
	applied, err = query(s, func(tx *bolt.Tx) ([]PolicyUse, error) { return policiesWith(tx, p, name) })
	return applied, merge(applied), err
}

func policiesWith(tx *bolt.Tx, p Policy, name string) (matching []PolicyUse, err error) {
	for _, pattern := range slices.Compact(patternsOf(Repo(name))) {
		rec, _, err := read[PolicyUse](tx, bucketPolicies, []byte(pattern))
		if err != nil {
			return nil, err
		}
		if pattern == p.Pattern {
			rec.Policy = p
		}
		if !rec.isEmpty() {
			matching = append(matching, rec)
		}
	}
	return matching, nil
}
