package main

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/internal/pattern"
	"pier/internal/units"
)

// image is a parsed command-line argument of the form REPOSITORY[:TAG][@DIGEST]. Missing parts are empty.
type image struct {
	repo   string
	tag    string
	digest string
}

// parseImage splits an argument into its parts without validating them. It accepts a tag and a digest together, because
// Kubernetes and Docker print image names in that form.
func parseImage(text string) image {
	name, digest, _ := strings.Cut(text, "@")

	// A colon before the last slash separates a host from its port.
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		return image{repo: name[:colon], tag: name[colon+1:], digest: digest}
	}

	return image{repo: name, digest: digest}
}

// parseTag is like parseImage, but returns a usage error if the argument has no tag.
func parseTag(text string) (image, error) {
	i := parseImage(text)
	if i.tag == "" {
		return i, usageError("%q: want REPOSITORY:TAG, such as team/app:1.2", text)
	}
	return i, nil
}

// String returns the name to display: the repository with the tag if there is one, or else with the abbreviated digest.
func (i image) String() string {
	switch {
	case i.tag != "":
		return i.repo + ":" + i.tag
	case i.digest != "":
		return i.repo + "@" + shortDigest(i.digest)
	}
	return i.repo
}

// selects reports whether a tag matches the argument's tag pattern, and its digest too if the argument has one.
func (i image) selects(tag, digest string) bool {
	return pattern.MatchTag(tag, i.tag) && hasDigest(digest, i.digest)
}

// shortDigest abbreviates a digest to its algorithm and twelve hex digits for display.
func shortDigest(digest string) string {
	if algorithm, hex, ok := strings.Cut(digest, ":"); ok && len(hex) > 12 {
		return algorithm + ":" + hex[:12]
	}
	return digest
}

// hasDigest reports whether short is an abbreviation of the digest, with or without the algorithm. An empty
// abbreviation matches every digest.
func hasDigest(digest, short string) bool {
	_, hex, _ := strings.Cut(digest, ":")
	return strings.HasPrefix(digest, short) || strings.HasPrefix(hex, short)
}

// listMatching returns the items whose repository matches the pattern in text. The list function sends a pattern to the
// node, which does the filtering.
//
// Nodes that run version 0.1.0 support only a trailing ** as a wildcard, and return an empty list for other patterns.
// To stay correct during an upgrade, listMatching retries an empty result with a broader pattern that every version
// supports, and then filters the items itself.
func listMatching[T any](text string, list func(string) ([]T, error), repository func(T) string) ([]T, error) {
	selected, err := pattern.Parse(cmp.Or(text, pattern.All))
	if err != nil {
		return nil, usageError("%v", err)
	}

	items, err := list(text)
	if err != nil || len(items) > 0 {
		return items, err
	}

	wider := selected.Prefix() + pattern.All
	if selected.IsLiteral() || string(selected) == wider {
		return items, nil
	}

	items, err = list(wider)
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(items, func(item T) bool { return !selected.Match(repository(item)) }), nil
}

// browse calls list with the pattern that the user gave to a read-only command. It treats a prefix like a directory:
// "team/" means team/**, and so does "team" if that name itself yields nothing. Commands that change something must not
// use browse, because they would affect more than the user has named.
func browse[T any](text string, list func(string) (T, error), isEmpty func(T) bool) (T, error) {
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

func hasNoEntries[T any](list []T) bool { return len(list) == 0 }

// browseRepositories is like repositories, but also accepts a prefix; see browse.
func (s *controlOptions) browseRepositories(
	text string, reclaimable bool,
) ([]client.Repository, error) {
	list := func(text string) ([]client.Repository, error) { return s.repositories(text, reclaimable) }
	return browse(text, list, hasNoEntries)
}

// repositories returns the repositories that match a pattern, or all repositories if the pattern is empty.
func (s *controlOptions) repositories(text string, reclaimable bool) ([]client.Repository, error) {
	list := func(text string) ([]client.Repository, error) {
		var all []client.Repository
		request := client.ListRequest{Pattern: text, Reclaimable: reclaimable}

		for page, err := range pages(s, client.ListRepositories, request, nextRepositories) {
			if err != nil {
				return nil, err
			}
			all = append(all, page.Repositories...)
		}

		return all, nil
	}

	return listMatching(text, list, func(r client.Repository) string { return r.Name })
}

// tags returns at most limit tags of a repository, the most recently pushed first, and reports whether there are more.
func (s *controlOptions) tags(
	request client.ListRequest, limit int,
) (tags []client.Tag, more bool, err error) {
	for page, err := range pages(s, client.ListTags, request, nextTags) {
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

// undoPeriod returns how long deleted images remain restorable, such as "14d". If the repositories have different
// policies, it returns the shortest of their periods.
func (s *controlOptions) undoPeriod(repos ...string) (string, error) {
	var shortest time.Duration
	var shortestText string

	for _, repo := range slices.Compact(repos) {
		policies, err := callAPI(s, client.ExplainPolicy, client.ListRequest{Repository: repo})
		if err != nil {
			return "", err
		}

		undo := defaultUndo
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

// defaultUndo is how long the nodes keep deleted images restorable when no policy sets --undo.
const defaultUndo = "14d"
