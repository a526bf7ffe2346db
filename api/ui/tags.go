package ui

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/html"
	"pier/fsm"
)

const (
	maxAliases  = 100
	historyRows = 6
	maxSkipped  = 1000 // tags that newestTags reads at most
)

// signatureTag matches the tags under which clients such as cosign store signatures and other attachments.
var signatureTag = regexp.MustCompile(`^sha256-[0-9a-f]{64}(\.[a-z]+)?$`)

func isSignature(t fsm.TagInfo) bool { return signatureTag.MatchString(string(t.Tag)) }

// tag describes the image of a tag. Its name is the first tag of namesOf, which may not be t. The others are aliases.
func (im imageViews) tag(ctx context.Context, repo fsm.Repo, t fsm.TagInfo) html.Tag {
	out := html.Tag{
		Repository: string(repo), Name: string(t.Tag), Digest: t.Digest.String(), Bytes: t.ImageSize, Moved: t.Time, By: t.By,
		Platforms: im.platforms(ctx, repo, t.Move), Signed: im.signed(ctx, repo, t.Digest),
	}
	if out.Kind = html.KindImage; len(out.Platforms) == 0 {
		out.Kind = im.manifest(repo, t.Digest, MaxListed).kind()
	}
	if names := im.namesOf(repo, t.Digest); len(names) > 0 {
		out.Name, out.Aliases = names[0], names[1:]
	}
	attached, _ := im.attachments(repo, t.Digest)
	for _, a := range attached {
		if !slices.Contains(out.Attached, a.Kind) {
			out.Attached = append(out.Attached, a.Kind)
		}
	}
	return out
}

// namesOf returns the tags of an image: versions before others, 1.2.3 before 1.2, and latest last.
func (im imageViews) namesOf(repo fsm.Repo, d digest.Digest) []string {
	tags, err := im.state.TagsOf(repo, d, maxAliases)
	if err != nil {
		return nil
	}
	names := make([]string, 0, len(tags))
	for _, t := range tags {
		names = append(names, string(t))
	}
	slices.SortStableFunc(names, func(a, b string) int {
		return cmp.Or(
			cmp.Compare(strings.Count(a, "latest"), strings.Count(b, "latest")),
			cmp.Compare(strings.Count(b, "."), strings.Count(a, ".")), cmp.Compare(len(b), len(a)),
		)
	})
	return names
}

// newestTags returns the n newest tags or a few more, and the cursor of the next page. It leaves out signatures, which
// are shown with their images. After reading maxSkipped tags it returns what it has found.
func (im imageViews) newestTags(repo fsm.Repo, after string, n int) (tags []fsm.TagInfo, next string, err error) {
	step := max(n, 5)
	for read := 0; len(tags) < n && read < maxSkipped; read += step {
		page, rest, err := im.state.TagsByTime(repo, after, step)
		if err != nil {
			return nil, "", err
		}
		tags = append(tags, slices.DeleteFunc(page, isSignature)...)
		if after, next = rest, rest; rest == "" {
			break
		}
	}
	return tags, next, nil
}

// history returns the last moves of a tag, or nil if there are none. A visitor that may not push gets only the last.
func (im imageViews) history(s *access.Session, repo fsm.Repo, tag fsm.Tag) *html.History {
	moves, err := im.state.History(repo, tag, historyRows)
	if err != nil || len(moves) == 0 {
		return nil
	}
	if !s.MayPush(repo) {
		moves = moves[:1]
	}
	out := &html.History{Repository: string(repo), Tag: string(tag)}
	for _, m := range moves {
		move := html.Move{Digest: m.Digest.String(), Time: m.Time, By: m.By}
		names := im.namesOf(repo, m.Digest)
		if i := slices.IndexFunc(names, func(name string) bool { return name != string(tag) }); m.Digest != "" && i >= 0 {
			move.Tag = names[i]
		}
		if m.Digest != "" && m.Digest != moves[0].Digest && mayChange(s, repo) && !im.isCopy(repo) {
			_, err := im.state.KeptUntil(repo, m.Digest)
			move.CanReturn = err == nil
		}
		out.Moves = append(out.Moves, move)
	}
	return out
}

// mayChange reports whether the visitor can push to a repository now. Without a majority, it returns false.
func mayChange(s *access.Session, repo fsm.Repo) bool { return s.Stale == nil && s.MayPush(repo) }
