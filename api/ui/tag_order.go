package ui

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/html"
	"pier/fsm"
)

// maxSorted bounds the memory of a sorted list. Of a repository with more tags, it has the first ones by name.
const maxSorted = 100_000

// sortedTag is a tag with what the orders compare.
type sortedTag struct {
	fsm.TagAt
	version *fsm.Version // nil if the tag is no version
	bytes   int64
}

// tagOrders are the orders other than by time. Tags that compare equal stay in the order of their names.
var tagOrders = map[string]func(a, b sortedTag) int{
	"name": func(a, b sortedTag) int { return cmp.Compare(a.Tag, b.Tag) },
	"size": func(a, b sortedTag) int { return cmp.Or(cmp.Compare(b.bytes, a.bytes), byVersion(a, b)) },

	"version": byVersion,
}

// byVersion orders the highest version first, 1.2.0 before 1.2, and other tags last.
func byVersion(a, b sortedTag) int {
	switch {
	case a.version != nil && b.version != nil:
		return cmp.Or(b.version.Compare(*a.version), strings.Count(string(b.Tag), ".")-strings.Count(string(a.Tag), "."))
	case a.version != nil:
		return -1
	case b.version != nil:
		return 1
	}
	return 0
}

// sortedTags returns a page of the tags that match out.Filter, in the order out.Sort. Each image has only its first
// tag.
func (p repositoryPages) sortedTags(
	ctx context.Context, s *access.Session, from int, out *html.Tags,
) (page []fsm.TagInfo, err error) {
	scan, err := p.Scans.Acquire(ctx, s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()
	repo, filter := fsm.Repo(out.Name), strings.ToLower(out.Filter)
	var all []sortedTag
	err = p.state.EachTag(repo, func(t fsm.TagAt) {
		if name := string(t.Tag); strings.Contains(strings.ToLower(name), filter) && !signatureTag.MatchString(name) {
			if out.More = len(all) == maxSorted; !out.More {
				all = append(all, sortedTag{TagAt: t})
			}
		}
	})
	all = slices.DeleteFunc(all, func(t sortedTag) bool { return s.HidesTag(repo, t.Tag) })
	for i, t := range all {
		if v, ok := fsm.ParseVersion(t.Tag); ok {
			all[i].version = &v
		}
		if out.Sort == "size" {
			info, _ := p.state.StatManifest(repo, t.Digest) // it may have been deleted meanwhile
			all[i].bytes = info.ImageSize
		}
	}
	slices.SortStableFunc(all, tagOrders[out.Sort])
	seen := map[digest.Digest]bool{}
	for _, t := range all {
		if seen[t.Digest] {
			continue
		}
		if seen[t.Digest] = true; len(seen) <= from {
			continue
		}
		if len(seen)-from > PageRows {
			next := url.Values{"sort": {out.Sort}, "filter": {out.Filter}, "from": {strconv.Itoa(from + PageRows)}}
			out.Next = html.Path(out.Name, "") + "?" + next.Encode()
			break
		}
		if moves, err := p.state.History(repo, t.Tag, 1); err == nil && len(moves) > 0 && moves[0].Digest != "" {
			page = append(page, fsm.TagInfo{Tag: t.Tag, Move: moves[0]})
		}
	}
	return page, err
}
