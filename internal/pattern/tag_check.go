package pattern

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The OCI Distribution Specification defines these limits for tags.
const (
	firstTagCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
	tagCharacters      = firstTagCharacters + ".-"
	maxTagLength       = 128
)

// tagTerm matches one term of a well-formed tag pattern: a class, an escaped character, or any other character.
var tagTerm = regexp.MustCompile(`(?s)\[(\\.|[^\]])*\]|\\.|.`)

// CheckTag validates a tag pattern that a user has entered. It returns an error that shows the right syntax if the
// pattern is malformed, or if no valid tag can match it, as is the case for most regular expressions.
func CheckTag(text string) error {
	if err := CheckTagSyntax(text); err != nil {
		return err
	}
	if len(text) > maxLength {
		return fmt.Errorf("the tag pattern %.80q is too long; use at most %d characters", text, maxLength)
	}
	if !canMatchTag(text) {
		return fmt.Errorf("the tag pattern %.80q can't match any tag; %s", text, tagAdvice(text))
	}

	return nil
}

// wordBeforeDotStar matches the start of patterns such as v.* and release-.*. It leaves out v1.* and v*.*, in which the
// dot probably separates the parts of a version.
var wordBeforeDotStar = regexp.MustCompile(`^([A-Za-z_-]+)\.\*`)

// TagWarning returns a warning if a pattern that CheckTag accepts was probably meant as a regular expression.
// Otherwise, it returns "".
func TagWarning(text string) string {
	match := wordBeforeDotStar.FindStringSubmatch(text)
	if match == nil {
		return ""
	}

	return fmt.Sprintf("tag patterns are globs, not regular expressions, so %s matches only tags with a dot after %s; "+
		"did you mean %s?", text, match[1], strings.ReplaceAll(text, ".*", "*"))
}

// canMatchTag reports whether at least one valid tag matches a well-formed pattern.
func canMatchTag(text string) bool {
	length := 0
	for i, term := range tagTerm.FindAllString(text, -1) {
		if term == "*" {
			continue
		}

		matches := func(character rune) bool { return MatchTag(string(character), term) }
		if length == 0 && !strings.ContainsFunc(firstTagCharacters, matches) {
			if i == 0 {
				return false
			}
			length++ // The leading * has to supply the first character.
		}

		length++
		if length > maxTagLength || !strings.ContainsFunc(tagCharacters, matches) {
			return false
		}
	}

	return true
}

// tagAdvice guesses which other syntax the user had in mind, and says what to write instead.
func tagAdvice(text string) string {
	switch {
	case IsExclusion(text):
		return "this pattern can't be negated, so name the tags that you mean; only the lists of a policy accept !PATTERN"
	case strings.ContainsAny(text, `^$\+()|`) || strings.HasPrefix(text, ".*"):
		return "write a glob with *, ? and [0-9] instead of a regular expression, such as v* or v[0-9]*"
	case strings.ContainsAny(text, "{},"):
		return "write a separate pattern for each alternative, without braces, such as v* and release-*"
	case strings.ContainsAny(text, "/:@"):
		return "leave out the repository, and write only the tag, such as v*"
	}

	return "a tag has up to 128 letters, digits and _ . -, and doesn't begin with . or -; use a pattern such as v*"
}

// CoversTags reports whether the pattern broad is certain to match every tag that the pattern narrow matches. It
// recognizes equal patterns, literal tags, and prefixes such as v* for v1.*, and returns false in all other cases.
func CoversTags(broad, narrow string) bool {
	if narrow == TagPrefix(narrow) {
		return MatchTag(narrow, broad)
	}

	prefix := TagPrefix(broad)
	return broad == narrow || (broad == prefix+"*" && strings.HasPrefix(narrow, prefix))
}

// CoversAll reports whether each of the required names or tag patterns is covered by an entry of the list.
func CoversAll(list, required []string) bool {
	for _, narrow := range required {
		if !slices.ContainsFunc(list, func(broad string) bool { return CoversTags(broad, narrow) }) {
			return false
		}
	}
	return true
}
