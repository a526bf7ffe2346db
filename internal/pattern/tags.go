package pattern

import (
	"fmt"
	"path"
	"strings"
)

// The replicated state validates and matches the tag patterns of policies with the functions in this file, and with
// TagList. Their results must never change, or nodes of different versions would apply the same command differently.

// CheckTagSyntax returns an error unless text is a well-formed tag pattern, such as v* or 1.[0-9]. The syntax is that
// of path.Match. Use CheckTag for input from users.
func CheckTagSyntax(text string) error {
	if _, err := path.Match(text, ""); err != nil || text == "" {
		return fmt.Errorf("%.80q is not a valid tag pattern; use a pattern such as v*", text)
	}

	return nil
}

// MatchTag reports whether any of the patterns matches the tag. An invalid pattern matches nothing.
func MatchTag(tag string, patterns ...string) bool {
	for _, text := range patterns {
		if matched, _ := path.Match(text, tag); matched {
			return true
		}
	}

	return false
}

// TagPrefix returns the text with which every tag that matches a pattern begins. That is the whole pattern if it has no
// special characters.
func TagPrefix(text string) string {
	if i := strings.IndexAny(text, `*?[\`); i >= 0 {
		return text[:i]
	}

	return text
}
