package fsm

import (
	"cmp"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// Policy holds the rules for the repositories that match a pattern. A rule whose field has the zero value isn't set.
// policies_layers.go explains how the rules of several policies combine.
//
// The four Keep fields form a retention rule for all tags, and Retention holds rules for some tags. A tag is deleted if
// at least one rule selects it, and no rule keeps it.
type Policy struct {
	// Pattern is a repository name, PREFIX/** or **.
	Pattern string
	// Undo is the undo period: the number of hours during which deleted and replaced images can be restored.
	Undo uint32
	// Immutable holds patterns, such as v*, for the tags that can't be pointed at a different image.
	Immutable pattern.TagList
	// Quota limits the total size of all matching repositories, in bytes.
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

	// Signers lists who must have signed an image. Package images enforces this rule and SignedTags, because the state
	// can't read the blobs that hold signatures.
	Signers []string
	// SignedTags holds patterns for the tags that may only point at images that all Signers have signed.
	SignedTags pattern.TagList

	// Generation is the log index of the policy's last change.
	Generation uint64

	// KeepUntagged is how many hours an image is kept after a push has replaced it, after it was pushed by digest, or
	// after its last pull. It is never shorter than the undo period. Its default is KeepForever.
	KeepUntagged uint32 `level:"5"`

	// Except holds the patterns of the repositories to which the policy doesn't apply at all. Each has the same form as
	// Pattern, and is more specific.
	Except []string `level:"6"`

	// The remaining fields are newer than the encoding of this struct, so PutPolicy and its result don't carry them.
	// EditPolicy changes them, and policyExtension stores them.

	// Namespace is the namespace whose owners manage the policy. It is empty for a policy of the administrators.
	Namespace pattern.Namespace `msgpack:"-"`
	// Retention holds the scoped retention rules, sorted by their tag patterns.
	Retention []RetentionRule `msgpack:"-"`
	// Scan is newer still. EditScanPolicy changes it, and it is stored after the policyExtension.
	Scan ScanPolicy `msgpack:"-"`

	// Spared is set only in effective rules. It holds what remains of the retention rules that a more specific policy has
	// replaced: each spares the tags that match both its Tags and its KeepTags, and deletes nothing.
	Spared []RetentionRule `msgpack:"-"`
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

// MaxPolicyPatterns limits the length of each list in a policy.
const MaxPolicyPatterns = 100

// Check returns ErrPolicyInvalid if the policy's pattern or one of its rules is invalid.
func (p Policy) Check() error {
	if !isPolicyPattern(p.Pattern) || !p.Namespace.Contains(p.Pattern) || !p.hasValidExceptions() {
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
		if len(globs) > MaxPolicyPatterns {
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
		"except":         &p.Except,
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

// IsEmpty reports whether the policy sets no rules at all. Exceptions alone are no rule.
func (p Policy) IsEmpty() bool {
	p.Except = nil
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

// IsChange reports whether the policy's rules differ.
func (r PolicyResult) IsChange() bool { return !reflect.DeepEqual(r.Was, r.Now) }
