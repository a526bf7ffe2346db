package images

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

const (
	// maxScannedTags limits how many tags one call of NewestTags or CountAttachmentTags reads.
	maxScannedTags = 1000
	// maxSortedTags limits how many tags SortedTags holds in memory.
	maxSortedTags = 100_000
)

// Tag returns a tag together with its last move. It reports false if the tag doesn't exist or can't be read.
func (c *Catalog) Tag(repo oci.Repo, tag oci.Tag) (fsm.TagInfo, bool) {
	info, err := c.state.StatTag(repo, tag)
	return info, err == nil
}

// CountAttachmentTags counts the tags such as sha256-….sig, which lists leave out. It reports false if the tags can't
// be read, or if there are more than 1,000.
func (c *Catalog) CountAttachmentTags(repo oci.Repo) (count uint64, ok bool) {
	return CountAttachmentTags(c.state, repo, maxScannedTags)
}

// CountAttachmentTags counts a repository's tags that name attachments. It reports false if the tags can't be read, or
// if it would have to read more than limit tags.
func CountAttachmentTags(state *fsm.State, repo oci.Repo, limit int) (count uint64, ok bool) {
	scanned := 0
	for _, prefix := range []string{"sha256-", "sha512-"} {
		for tag, err := range state.AllTags(repo, prefix) {
			if err != nil {
				return 0, false
			}
			if !strings.HasPrefix(string(tag), prefix) {
				break
			}

			scanned++
			if scanned > limit {
				return 0, false
			}
			if inspect.IsAttachmentTag(tag) {
				count++
			}
		}
	}

	return count, true
}

// HasNewerTag reports whether another tag of the same image was pushed later than this one.
func (c *Catalog) HasNewerTag(repo oci.Repo, tag fsm.TagInfo) bool {
	names, err := c.state.TagsOf(repo, tag.Digest, maxNames)
	if err != nil || len(names) < 2 {
		return false
	}

	return slices.ContainsFunc(names, func(name oci.Tag) bool {
		other, ok := c.Tag(repo, name)
		return ok && other.Pushed.After(tag.Pushed)
	})
}

// ListsTag reports whether lists of images show a tag. They leave out the tags of attachments, and those that would
// reveal the digest of an untagged image.
func (c *Catalog) ListsTag(repo oci.Repo, tag oci.Tag) bool {
	return !inspect.IsAttachmentTag(tag) && !c.state.NamesUntagged(repo, tag)
}

// NewestTags returns about n of the newest tags after a cursor, and the cursor for the next page, which is empty after
// the last page. It leaves out attachment tags, and returns a short page rather than read more than 1,000 tags. It
// returns fsm.ErrNameUnknown if the repository doesn't exist.
func (c *Catalog) NewestTags(repo oci.Repo, cursor string, n int) ([]fsm.TagInfo, string, error) {
	isUnlisted := func(tag fsm.TagInfo) bool { return !c.ListsTag(repo, tag.Tag) }
	batch := max(n, 5)

	var tags []fsm.TagInfo
	for scanned := 0; len(tags) < n && scanned < maxScannedTags; scanned += batch {
		page, next, err := c.state.TagsByTime(repo, cursor, batch)
		if err != nil {
			return nil, "", err
		}

		tags = append(tags, slices.DeleteFunc(page, isUnlisted)...)
		cursor = next
		if cursor == "" {
			break
		}
	}
	return tags, cursor, nil
}

// NewestImage returns the newest tag that is neither an attachment nor a build cache. The result is nil if there is no
// such tag among the newest 1,000, or if ctx ends during a long search. NewestImage returns fsm.ErrNameUnknown if the
// repository doesn't exist.
func (c *Catalog) NewestImage(ctx context.Context, repo oci.Repo) (*fsm.TagInfo, error) {
	const batch = 5

	cursor := ""
	for range maxScannedTags / batch {
		tags, next, err := c.state.TagsByTime(repo, cursor, batch)
		if err != nil {
			return nil, err
		}

		for _, tag := range tags {
			if c.ListsTag(repo, tag.Tag) && !c.IsBuildCache(repo, tag.Digest) {
				return &tag, nil
			}
		}

		if next == "" || ctx.Err() != nil {
			break
		}
		cursor = next
	}
	return nil, nil
}

// IsBuildCache reports whether a manifest is a build cache. It is false if the manifest can't be read.
func (c *Catalog) IsBuildCache(repo oci.Repo, d digest.Digest) bool {
	return c.inspector.IsBuildCacheForDisplay(repo, d)
}

// MovedTags returns up to n tags that have changed since they were first set: latest, and then the others among the 500
// newest tags. It leaves out build caches, and returns fsm.ErrNameUnknown if the repository doesn't exist.
func (c *Catalog) MovedTags(repo oci.Repo, n int) ([]oci.Tag, error) {
	const maxCandidates = 500

	candidates, _, err := c.NewestTags(repo, "", maxCandidates)
	if err != nil {
		return nil, err
	}
	if latest, exists := c.Tag(repo, "latest"); exists {
		candidates = slices.Insert(candidates, 0, latest)
	}

	var moved []oci.Tag
	for _, candidate := range candidates {
		moves, err := c.state.History(repo, candidate.Tag, 2)
		if err != nil {
			return nil, err
		}

		if len(moves) > 1 && !slices.Contains(moved, candidate.Tag) && !c.IsBuildCache(repo, candidate.Digest) {
			moved = append(moved, candidate.Tag)
		}
		if len(moved) == n {
			break
		}
	}
	return moved, nil
}

