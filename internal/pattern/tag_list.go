package pattern

import (
	"fmt"
	"slices"
	"strings"
)

// In a policy, a list of tag patterns may have exclusions, such as !latest. The state stores such a list packed into a
// single pattern. The lists of several policies can therefore be concatenated, and an exclusion still affects only the
// list in which it was written.
//
// A packed list has one term on each line, followed by packedSuffix. The suffix makes it a malformed glob, which no
// earlier version can have stored. The empty line makes packed lists sort as their terms do.
const packedSuffix = "\n\n["

// IsExclusion reports whether a term of a list, as users write it, excludes tags.
func IsExclusion(term string) bool { return strings.HasPrefix(term, "!") }

// IsPacked reports whether a stored pattern is a list with exclusions.
func IsPacked(text string) bool { return strings.HasSuffix(text, packedSuffix) }

// PackTags converts a list that a user has written to its stored form. A list without exclusions stays as it is.
func PackTags(terms []string) []string {
	// A term that imitates the stored form is packed again, which makes it invalid.
	if slices.ContainsFunc(terms, IsExclusion) || slices.ContainsFunc(terms, IsPacked) {
		return []string{strings.Join(terms, "\n") + packedSuffix}
	}
	return terms
}

// UnpackTags is the inverse of PackTags. The patterns must come from one list.
func UnpackTags(stored ...string) []string {
	var terms []string
	for _, text := range stored {
		lines, isPacked := strings.CutSuffix(text, packedSuffix)

		switch {
		case isPacked:
			terms = append(terms, strings.Split(lines, "\n")...)
		case IsExclusion(text):
			// Version 0.1.0 accepted such a pattern, which matches nothing. It must not turn into an exclusion.
			terms = append(terms, `\`+text)
		default:
			terms = append(terms, text)
		}
	}
	return terms
}

// FormatTags returns the stored patterns of one list as users write them, separated by spaces.
func FormatTags(stored ...string) string { return strings.Join(UnpackTags(stored...), " ") }

// SplitTags returns the globs with which stored patterns include tags, and those with which they exclude tags.
func SplitTags(stored ...string) (included, excluded []string) {
	for _, text := range stored {
		if !IsPacked(text) {
			included = append(included, text)
			continue
		}

		for _, term := range UnpackTags(text) {
			if IsExclusion(term) {
				excluded = append(excluded, term[1:])
			} else {
				included = append(included, term)
			}
		}
	}
	return included, excluded
}

// CheckExclusions returns an error if one of the stored patterns is a list that has nothing but exclusions.
func CheckExclusions(stored []string) error {
	for _, text := range stored {
		if included, _ := SplitTags(text); len(included) == 0 {
			return fmt.Errorf("the list %.80q has only exclusions, so it matches no tag; add the pattern * to match "+
				"all other tags", FormatTags(text))
		}
	}
	return nil
}
