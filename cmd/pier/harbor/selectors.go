package harbor

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"pier/internal/pattern"
)

// maxAlternatives bounds the patterns into which braces expand.
const maxAlternatives = 100

// selector chooses repositories or tags, with a pattern in the syntax of github.com/bmatcuk/doublestar.
type selector struct {
	Kind string
	// Decoration is matches or excludes for tags, and repoMatches or repoExcludes for repositories.
	Decoration string
	Pattern    string
	// Extras is a JSON object, such as {"untagged":true}, or is empty.
	Extras string
}

// selection is a selector in Pier's terms. It has no patterns if Pier can't express the selector.
type selection struct {
	patterns   []string
	isInverted bool
}

// innermostBraces matches the first list of alternatives that contains no other.
var innermostBraces = regexp.MustCompile(`^(.*?)\{([^{}]*)\}(.*)$`)

// parseSelectors expands the braces of a rule's only selector. convert returns the equivalent of each alternative, or
// an error if there is none.
func parseSelectors(selectors []selector, convert func(string) (string, error)) (result selection) {
	if len(selectors) != 1 || selectors[0].Kind != "doublestar" {
		return selection{}
	}

	for queue := []string{cmp.Or(selectors[0].Pattern, "**")}; len(queue) > 0; queue = queue[1:] {
		if len(queue)+len(result.patterns) > maxAlternatives {
			return selection{}
		}

		if parts := innermostBraces.FindStringSubmatch(queue[0]); parts != nil {
			for alternative := range strings.SplitSeq(parts[2], ",") {
				queue = append(queue, parts[1]+alternative+parts[3])
			}
			continue
		}

		converted, err := convert(queue[0])
		if err != nil {
			return selection{}
		}
		result.patterns = append(result.patterns, converted)
	}

	result.patterns = sortedSet(result.patterns)
	result.isInverted = strings.HasSuffix(strings.ToLower(selectors[0].Decoration), "excludes")
	return result
}

func sortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

var stars = regexp.MustCompile(`\*+`)

func (r rule) tags() selection {
	return parseSelectors(r.Tags, func(text string) (string, error) {
		text = stars.ReplaceAllString(text, "*")
		return text, pattern.CheckTag(text)
	})
}

// maySelectUntagged reports whether a retention rule may apply to untagged artifacts. It follows doublestar.New in
// Harbor's src/lib/selector, where the decoration "excludes" inverts the setting, but not its default.
func (r rule) maySelectUntagged() bool {
	if len(r.Tags) != 1 || r.Tags[0].Kind != "doublestar" {
		return true
	}

	var extras struct{ Untagged bool }
	if err := json.Unmarshal([]byte(r.Tags[0].Extras), &extras); err != nil {
		return true
	}
	return extras.Untagged != (r.Tags[0].Decoration == "excludes")
}

// repositories returns patterns without the project's name.
func (r rule) repositories() selection {
	return parseSelectors(r.Scope.Repository, func(text string) (string, error) {
		// Unless ** is a whole segment, it means the same as * to Harbor.
		segments := strings.Split(text, "/")
		for i, segment := range segments {
			if segment != pattern.All {
				segments[i] = stars.ReplaceAllString(segment, "*")
			}
		}

		parsed, err := pattern.ParseStrict(strings.Join(segments, "/"))
		return string(parsed), err
	})
}

// tagList returns a selection of tags as a policy has it.
func (s selection) tagList() []string {
	if !s.isInverted {
		return s.patterns
	}

	list := []string{"*"}
	for _, text := range s.patterns {
		list = append(list, "!"+text)
	}
	return list
}

// isScope reports whether a policy can have the pattern.
func isScope(text string) bool {
	return pattern.Pattern(strings.TrimSuffix(text, pattern.All)).IsLiteral()
}

// covers reports whether a selection of repositories may include those of a scope that no narrower scope has, and
// whether that answer holds for all of them.
func (s selection) covers(scope string) (mayCover, isCertain bool) {
	prefix, isPrefix := strings.CutSuffix(scope, pattern.All)
	isCertain = len(s.patterns) > 0

	for _, text := range s.patterns {
		p := pattern.Pattern(text)
		if isPrefix && !isScope(text) {
			isCertain = isCertain && !overlap(p.Prefix(), prefix)
		} else if p.Match(scope) {
			return !s.isInverted, true
		}
	}
	return s.isInverted || !isCertain, isCertain
}

// overlap reports whether a name can begin with both prefixes.
func overlap(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }
