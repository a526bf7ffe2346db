package cli

import (
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/internal/units"
)

// Image is a parsed command-line argument of the form REPOSITORY[:TAG][@DIGEST]. Missing parts are empty.
type Image struct {
	Repo   string
	Tag    string
	Digest string
}

// ParseImage splits an argument into its parts without validating them. It accepts a tag and a digest together, because
// Kubernetes and Docker print image names in that form.
func ParseImage(text string) Image {
	ref := oci.SplitReference(text)
	return Image{Repo: ref.Name(), Tag: ref.Tag, Digest: ref.Digest}
}

// ParseTag is like ParseImage, but returns a usage error if the argument has no tag.
func ParseTag(text string) (Image, error) {
	i := ParseImage(text)
	if i.Tag == "" {
		return i, UsageError("%q: want REPOSITORY:TAG, such as team/app:1.2", text)
	}
	return i, nil
}

// String returns the name to display: the repository with the tag if there is one, or else with the abbreviated digest.
func (i Image) String() string {
	switch {
	case i.Tag != "":
		return i.Repo + ":" + i.Tag
	case i.Digest != "":
		return i.Repo + "@" + ShortDigest(i.Digest)
	}
	return i.Repo
}

// Selects reports whether a tag matches the argument's tag pattern, and its digest too if the argument has one.
func (i Image) Selects(tag, digest string) bool {
	return pattern.MatchTag(tag, i.Tag) && HasDigest(digest, i.Digest)
}

// ShortDigest abbreviates a digest to its algorithm and twelve hex digits for display.
func ShortDigest(digest string) string {
	if algorithm, hex, ok := strings.Cut(digest, ":"); ok && len(hex) > 12 {
		return algorithm + ":" + hex[:12]
	}
	return digest
}

// HasDigest reports whether short is an abbreviation of the digest, with or without the algorithm. An empty
// abbreviation matches every digest.
func HasDigest(digest, short string) bool {
	_, hex, _ := strings.Cut(digest, ":")
	return strings.HasPrefix(digest, short) || strings.HasPrefix(hex, short)
}

// Browse calls list with the pattern that the user gave to a read-only command. It treats a prefix like a directory:
// "team/" means team/**, and so does "team" if that name itself yields nothing. Commands that change something must not
// use Browse, because they would affect more than the user has named.
func Browse[T any](text string, list func(string) (T, error), isEmpty func(T) bool) (T, error) {
	if strings.HasSuffix(text, "/") {
		text += pattern.All
	}

	result, err := list(text)
	isPlainName := text != "" && pattern.Pattern(text).IsLiteral()
	if err != nil || !isPlainName || !isEmpty(result) {
		return result, err
	}

	return list(text + "/" + pattern.All)
}

// HasNoEntries tells Browse whether a result that is a plain list is empty.
func HasNoEntries[T any](list []T) bool { return len(list) == 0 }

// BrowseRepositories is like Repositories, but also accepts a prefix; see Browse.
func (s *Session) BrowseRepositories(
	text string, reclaimable bool,
) ([]client.Repository, error) {
	list := func(text string) ([]client.Repository, error) { return s.Repositories(text, reclaimable) }
	return Browse(text, list, HasNoEntries)
}

// Repositories returns the repositories that match a pattern, or all repositories if the pattern is empty.
func (s *Session) Repositories(text string, reclaimable bool) ([]client.Repository, error) {
	var all []client.Repository
	request := client.RepositoriesRequest{Pattern: text, Reclaimable: reclaimable}

	for page, err := range s.Pages(client.ListRepositories, request, nextRepositories) {
		if err != nil {
			return nil, err
		}
		all = append(all, page.Repositories...)
	}

	return all, nil
}

// Tags returns at most limit tags of a repository, the most recently pushed first, and reports whether there are more.
func (s *Session) Tags(
	request client.TagsRequest, limit int,
) (tags []client.Tag, more bool, err error) {
	for page, err := range s.Pages(client.ListTags, request, NextTags) {
		if err != nil {
			return nil, false, err
		}

		tags = append(tags, page.Tags...)
		if len(tags) > limit {
			return tags[:limit], true, nil
		}
	}

	return tags, false, nil
}

// UndoPeriod returns how long deleted images remain restorable, such as "14d". If the repositories have different
// policies, it returns the shortest of their periods.
func (s *Session) UndoPeriod(repos ...string) (string, error) {
	var shortest time.Duration
	var shortestText string

	for _, repo := range slices.Compact(repos) {
		policies, err := s.Call(client.ExplainPolicy, client.AppliedPoliciesRequest{Repository: repo})
		if err != nil {
			return "", err
		}

		undo := DefaultUndo
		if i := slices.IndexFunc(policies, func(p client.Policy) bool { return p.Undo != "" }); i >= 0 {
			undo = policies[i].Undo
		}

		period, err := units.ParsePositiveDuration(undo)
		if err != nil {
			return "", err
		}

		if shortestText == "" || period < shortest {
			shortest = period
			shortestText = undo
		}
	}

	return shortestText, nil
}

// DefaultUndo is how long the nodes keep deleted images restorable when no policy sets --undo.
const DefaultUndo = "14d"
