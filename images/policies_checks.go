package images

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/units"
)

// maxTrustedName limits the characters in such an author's name. As a counted repetition in trustedName, the limit
// would make every start of the binary allocate 10 MB.
const maxTrustedName = 255

var trustedName = regexp.MustCompile(`^[^\s\pC*,]+$`)

// checkScanGate refuses a gate that is incomplete, or that has a setting without an effect.
func checkScanGate(gate fsm.ScanGate) error {
	isMalformed := func(name string) bool {
		isName := trustedName.MatchString(name) && utf8.RuneCountInString(name) <= maxTrustedName
		return !isName || name == "upstream:" || strings.HasPrefix(name, fsm.SubjectGroup)
	}

	switch {
	case gate.IsZero():
		return nil
	case len(gate.Tags) == 0:
		return model.Blamef("scanned-tags",
			refuse(Invalid, "fail-on, fixable, allow-unknown and trust need scanned-tags in the same policy"),
			"name the tags to which the other scan rules apply")
	case !slices.Contains(fsm.Severities, gate.FailOn):
		return model.Blamef("fail-on", refuse(Invalid, "scanned-tags needs fail-on with one of these severities: %s",
			strings.Join(fsm.Severities, ", ")),
			"choose a severity for the scanned tags")
	case len(gate.Trusted) > maxTrusted || slices.ContainsFunc(gate.Trusted, isMalformed):
		return model.Blamef("trust",
			refuse(Invalid, "trust takes up to %d names, each an account or upstream:NAME", maxTrusted),
			"want up to %d names, each an account or upstream:NAME", maxTrusted)
	}
	return nil
}

// CheckTrusted returns a *RequestError if one of the names, other than those in except, isn't an account that a gate of
// the namespace may trust. Upstreams needn't exist, because a gate should be in place before its upstream is added.
func (s *Scans) CheckTrusted(namespace pattern.Namespace, names, except []string) error {
	for _, name := range names {
		if strings.HasPrefix(name, "upstream:") || slices.Contains(except, name) {
			continue
		}

		if authors := *s.authors.Load(); !authors.MayBeTrusted(name, namespace) {
			return model.Blame("trust",
				refuse(Invalid, "can't trust %.80q: there is no such account, or it is the robot of a team that doesn't "+
					"manage this gate; name an existing user, or a robot that belongs to no namespace", name))
		}
	}
	return nil
}

// CheckPolicyCost returns an error if a namespace's policy would slow down the state machine, which all teams share.
func CheckPolicyCost(policy fsm.Policy) error {
	if policy.Namespace == "" {
		return nil
	}

	patterns := policy.TagPatterns()
	if len(patterns) > MaxTeamPatterns {
		return fmt.Errorf("the policy has %d tag patterns, and the limit is %d; use * to combine some",
			len(patterns), MaxTeamPatterns)
	}
	if err := pattern.Pattern(policy.Pattern).CheckShallow(); err != nil {
		return err
	}
	return pattern.CheckCost(patterns...)
}

// CheckPolicyPattern says what to write instead of a pattern that other commands accept, but policies don't.
func CheckPolicyPattern(text string) error {
	if (fsm.Policy{Pattern: text}).Check() == nil {
		return nil
	}

	if repo, tags, hasTags := strings.Cut(text, ":"); hasTags && pattern.CheckTag(tags) == nil {
		return model.Blamef("pattern",
			refuse(Invalid, "the pattern of a policy selects repositories; to limit a retention rule to some tags, "+
				"write '%.255s' --tags '%.255s'", repo, tags),
			"leave out the tags; you can add a retention rule for them to the policy")
	}

	parsed, err := pattern.Parse(text)
	if err != nil || parsed.IsLiteral() {
		return fsm.ErrPolicyInvalid
	}

	parent := text[:strings.LastIndexByte(parsed.Prefix(), '/')+1]
	return model.Blame("pattern",
		refuse(Invalid, "a policy can't have the pattern %s: it must be NAME, PREFIX/** or **, so that one of two "+
			"overlapping policies is always more specific; write '%s**', which matches at any depth", text, parent))
}

// CheckAllowlistPattern returns a *RequestError unless an allowlist entry can have the pattern.
func CheckAllowlistPattern(text string) error {
	if CheckPolicyPattern(text) != nil {
		return model.Blame("pattern", refuse(Invalid, "the pattern must be a repository name, PREFIX/** or **"))
	}
	return nil
}

// checkExceptions refuses an exception that isn't a more specific pattern than the policy's own.
func checkExceptions(requested fsm.Policy) error {
	if len(requested.Except) > fsm.MaxPolicyPatterns {
		return model.Blame("except", refuse(Invalid, "a policy can have at most %d exceptions", fsm.MaxPolicyPatterns))
	}

	for _, text := range requested.Except {
		if !requested.MayExcept(text) {
			err := refuse(Invalid, "the policy of %s can't have the exception %.255q: it must be a NAME or PREFIX/** that "+
				"covers only some of the policy's repositories; to leave out tags, write a list such as 'v*,!v0.*'",
				requested.Pattern, text)
			return model.Blamef("except", err, "want names or PREFIX/** within %s", requested.Pattern)
		}
	}
	return nil
}

// checkTagPatterns refuses tag patterns that can't match. It tolerates those that version 0.1.0 has stored in the same
// policy, because `pier apply` repeats them when it changes another rule.
func checkTagPatterns(requested fsm.Policy, matching []fsm.PolicyUse) error {
	var stored []string
	for _, policy := range matching {
		if policy.Key() == requested.Key() {
			stored = policy.TagPatterns()
		}
	}

	errs := []error{
		checkTagList("immutable", requested.Immutable, stored),
		checkTagList("keep-tags", requested.KeepTags, stored),
		checkTagList("signed-tags", requested.SignedTags, stored),
		checkTagList("scanned-tags", requested.Scan.Gate.Tags, stored),
	}
	for _, rule := range requested.Retention {
		errs = append(errs, checkTagList("tags", rule.Tags, stored), checkTagList("keep-tags", rule.KeepTags, stored))
	}
	return cmp.Or(errs...)
}

// checkTagList validates the tag patterns of one rule, apart from those that are already stored.
func checkTagList(rule string, list pattern.TagList, stored []string) error {
	for _, term := range list.Terms() {
		text := strings.TrimPrefix(term, "!")
		if err := pattern.CheckTag(text); err != nil && !slices.Contains(stored, text) {
			return model.Blame(rule, refuse(Invalid, "%v", err))
		}
	}

	if err := list.CheckExclusions(); err != nil {
		return model.Blame(rule, refuse(Invalid, "%v", err))
	}
	return nil
}

// explainUnknownPolicy returns the error for removing a policy or a retention rule that doesn't exist.
func explainUnknownPolicy(edit fsm.EditPolicy, matching []fsm.PolicyUse) error {
	requested := edit.Requested()
	if slices.ContainsFunc(matching, func(p fsm.PolicyUse) bool { return p.Key() == requested.Key() }) {
		return refuse(NotFound, "the policy of %s has no retention rule for exactly these tags; "+
			"`pier policy ls` lists its rules, and those of a namespace need --namespace", requested.Pattern)
	}

	if len(matching) > 0 && matching[0].Pattern == requested.Pattern {
		return otherLayerError("the policy", matching[0].Policy, edit.Namespace)
	}
	return fsm.ErrPolicyUnknown
}

// checkUnset refuses to unset a rule that belongs to another layer, because the rule would still apply afterwards.
func checkUnset(edit fsm.EditPolicy, own fsm.Policy, matching []fsm.PolicyUse) error {
	for _, rule := range edit.Put.Unset {
		if own.Sets(rule) {
			continue
		}

		for _, other := range matching {
			if other.Namespace != edit.Namespace && other.Sets(rule) {
				return otherLayerError("the "+rule+" rule", other.Policy, edit.Namespace)
			}
		}
	}
	return nil
}

// otherLayerError refuses to remove a part of a policy that doesn't belong to the request's namespace.
func otherLayerError(part string, policy fsm.Policy, requested pattern.Namespace) error {
	if requested.Includes(policy.Namespace) {
		return refuse(NotFound, "%s of %s belongs to a namespace; add --namespace %s", part, policy.Pattern, policy.Namespace)
	}
	return refuse(Forbidden, "%s of %s belongs to %s; ask them to change it",
		part, policy.Pattern, managersOf(policy.Namespace))
}

func managersOf(namespace pattern.Namespace) string {
	if namespace == "" {
		return "the administrators"
	}
	return "the owners of " + string(namespace)
}

// checkTightens refuses a period or a quota that is looser than what is imposed on the policy's namespace. Lists
// of tags and signers need no check, because they add to the lists of the other layers.
func checkTightens(requested fsm.Policy, matching []fsm.PolicyUse) error {
	if requested.Namespace == "" {
		return nil
	}

	encloses := func(layer pattern.Namespace) bool { return layer.Contains(string(requested.Namespace)) }
	imposed := fsm.Safeguards(matching, encloses)

	if requested.Undo != 0 && requested.Undo < imposed.Undo {
		limit := units.FormatDuration(time.Duration(imposed.Undo) * time.Hour)
		err := refuse(Forbidden, "an owner can't loosen the undo period of %s; choose at least %s, or ask an administrator",
			requested.Pattern, limit)
		return model.Blamef("undo", err, "choose at least %s, or ask an administrator", limit)
	}
	if requested.KeepUntagged != 0 && requested.KeepUntagged < imposed.KeepUntagged {
		return shorterUntaggedError(requested.Pattern, imposed.KeepUntagged)
	}
	if requested.Scan.MaxAge > imposed.Scan.MaxAge {
		limit := units.FormatDuration(time.Duration(imposed.Scan.MaxAge) * time.Hour)
		err := refuse(Forbidden, "an owner can't loosen the max-scan-age of %s; choose at most %s, or ask an administrator",
			requested.Pattern, limit)
		return model.Blamef("max-scan-age", err, "choose at most %s, or ask an administrator", limit)
	}
	if imposed.Quota != 0 && requested.Quota > imposed.Quota {
		limit := units.FormatSize(imposed.Quota)
		err := refuse(Forbidden, "an owner can't loosen the quota of %s; choose at most %s, or ask an administrator",
			requested.Pattern, limit)
		return model.Blamef("quota", err, "choose at most %s, or ask an administrator", limit)
	}
	return nil
}

// shorterUntaggedError refuses an owner's keep-untagged rule that is shorter than the imposed number of hours.
func shorterUntaggedError(policyPattern string, imposed uint32) error {
	if imposed == fsm.KeepForever {
		err := refuse(Forbidden, "an owner can't shorten the keep-untagged rule of %s, which is set to forever; "+
			"ask an administrator", policyPattern)
		return model.Blamef("keep-untagged", err, "choose forever, or ask an administrator")
	}

	limit := units.FormatDuration(time.Duration(imposed) * time.Hour)
	err := refuse(Forbidden, "an owner can't shorten the keep-untagged rule of %s; choose at least %s, "+
		"or ask an administrator", policyPattern, limit)
	return model.Blamef("keep-untagged", err, "choose at least %s, or ask an administrator", limit)
}
