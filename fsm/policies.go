package fsm

import (
	"cmp"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// Policy holds the rules for the repositories that match a pattern. A rule whose field has the zero value isn't set,
// and is inherited from policies with less specific patterns.
//
// The four Keep fields form a retention rule for all tags, and Retention holds rules for some tags. These rules are
// inherited as a group. A tag is deleted if at least one rule selects it, and no rule keeps it.
type Policy struct {
	// Pattern is a repository name, PREFIX/** or **.
	Pattern string
	// Undo is the undo period: the number of hours during which deleted and replaced images can be restored.
	Undo uint32
	// Immutable holds patterns, such as v*, for the tags that can't be pointed at a different image.
	Immutable pattern.TagList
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
	KeepTags pattern.TagList

	// SparseIndexes allows an index to be pushed even if some of the manifests that it lists aren't in the repository.
	SparseIndexes bool

	// Signers lists who must have signed an image. Until all of them have signed, only callers with the push permission
	// can pull the image. Package images enforces this rule and SignedTags, because the state can't read the blobs that
	// hold signatures.
	Signers []string
	// SignedTags holds patterns for the tags that may only point at images that all Signers have signed.
	SignedTags pattern.TagList

	// Generation is the log index of the policy's last change.
	Generation uint64

	// KeepUntagged is how many hours an image is kept after a push has replaced it, after it was pushed by digest, or
	// after its last pull. It is never shorter than the undo period. Its default is KeepForever.
	KeepUntagged uint32 `level:"5"`

	// The remaining fields are newer than the encoding of this struct, so PutPolicy and its result don't carry them.
	// EditPolicy changes them, and policyExtension stores them.

	// Namespace is the namespace whose owners manage the policy. It is empty for a policy of the administrators.
	Namespace pattern.Namespace `msgpack:"-"`
	// Retention holds the scoped retention rules, sorted by their tag patterns.
	Retention []RetentionRule `msgpack:"-"`
	// Scan is newer still. EditScanPolicy changes it, and it is stored after the policyExtension.
	Scan ScanPolicy `msgpack:"-"`
}

// These are the special values of Policy.KeepUntagged.
const (
	// KeepForever keeps untagged images until somebody deletes them.
	KeepForever = math.MaxUint32
	// MinKeepUntagged leaves only the undo period, so whatever skips that period removes untagged images at once.
	MinKeepUntagged = 1
	// maxKeepUntagged is the longest finite value, which is over a hundred years.
	maxKeepUntagged = 1_000_000
)

// KeepsUntaggedForever reports whether the effective rules set no limit on how long untagged images are kept. They have
// no effect below levelUntagged, or in a mirrored repository.
func (p Policy) KeepsUntaggedForever() bool {
	return p.KeepUntagged == 0 || p.KeepUntagged == KeepForever
}

// UntaggedHours returns how many hours the effective rules keep an untagged image, or KeepForever.
func (p Policy) UntaggedHours() uint32 {
	if p.KeepsUntaggedForever() {
		return KeepForever
	}
	return max(p.KeepUntagged, cmp.Or(p.Undo, defaultUndo))
}

// keepUntagged is like undo, but for a finite keep-untagged rule.
func (p Policy) keepUntagged() uint32 { return p.UntaggedHours() + 1 }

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
		if _, err := oci.ParseRepo(strings.TrimSuffix(p.Pattern, "/**")); err != nil {
			return ErrPolicyInvalid
		}
	}

	if !p.Namespace.Contains(p.Pattern) {
		return ErrPolicyInvalid
	}

	// Released versions check the names of signers like stored tag patterns, and all versions must agree.
	signers := pattern.DecodeTagList(p.Signers)

	lists := []pattern.TagList{p.Immutable, p.KeepTags, signers, p.SignedTags, p.Scan.Gate.Tags}
	for _, rule := range p.Retention {
		if len(rule.Tags) == 0 || rule.KeepLast < 0 || rule.KeepVersions < 0 {
			return ErrPolicyInvalid
		}
		lists = append(lists, rule.Tags, rule.KeepTags)
	}

	for _, list := range lists {
		globs := list.Globs()
		if len(globs) > maxPolicyPatterns {
			return ErrPolicyInvalid
		}

		for _, entry := range globs {
			if pattern.CheckTagSyntax(entry) != nil || len(entry) > maxID {
				return ErrPolicyInvalid
			}
		}
	}

	if p.Quota < 0 || p.KeepLast < 0 || p.KeepVersions < 0 {
		return ErrPolicyInvalid
	}
	if p.KeepUntagged > maxKeepUntagged && p.KeepUntagged != KeepForever {
		return ErrPolicyInvalid
	}

	return nil
}

