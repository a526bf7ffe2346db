package admin

import (
	"context"

	"pier/fsm"
	"pier/internal/oci"
)

// tagPager reads the tags of a repository page by page.
type tagPager struct {
	state *fsm.State
	repo  oci.Repo
	// glob is a tag pattern, whose matches are sorted by name. If it is empty, all tags are sorted by time.
	glob string
	// hides reports whether the caller must not learn a tag's name. It is nil if the caller may see all tags.
	hides func(oci.Tag) bool
}

// page returns up to limit tags, and the cursor of the next page, which is empty after the last page.
//
// A cursor contains the name of a tag. If tags can be hidden, page therefore reads on until it has limit visible tags,
// so that neither the cursor nor the length of the page reveals a hidden name.
func (p tagPager) page(ctx context.Context, cursor string, limit int) ([]fsm.TagInfo, string, error) {
	if p.hides == nil {
		return p.read(cursor, limit)
	}

	var visible []fsm.TagInfo
	for ctx.Err() == nil {
		// In the order by time, only the state can make a cursor, so the read has to end where the page does.
		count := limit
		if p.glob == "" {
			count -= len(visible)
		}

		tags, next, err := p.read(cursor, count)
		if err != nil {
			return nil, "", err
		}

		for _, tag := range tags {
			if !p.hides(tag.Tag) {
				visible = append(visible, tag)
			}
		}

		isFull := len(visible) >= limit
		if isFull && p.glob != "" {
			afterLast := string(visible[limit-1].Tag) + "\x00"
			return visible[:limit], afterLast, nil
		}
		if isFull || next == "" {
			return visible, next, nil
		}

		cursor = next
	}

	return nil, "", ctx.Err()
}

func (p tagPager) read(cursor string, limit int) ([]fsm.TagInfo, string, error) {
	if p.glob == "" {
		return p.state.TagsByTime(p.repo, cursor, limit)
	}

	return p.state.MatchingTags(p.repo, p.glob, cursor, limit)
}
