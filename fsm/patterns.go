package fsm

import (
	"fmt"
	"path"
	"strings"
)

// IsPattern reports whether a text is a pattern of repositories: * matches within a segment, and a final ** matches any
// segments.
func IsPattern(text string) bool {
	_, err := ParseRepo(strings.ReplaceAll(text, "*", "x"))
	return err == nil && !strings.Contains(strings.TrimSuffix(text, "**"), "**")
}

// MatchRepo reports whether a pattern of repositories matches a name.
func MatchRepo(pattern, name string) bool {
	if prefix, all := strings.CutSuffix(pattern, "**"); all {
		segments := strings.Split(name, "/")
		pattern, name = prefix+"*", path.Join(segments[:min(strings.Count(prefix, "/")+1, len(segments))]...)
	}
	ok, _ := path.Match(pattern, name)
	return ok
}

// CheckPatterns returns an error that names an invalid pattern of repositories (see IsPattern), or of tags.
func CheckPatterns(repositories, tags []string) error {
	for _, p := range repositories {
		if !IsPattern(p) {
			return fmt.Errorf("%.80q is not a pattern of repositories; want NAME, PREFIX/*, PREFIX/** or **", p)
		}
	}
	for _, p := range tags {
		if _, err := path.Match(p, ""); err != nil || p == "" {
			return fmt.Errorf("%.80q is not a pattern of tags; want one such as v*", p)
		}
	}
	return nil
}
