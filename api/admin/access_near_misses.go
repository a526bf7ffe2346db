package admin

import (
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
	"pier/internal/spelling"
)

// otherWildcards returns the patterns that people confuse with the given one: team, team/* and team/**.
func otherWildcards(text string) []string {
	base := strings.TrimSuffix(strings.TrimSuffix(text, "/**"), "/*")
	return slices.DeleteFunc([]string{base + "/**", base}, func(other string) bool { return other == text })
}

// respell corrects a typing error before a pattern's first wildcard, so that the pattern matches one of the
// repositories. It returns "" if no small correction achieves that.
func respell(text string, repos ...string) string {
	segments := strings.Split(text, "/")
	depth := slices.IndexFunc(segments, func(segment string) bool { return strings.Contains(segment, "*") })
	if depth < 0 {
		depth = len(segments)
	}

	literal := strings.Join(segments[:depth], "/")
	wildcards := strings.TrimPrefix(text, literal)

	var candidates []string
	for _, repo := range repos {
		parts := strings.Split(repo, "/")
		candidate := strings.Join(parts[:min(depth, len(parts))], "/")
		if pattern.Pattern(candidate + wildcards).Match(repo) {
			candidates = append(candidates, candidate)
		}
	}

	corrected := spelling.Correct(literal, slices.Compact(candidates)...)
	if corrected == "" {
		return ""
	}
	return corrected + wildcards
}

// nearMiss returns the grant that comes closest to giving a caller a permission, and what that grant would have to say
// instead: another pattern, group or permission. It returns nil unless a grant is wrong in only one of these.
func nearMiss(
	candidates []client.Grant, caller auth.Caller, want auth.Right, repo string,
) (closest *client.Grant, suggestion string) {
	subjects := caller.Subjects()

	for _, grant := range candidates {
		right, _ := auth.ParseRight(grant.Right)
		suffices := right.Includes(want)
		applies := slices.Contains(subjects, grant.Subject)
		matches := pattern.Pattern(grant.Pattern).Match(repo)

		switch {
		case suffices && applies && !matches:
			if corrected := correctPattern(grant.Pattern, repo); corrected != "" {
				return &grant, corrected
			}
		case suffices && !applies && matches:
			group, isGroup := strings.CutPrefix(grant.Subject, fsm.SubjectGroup)
			if corrected := spelling.Correct(group, caller.Groups...); isGroup && corrected != "" {
				return &grant, auth.GroupSubject(corrected)
			}
		case !suffices && applies && matches:
			// A weaker permission is usually intended, so keep looking for a misspelled grant.
			closest = &grant
			suggestion = want.String()
		}
	}

	return closest, suggestion
}

// correctPattern returns a pattern that resembles the given one and matches a repository, or "" if there is none.
func correctPattern(text, repo string) string {
	for _, other := range otherWildcards(text) {
		if pattern.Pattern(other).Match(repo) {
			return other
		}
	}
	return respell(text, repo)
}
