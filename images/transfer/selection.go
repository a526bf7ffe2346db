package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// Selection chooses images from a source, and decides their names in the destination. The zero value selects all images
// and keeps their names.
type Selection struct {
	// Patterns are repository patterns (see pattern.Pattern). Each may end with a tag pattern, as in team/app:v*.
	// REPOSITORY@DIGEST selects a single image.
	Patterns []string
	// Digests names further images in the selected repositories, each as REPOSITORY@DIGEST. A tag before the @ is
	// ignored.
	Digests []string
	// As is a prefix for the destination names, where "/" stands for the empty prefix. If there is exactly one pattern,
	// As replaces its literal segments: with team/* and the prefix old, team/app becomes old/app.
	As string
}

// Check returns an error for the first invalid pattern, or for an invalid prefix.
func (s Selection) Check() error {
	for _, text := range s.pinnedReferences() {
		repo, d := splitPinned(text)
		_, repoErr := oci.ParseRepo(repo)
		_, digestErr := oci.ParseDigest(string(d))
		if err := cmp.Or(repoErr, digestErr); err != nil {
			return fmt.Errorf("%.400q is not of the form REPOSITORY@DIGEST: %w", text, err)
		}
	}

	for _, text := range s.Patterns {
		if hasDigest(text) {
			continue
		}

		repos, tags := splitPattern(text)
		if _, err := pattern.Parse(string(repos)); err != nil {
			return err
		}
		if err := pattern.CheckTag(tags); err != nil {
			return err
		}
	}

	if prefix := strings.TrimSuffix(s.As, "/"); prefix != "" {
		if _, err := oci.ParseRepo(prefix); err != nil {
			return fmt.Errorf("--as: %w", err)
		}
	}
	return nil
}

func hasDigest(text string) bool { return strings.Contains(text, "@") }

func splitPinned(text string) (string, digest.Digest) {
	ref := oci.SplitReference(text)
	return ref.Name(), digest.Digest(ref.Digest)
}

func (s Selection) pinnedReferences() []string {
	references := slices.DeleteFunc(slices.Clone(s.Patterns), func(text string) bool { return !hasDigest(text) })
	return append(references, s.Digests...)
}

// pinned returns the digests that the selection names, by repository.
func (s Selection) pinned() map[string][]digest.Digest {
	pinned := make(map[string][]digest.Digest)
	for _, text := range s.pinnedReferences() {
		repo, d := splitPinned(text)
		pinned[repo] = append(pinned[repo], d)
	}
	return pinned
}

// noTags is a tag pattern that matches no tag.
const noTags = "@"

// splitPattern separates the repository pattern from the tag pattern, which defaults to *.
func splitPattern(text string) (pattern.Pattern, string) {
	if hasDigest(text) {
		repo, _ := splitPinned(text)
		return pattern.Pattern(repo), noTags
	}

	repos := oci.SplitReference(text).Name()
	tags, hasTags := strings.CutPrefix(text, repos+":")
	if !hasTags {
		tags = "*"
	}
	return pattern.Pattern(repos), tags
}

// names returns the selected repositories if all patterns are literal names. Otherwise it returns nil, and the source
// has to list its repositories.
func (s Selection) names() []string {
	if names := s.literalNames(); len(names) == len(s.Patterns) {
		return names
	}
	return nil
}

// literalNames returns the repositories of the patterns that have no wildcard.
func (s Selection) literalNames() []string {
	var names []string
	for _, text := range s.Patterns {
		if repos, _ := splitPattern(text); repos.IsLiteral() {
			names = append(names, string(repos))
		}
	}
	return names
}

// tagPatterns returns the tag patterns that apply to a repository. The result is empty if the repository isn't
// selected.
func (s Selection) tagPatterns(repo string) []string {
	if len(s.Patterns) == 0 {
		return []string{"*"}
	}

	var patterns []string
	for _, text := range s.Patterns {
		if repos, tags := splitPattern(text); repos.Match(repo) {
			patterns = append(patterns, tags)
		}
	}
	return patterns
}

// SelectsRepository reports whether a pattern selects a repository, or some of its images.
func (s Selection) SelectsRepository(repo string) bool {
	return len(s.tagPatterns(repo)) > 0
}

// SelectsTag reports whether a pattern selects a tag.
func (s Selection) SelectsTag(repo, tag string) bool {
	return s.SelectsRepository(repo) && pattern.MatchTag(tag, s.tagPatterns(repo)...)
}

// rename returns the destination name of a selected repository. It fails if either name is invalid.
func (s Selection) rename(repo string) (string, error) {
	if _, err := oci.ParseRepo(repo); err != nil && repo != "" {
		return "", err
	}

	if s.As != "" && len(s.Patterns) == 1 {
		repos, _ := splitPattern(s.Patterns[0])
		literal := repos.Prefix()
		if !repos.IsLiteral() {
			literal, _ = path.Split(literal)
		}
		repo = strings.TrimPrefix(repo, literal)
	}

	repo = path.Join(strings.Trim(s.As, "/"), repo)
	if repo == "" {
		return "", errors.New("the source doesn't name the repository; give it a name with --as")
	}

	_, err := oci.ParseRepo(repo)
	return repo, err
}