// TagPatterns returns the globs in all the policy's rules. It includes those of exclusions, without the "!".
func (p Policy) TagPatterns() []string {
	globs := p.TagSelectors().Terms()
	for i, term := range globs {
		globs[i] = strings.TrimPrefix(term, "!")
	}
	return globs
}

// TagSelectors returns the tag lists of all the policy's rules, concatenated.
func (p Policy) TagSelectors() pattern.TagList {
	patterns := slices.Concat(p.Immutable, p.KeepTags, p.SignedTags, p.Scan.Gate.Tags)
	for _, rule := range p.Retention {
		patterns = append(patterns, rule.Tags...)
		patterns = append(patterns, rule.KeepTags...)
	}
	return patterns
}

// Sets reports whether the policy has the rule with the given name, such as keep-last. It ignores scoped rules.
func (p Policy) Sets(name string) bool {
	without := p
	without.unset(name)
	return !reflect.DeepEqual(p, without)
}

// Fields returns a pointer to the field of p that stores each rule, by the rule's name. It leaves out the scoped
// retention rules.
func (p *Policy) Fields() map[string]any {
	fields := map[string]any{
		"undo":           &p.Undo,
		"keep-untagged":  &p.KeepUntagged,
		"immutable":      &p.Immutable,
		"quota":          &p.Quota,
		"keep-last":      &p.KeepLast,
		"keep-versions":  &p.KeepVersions,
		"keep-used":      &p.KeepUsed,
		"keep-tags":      &p.KeepTags,
		"sparse-indexes": &p.SparseIndexes,
		"signers":        &p.Signers,
		"signed-tags":    &p.SignedTags,
	}

	maps.Copy(fields, p.Scan.fields())
	return fields
}

// isSet reports whether one of a policy's Fields holds a rule.
func isSet(field any) bool {
	value := reflect.ValueOf(field).Elem()
	if value.Kind() == reflect.Slice {
		return value.Len() > 0
	}
	return !value.IsZero()
}

// isEmpty reports whether the policy sets no rules at all.
func (p Policy) isEmpty() bool {
	fields := slices.Collect(maps.Values(p.Fields()))
	return len(p.Retention) == 0 && !slices.ContainsFunc(fields, isSet)
}

// with returns a copy of p, overlaid with the rules that are set in other.
func (p Policy) with(other Policy) Policy {
	fields := p.Fields()
	for name, field := range other.Fields() {
		if isSet(field) {
			reflect.ValueOf(fields[name]).Elem().Set(reflect.ValueOf(field).Elem())
		}
	}
	return p
}

// unset clears the rule with the given name. It returns false if no rule has that name.
func (p *Policy) unset(name string) bool {
	field, exists := p.Fields()[name]
	if !exists {
		return false
	}

	reflect.ValueOf(field).Elem().SetZero()
	if name == "scanned-tags" {
		p.Scan.Gate = ScanGate{} // The gate's other rules mean nothing without its tags.
	}
	return true
}