// FilterTags finds the tags that contain text, ignoring case. It keeps the first n in name order, and returns them
// newest first. It returns fsm.ErrNameUnknown if the repository doesn't exist.
func (c *Catalog) FilterTags(viewer Viewer, repo oci.Repo, text string, n int) ([]fsm.TagInfo, error) {
	text = strings.ToLower(text)

	var found []fsm.TagInfo
	for name, err := range c.state.AllTags(repo, "") {
		if err != nil {
			return nil, err
		}
		if !strings.Contains(strings.ToLower(string(name)), text) || viewer.HidesTag(repo, name) {
			continue
		}

		if tag, ok := c.Tag(repo, name); ok {
			found = append(found, tag)
		}
		if len(found) == n {
			break
		}
	}

	slices.SortStableFunc(found, func(a, b fsm.TagInfo) int { return b.Pushed.Compare(a.Pushed) })
	return found, nil
}

// FindTags returns up to n tags that contain text, from all repositories that the viewer may pull. A text such as
// "web:stable" selects the repositories that contain "web", and their tags that contain "stable". FindTags leaves out
// attachment tags, and fails only if the state can't be read.
func (c *Catalog) FindTags(viewer Viewer, text string, n int) ([]Reference, error) {
	var name string
	if before, after, ok := strings.Cut(text, ":"); ok {
		name = strings.ToLower(before)
		text = after
	}
	include := func(repo oci.Repo) bool { return strings.Contains(string(repo), name) && viewer.MayPull(repo) }

	var found []Reference
	err := c.state.FindTags(text, include, func(repo oci.Repo, tag oci.Tag) bool {
		if !inspect.IsAttachmentTag(tag) {
			found = append(found, Reference{Repo: repo, Tag: tag})
		}
		return len(found) < n
	})

	isHidden := func(image Reference) bool { return viewer.HidesTag(image.Repo, image.Tag) }
	return slices.DeleteFunc(found, isHidden), err
}

// TagsByName returns the first tag of up to n images, sorted by name and starting after the given tag, and reports
// whether there are more. It selects tags as SortedTags does, but reads only as far as the page needs. It fails only if
// the state can't be read.
func (c *Catalog) TagsByName(repo oci.Repo, filter, after string, n int) (tags []oci.Tag, more bool, err error) {
	for image, err := range c.state.AllTaggedImages(repo, after, tagFilter(filter)) {
		if err != nil {
			return nil, false, err
		}
		if len(tags) == n {
			return tags, true, nil
		}
		tags = append(tags, image.Tag)
	}

	return tags, false, nil
}

// tagFilter returns a function that accepts the tags that contain text, ignoring case, except for attachment tags.
func tagFilter(text string) func(oci.Tag) bool {
	text = strings.ToLower(text)

	return func(tag oci.Tag) bool {
		return strings.Contains(strings.ToLower(string(tag)), text) && !inspect.IsAttachmentTag(tag)
	}
}

// TagOrder is a sort order for SortedTags. Tags that compare equal stay sorted by name.
type TagOrder string

// These are the orders that SortedTags supports.
const (
	ByName    TagOrder = "name"
	BySize    TagOrder = "size"    // the largest image first
	ByVersion TagOrder = "version" // the highest version first, and tags that aren't versions last
)

// IsValid reports whether o is one of the supported orders.
func (o TagOrder) IsValid() bool {
	return o == ByName || o == BySize || o == ByVersion
}

// sortableTag is a tag with its sort keys. Keys that the chosen order doesn't use are left empty.
type sortableTag struct {
	fsm.TagAt
	version *oci.Version
	size    int64
}

// SortedTags sorts the tags that contain filter, ignoring case, and returns the first tag of each image. It leaves out
// attachment tags. If more than 100,000 tags match, it sorts the first 100,000 by name and sets truncated. It fails if
// the repository can't be read.
func (c *Catalog) SortedTags(repo oci.Repo, filter string, order TagOrder) (tags []oci.Tag, truncated bool, err error) {
	isListed := tagFilter(filter)

	var matches []sortableTag
	err = c.state.EachTag(repo, func(tag fsm.TagAt) {
		if !isListed(tag.Tag) {
			return
		}
		if len(matches) == maxSortedTags {
			truncated = true
			return
		}
		matches = append(matches, sortableTag{TagAt: tag})
	})
	if err != nil {
		return nil, false, err
	}

	c.sortTags(repo, matches, order)

	seen := make(map[digest.Digest]bool)
	for _, match := range matches {
		if !seen[match.Digest] && c.ListsTag(repo, match.Tag) {
			seen[match.Digest] = true
			tags = append(tags, match.Tag)
		}
	}
	return tags, truncated, nil
}

func (c *Catalog) sortTags(repo oci.Repo, tags []sortableTag, order TagOrder) {
	for i, tag := range tags {
		if version, ok := oci.ParseVersion(tag.Tag); ok && order != ByName {
			tags[i].version = &version
		}
		if order == BySize {
			info, _ := c.state.StatManifest(repo, tag.Digest) // An image that was just deleted sorts as empty.
			tags[i].size = c.inspector.SizeForDisplay(repo, tag.Digest, info.ImageSize)
		}
	}

	slices.SortFunc(tags, func(a, b sortableTag) int {
		return cmp.Or(cmp.Compare(b.size, a.size), compareVersions(a, b), cmp.Compare(a.Tag, b.Tag))
	})
}

// compareVersions puts the highest version first, 1.2.0 before 1.2, and tags that aren't versions last.
func compareVersions(a, b sortableTag) int {
	switch {
	case a.version != nil && b.version != nil:
		byPrecision := cmp.Compare(strings.Count(string(b.Tag), "."), strings.Count(string(a.Tag), "."))
		return cmp.Or(b.version.Compare(*a.version), byPrecision)
	case a.version != nil:
		return -1
	case b.version != nil:
		return 1
	}
	return 0
}
