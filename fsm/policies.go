package fsm

import (
	"cmp"
	"path"
	"strings"

	bolt "go.etcd.io/bbolt"
)

// Policy has rules for the repositories of a pattern: NAME, PREFIX/** or **. A rule with the zero value is inherited
// from policies with shorter patterns.
type Policy struct {
	Pattern string
	// Undo is the number of hours in which deleted and replaced images can be restored.
	Undo uint32
	// Immutable has patterns of tags that can't be moved, such as v*.
	Immutable []string
	// Quota limits the bytes of the blobs and manifests in all repositories of the pattern. Unlike the other rules, the
	// quotas of all matching policies apply.
	Quota int64
	// KeepLast keeps the tags of that many newest images, KeepUsed the tags that were used within that many hours, and
	// KeepTags the tags that match a pattern. If any of the three is set, all other tags are deleted.
	KeepLast int
	KeepUsed uint32
	KeepTags []string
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
	for _, list := range [][]string{p.Immutable, p.KeepTags} {
		if len(list) > maxPolicyPatterns {
			return ErrPolicyInvalid
		}
		for _, tag := range list {
			if _, err := path.Match(tag, ""); err != nil || tag == "" || len(tag) > maxID {
				return ErrPolicyInvalid
			}
		}
	}
	if p.Quota < 0 || p.KeepLast < 0 {
		return ErrPolicyInvalid
	}
	return nil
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

func merge(policies []PolicyUse) Policy {
	var out Policy
	for _, p := range policies {
		out.Undo = cmp.Or(out.Undo, p.Undo)
		if out.Immutable == nil {
			out.Immutable = p.Immutable
		}
		if !out.HasRetention() {
			out.KeepLast, out.KeepUsed, out.KeepTags = p.KeepLast, p.KeepUsed, p.KeepTags
		}
	}
	return out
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
	for _, p := range patterns {
		if ok, _ := path.Match(p, string(t)); ok {
			return true
		}
	}
	return false
}

var policyCommands = numbered{14: PutPolicy{}, 15: DeletePolicy{}}

// PutPolicy adds a policy, or replaces the one of the same pattern. It is refused with ErrPolicyInvalid if a pattern or
// a rule is invalid.
type PutPolicy struct {
	Policy Policy
}

func (p PutPolicy) apply(c *change) (Answer, error) {
	if err := p.Policy.check(); err != nil {
		return nil, err
	}
	k := []byte(p.Policy.Pattern)
	var rec PolicyUse
	if !c.record(bucketPolicies, k, &rec) {
		rec.Used = c.usage(p.Policy.Pattern)
	}
	rec.Policy = p.Policy
	rec.Generation = c.index
	c.putRecord(bucketPolicies, k, &rec)
	c.quotas.hasPolicies = true
	return Done{}, nil
}

// DeletePolicy removes a policy. It is refused with ErrPolicyUnknown if there is none with this pattern.
type DeletePolicy struct {
	Pattern string
}

func (d DeletePolicy) apply(c *change) (Answer, error) {
	if !c.has(bucketPolicies, []byte(d.Pattern)) {
		return nil, ErrPolicyUnknown
	}
	c.del(bucketPolicies, []byte(d.Pattern))
	return Done{}, nil
}

// Policies returns all policies, by pattern.
func (s *State) Policies() ([]PolicyUse, error) {
	return query(s, func(tx *bolt.Tx) ([]PolicyUse, error) { return recordsOf[PolicyUse](tx, bucketPolicies, nil) })
}

// PoliciesOf returns the policies that match a repository, the one with the longest pattern first, and their merged
// rules.
func (s *State) PoliciesOf(r Repo) (all []PolicyUse, rules Policy, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		all = policiesOf(tx, r)
		return nil
	})
	return all, merge(all), err
}