// PatternsOf lists all policy patterns that match a repository, most specific first. For a/b, these are a/b, a/** and
// **.
func PatternsOf(name oci.Repo) []string {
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
func (p Policy) matches(name oci.Repo) bool {
	if namePrefix, isWildcard := strings.CutSuffix(p.Pattern, "**"); isWildcard {
		return strings.HasPrefix(string(name), namePrefix)
	}

	return string(name) == p.Pattern
}

// policiesOf returns the matching policies while a command is applied. A damaged record halts the node, which would
// otherwise ignore that policy and diverge from the other nodes.
func (w *writer) policiesOf(name oci.Repo) []PolicyUse {
	policies, err := policiesOf(w.tx, name)
	w.noteError(err)
	return policies
}

// policyOf returns the effective rules for a repository, merged from all matching policies. Pattern and Quota aren't
// set.
func policyOf(tx *bolt.Tx, name oci.Repo) (Policy, error) {
	policies, err := policiesOf(tx, name)
	return merge(policies), err
}

// policyOf returns the effective rules for a repository, and caches them for the current command. A command may need
// the rules for each of thousands of tags, and a name can match more than a hundred patterns.
func (c *change) policyOf(name oci.Repo) Policy {
	if c.rules.index != c.index || c.rules.repo != name {
		matching := c.policiesOf(name)
		c.rules = cachedRules{index: c.index, repo: name, policy: merge(matching), matching: matching}
	}

	return c.rules.policy
}

// cachedRules holds the effective rules for one repository. They are only valid for the command at the given log index.
type cachedRules struct {
	index    uint64
	repo     oci.Repo
	policy   Policy
	matching []PolicyUse
}

// IsImmutable reports whether the policy forbids pointing a tag at a different image. Tags that are named after a
// digest are exempt, because clients update them to attach signatures.
func (p Policy) IsImmutable(t oci.Tag) bool {
	_, namesDigest := DigestInTag(t)
	return !namesDigest && p.Immutable.Match(string(t))
}

// PutPolicy creates or updates the policy for Policy.Pattern, and returns a PolicyResult. It first clears the rules
// named in Unset, then applies the rules that Policy sets, and leaves all other rules unchanged. If no rules remain,
// the policy is removed. The command is refused with ErrPolicyInvalid if a pattern or a rule is invalid.
//
// Nodes propose it inside an EditPolicy. As a command by itself, it occurs only in old logs; see legacy_policies.go.
type PutPolicy struct {
	Policy Policy
	Unset  []string // names of the rules to clear, such as keep-last
}

// PolicyResult holds a policy as it was before a change and as it is now. A policy that doesn't exist is represented by
// its Pattern without any rules.
type PolicyResult struct{ Was, Now Policy }

// update returns a copy of the policy with the command's changes.
func (cmd PutPolicy) update(policy Policy) (Policy, error) {
	for _, rule := range cmd.Unset {
		if !policy.unset(rule) {
			return Policy{}, ErrPolicyInvalid
		}
	}

	return policy.with(cmd.Policy), nil
}

// Policies returns all policies, sorted by pattern and namespace. It fails only if the state can't be read.
func (s *State) Policies() ([]PolicyUse, error) {
	return s.query(allPolicies)
}

// MatchingPolicies returns the policies that match a repository, or all repositories of a policy pattern, most specific
// first. Unlike PoliciesOf, it includes overridden rules. It fails only if the state can't be read.
func (s *State) MatchingPolicies(name string) ([]PolicyUse, error) {
	return s.query(func(tx *bolt.Tx) ([]PolicyUse, error) { return policiesOf(tx, oci.Repo(name)) })
}

// PoliciesOf returns the policies that match a repository, most specific first, and the effective rules that result
// from them. Overridden rules are cleared in the returned policies. PoliciesOf fails only if the state can't be read.
func (s *State) PoliciesOf(r oci.Repo) (applied []PolicyUse, rules Policy, err error) {
	return s.PoliciesWith(Policy{}, string(r))
}

// PoliciesWith previews a policy change: it returns what PoliciesOf would return if draft replaced the stored policy
// with the same key. The name can be a repository or a policy pattern. PoliciesWith fails only if the state can't
// be read.
func (s *State) PoliciesWith(draft Policy, name string) (applied []PolicyUse, rules Policy, err error) {
	applied, err = s.query(func(tx *bolt.Tx) ([]PolicyUse, error) {
		return policiesWith(tx, draft, name)
	})
	if err != nil {
		return nil, Policy{}, err
	}

	rules = merge(applied)
	return applied, rules, nil
}

func policiesWith(tx *bolt.Tx, draft Policy, name string) ([]PolicyUse, error) {
	matching, err := policiesOf(tx, oci.Repo(name))
	if err != nil || draft.Pattern == "" || !draft.matches(oci.Repo(name)) {
		return matching, err
	}

	patterns := PatternsOf(oci.Repo(name))
	i, isStored := slices.BinarySearchFunc(matching, draft, func(stored PolicyUse, draft Policy) int {
		bySpecificity := slices.Index(patterns, stored.Pattern) - slices.Index(patterns, draft.Pattern)
		return cmp.Or(bySpecificity, cmp.Compare(stored.Namespace, draft.Namespace))
	})
	if !isStored {
		matching = slices.Insert(matching, i, PolicyUse{})
	}
	matching[i].Policy = draft

	return slices.DeleteFunc(matching, PolicyUse.isEmpty), nil
}
