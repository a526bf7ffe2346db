// Package pattern defines the patterns with which users select repositories and tags, so that a pattern means the same
// in grants, listings, searches, webhooks, upstreams, exports and restores. Start with Pattern; tags.go has the simpler
// patterns for tags.
//
// Policies accept only the patterns NAME, PREFIX/** and **, so that when two policies overlap, one is always more
// specific than the other.
package pattern

import (
	"fmt"
	"path"
	"strings"
)

// Pattern selects repositories. It is a repository name that may contain two kinds of wildcard:
//
//   - * matches any characters within one path segment.
//   - ** matches any number of whole segments. At the end of a pattern it matches at least one, so team/** matches
//     team/app but not team.
//
// A pattern may also end in ** without a slash before it: team** matches every name that begins with "team".
//
// Use Parse for input from users. A string that was validated before it was stored can simply be converted.
type Pattern string

// All matches every repository.
const All = "**"

// maxLength is the length of the longest repository name, in bytes.
const maxLength = 255

// Parse validates a pattern. The error explains to the user what is wrong with the text.
func Parse(text string) (Pattern, error) {
	if text == "" || len(strings.TrimSuffix(text, All)) > maxLength {
		return "", fmt.Errorf("pattern %.80q: want 1 to %d characters", text, maxLength)
	}

	if strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789._-/*") != "" {
		return "", fmt.Errorf("pattern %q: use only lower-case letters, digits and . _ - / *", text)
	}

	segments := strings.Split(text, "/")
	for i, segment := range segments {
		// Only the last segment may end in ** after other characters.
		inner := segment
		if i == len(segments)-1 {
			inner = strings.TrimSuffix(segment, All)
		}

		switch {
		case segment == "":
			return "", fmt.Errorf("pattern %q: a segment is empty; remove the leading, trailing or double slash", text)
		case segment == All && i > 0 && segments[i-1] == All:
			return "", fmt.Errorf("pattern %q: write ** instead of **/**", text)
		case segment != All && strings.Contains(inner, All):
			return "", partialSegmentError(text)
		}
	}

	return Pattern(text), nil
}

// ParseStrict is like Parse, but also returns an error for a pattern such as team**. Grants use it, because a forgotten
// slash would otherwise give access to team-b/app as well as team/app.
func ParseStrict(text string) (Pattern, error) {
	if last := path.Base(text); last != All && strings.HasSuffix(last, All) {
		return "", partialSegmentError(text)
	}

	return Parse(text)
}

func partialSegmentError(text string) error {
	return fmt.Errorf("pattern %.255q: ** must be a whole segment, as in team/**; use * for a part of a segment", text)
}

// Match reports whether the pattern selects the repository with the given name. It doesn't allocate, and its time is at
// most proportional to the product of the two lengths.
func (p Pattern) Match(name string) bool {
	rest := string(p)

	// After a mismatch, the most recent ** consumes one more segment, and matching resumes from there. Earlier ones
	// never need another try, because the most recent ** can consume whatever they would.
	var retryPattern, retryName string

	for name != "" {
		glob, afterGlob, _ := strings.Cut(rest, "/")
		segment, afterSegment, _ := strings.Cut(name, "/")

		switch {
		case glob == All && afterGlob != "":
			retryPattern, retryName = afterGlob, name
			rest = afterGlob

		case MatchSegment(glob, segment):
			if strings.HasSuffix(glob, All) {
				return true
			}
			rest, name = afterGlob, afterSegment

		case retryPattern != "":
			_, retryName, _ = strings.Cut(retryName, "/")
			rest, name = retryPattern, retryName

		default:
			return false
		}
	}

	return rest == ""
}

// MatchSegment reports whether one segment of a pattern matches one segment of a repository name. It is exported for
// indexes that match many patterns at once. Unlike path.Match, it doesn't compare the glob again at every position.
func MatchSegment(glob, segment string) bool {
	literal, glob, hasWildcard := strings.Cut(glob, "*")
	if !hasWildcard {
		return literal == segment
	}

	rest, matches := strings.CutPrefix(segment, literal)
	for matches {
		literal, glob, hasWildcard = strings.Cut(glob, "*")
		if !hasWildcard {
			return strings.HasSuffix(rest, literal)
		}
		_, rest, matches = strings.Cut(rest, literal)
	}

	return false
}

// Prefix returns the text before the first wildcard. Every matching name begins with it, so a search of sorted names
// can skip all others.
func (p Pattern) Prefix() string {
	prefix, _, _ := strings.Cut(string(p), "*")
	return prefix
}

// IsLiteral reports whether the pattern has no wildcard, and therefore names a single repository.
func (p Pattern) IsLiteral() bool {
	return !strings.Contains(string(p), "*")
}

// CheckAll returns an error for the first invalid pattern in a list of repository patterns and a list of tag patterns.
func CheckAll(repositories, tags []string) error {
	for _, text := range repositories {
		if _, err := Parse(text); err != nil {
			return err
		}
	}

	for _, text := range tags {
		if err := CheckTag(text); err != nil {
			return err
		}
	}

	return nil
}
