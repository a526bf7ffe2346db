package fsm

import (
	"slices"
	"strings"

	"pier/internal/oci"
)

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

// isPolicyPattern reports whether a text is a repository name, PREFIX/** or **.
func isPolicyPattern(text string) bool {
	_, err := oci.ParseRepo(strings.TrimSuffix(text, "/**"))
	return text == "**" || err == nil
}

// PatternCovers reports whether a policy pattern matches a repository, or all repositories of another such pattern. It
// runs for every upload, so it avoids allocations.
func PatternCovers(policyPattern, name string) bool {
	if namePrefix, isWildcard := strings.CutSuffix(policyPattern, "**"); isWildcard {
		return strings.HasPrefix(name, namePrefix)
	}
	return name == policyPattern
}

// Matches reports whether the policy applies to a repository, or to the repositories of a policy pattern.
func (p Policy) Matches(name oci.Repo) bool {
	return PatternCovers(p.Pattern, string(name)) && p.exceptionFor(name) == ""
}

// exceptionFor returns the entry of Except that covers a repository or a policy pattern, or "" if there is none.
func (p Policy) exceptionFor(name oci.Repo) string {
	for _, exception := range p.Except {
		if PatternCovers(exception, string(name)) {
			return exception
		}
	}
	return ""
}

// MayExcept reports whether a text is valid as an entry of the policy's Except.
func (p Policy) MayExcept(text string) bool {
	return isPolicyPattern(text) && text != p.Pattern && PatternCovers(p.Pattern, text)
}

func (p Policy) hasValidExceptions() bool {
	isInvalid := func(text string) bool { return !p.MayExcept(text) }
	return len(p.Except) <= MaxPolicyPatterns && !slices.ContainsFunc(p.Except, isInvalid)
}
