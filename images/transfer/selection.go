package transfer

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"pier/fsm"
	"pier/internal/pattern"
)

// Selection chooses images of a source, and names them at the destination. The zero value selects all images and keeps
// their names.
type Selection struct {
	// Patterns are patterns of repositories (see pattern.Pattern). Each may end with a pattern of tags, as in
	// team/app:v*.
	Patterns []string
	// As is a prefix for all names. With exactly one pattern, it replaces the pattern's segments before the first *.
	// "/" is the empty prefix.
	As string
}

// Check returns an error that names an invalid pattern or prefix.
func (s Selection) Check() error {
	for _, p := range s.Patterns {
		repo, tag, hasTag := strings.Cut(p, ":")
		if _, err := pattern.Parse(repo); err != nil {
			return err
		}
		if err := pattern.CheckTag(tag); hasTag && err != nil {
			return err
		}
	}
	if _, err := fsm.ParseRepo(strings.TrimSuffix(s.As, "/")); err != nil && s.As != "" && s.As != "/" {
		return fmt.Errorf("--as: %w", err)
	}
	return nil
}

// names returns the repositories that the patterns name, or nil if the source has to list them.
func (s Selection) names() (all []string) {
	for _, p := range s.Patterns {
		repo, _, _ := strings.Cut(p, ":")
		if !pattern.Pattern(repo).IsLiteral() {
			return nil
		}
		all = append(all, repo)
	}
	return all
}

// tagPatterns returns the patterns for the tags of a repository: none if it isn't selected, and * for all tags.
func (s Selection) tagPatterns(repo string) (all []string) {
	if len(s.Patterns) == 0 {
		return []string{"*"}
	}
	for _, p := range s.Patterns {
		repos, tag, hasTag := strings.Cut(p, ":")
		if !hasTag {
			tag = "*"
		}
		if pattern.Pattern(repos).Match(repo) {
			all = append(all, tag)
		}
	}
	return all
}

// rename returns the name of a selected repository at the destination.
func (s Selection) rename(repo string) (string, error) {
	if _, err := fsm.ParseRepo(repo); err != nil && repo != "" {
		return "", err
	}
	if s.As != "" && len(s.Patterns) == 1 {
		fixed, _, _ := strings.Cut(s.Patterns[0], ":")
		if before, _, isPattern := strings.Cut(fixed, "*"); isPattern {
			fixed, _ = path.Split(before)
		}
		repo = strings.TrimPrefix(repo, fixed)
	}
	if repo = path.Join(strings.Trim(s.As, "/"), repo); repo == "" {
		return "", errors.New("its repository has no name; give it one with --as")
	}
	_, err := fsm.ParseRepo(repo)
	return repo, err
}
