package main

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
	"pier/internal/units"
)

// image is an argument that names a repository, a tag or an image by its digest.
type image struct{ repo, tag, digest string }

func parseImage(text string) image {
	if repo, digest, ok := strings.Cut(text, "@"); ok {
		i := parseImage(repo) // Kubernetes and Docker print NAME:TAG@DIGEST
		i.digest = digest
		return i
	}
	if i := strings.LastIndexByte(text, ':'); i > strings.LastIndexByte(text, '/') {
		return image{repo: text[:i], tag: text[i+1:]}
	}
	return image{repo: text}
}

// parseTag parses an argument that must name a tag.
func parseTag(text string) (image, error) {
	i := parseImage(text)
	if i.tag == "" {
		return i, usageError("%q: want REPOSITORY:TAG, such as team/app:1.2", text)
	}
	return i, nil
}

func (i image) String() string {
	switch {
	case i.tag != "":
		return i.repo + ":" + i.tag
	case i.digest != "":
		return i.repo + "@" + shortDigest(i.digest)
	}
	return i.repo
}

// shortDigest shortens a digest for people.
func shortDigest(digest string) string {
	if algorithm, hex, ok := strings.Cut(digest, ":"); ok && len(hex) > 12 {
		return algorithm + ":" + hex[:12]
	}
	return digest
}

// hasDigest reports whether a digest begins with short, which may lack the algorithm.
func hasDigest(digest, short string) bool {
	_, hex, _ := strings.Cut(digest, ":")
	return strings.HasPrefix(digest, short) || strings.HasPrefix(hex, short)
}

func ago(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return humanize.Time(t)
}

// userName returns the name to show for the author of a change. A caller without a login has an empty name.
func userName(by string) string { return cmp.Or(by, "anonymous") }

func day(t time.Time) string { return t.Local().Format("2006-01-02") }

// listMatching returns the items whose repository matches a pattern. list asks the node, which does the filtering.
//
// A node of version 0.1.0 understands no wildcard but a final **, and returns an empty list for other patterns. So that
// the result is also right during an upgrade, an empty list is confirmed with a pattern that every version understands.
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

// repositories returns the repositories that match a pattern, or all repositories if the pattern is empty.
func (o *controlOptions) repositories(cmd *cobra.Command, text string, reclaimable bool) ([]client.Repository, error) {
	list := func(text string) ([]client.Repository, error) {
		var all []client.Repository
		request := client.ListRequest{Pattern: text, Reclaimable: reclaimable}

		for page, err := range pages(cmd, o, client.ListRepositories, request, nextRepositories) {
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
func (o *controlOptions) tags(
	cmd *cobra.Command, request client.ListRequest, limit int,
) (tags []client.Tag, more bool, err error) {
	for page, err := range pages(cmd, o, client.ListTags, request, nextTags) {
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

// undoPeriod returns the shortest time for which the repositories can restore deleted images, such as 14d.
func (o *controlOptions) undoPeriod(cmd *cobra.Command, repos ...string) (shortest string, err error) {
	var least time.Duration
	for _, repo := range slices.Compact(repos) {
		policies, err := callAPI(cmd, o, client.ExplainPolicy, client.ListRequest{Repository: repo})
		if err != nil {
			return "", err
		}
		undo := defaultUndo
		if i := slices.IndexFunc(policies, func(p client.Policy) bool { return p.Undo != "" }); i >= 0 {
			undo = policies[i].Undo
		}
		d, err := units.ParsePositiveDuration(undo)
		if err != nil {
			return "", err
		}
		if shortest == "" || d < least {
			shortest, least = undo, d
		}
	}
	return shortest, nil
}

const defaultUndo = "14d"
