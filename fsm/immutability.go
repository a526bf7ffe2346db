package fsm

import (
	"slices"
	"strings"
)

// checkTagsMovable refuses to move a tag that a policy makes immutable.
func (c *change) checkTagsMovable(r repoID, h hash, tags []Tag) error {
	for _, t := range tags {
		if _, now := c.tag(r, t); now != "" && now != h && c.policyOf(c.repo(r).Name).isImmutable(t) {
			return ErrTagImmutable
		}
	}
	return nil
}

// anyImmutable reports whether a policy makes one of the tags immutable.
func (c *change) anyImmutable(r repoID, tags []Tag) bool {
	return slices.ContainsFunc(tags, c.policyOf(c.peekRepo(r).Name).isImmutable)
}

// hasImmutable reports whether a repository has an immutable tag. It looks at the first 10,000 tags that begin like a
// pattern, since other changes wait meanwhile. If there are more, it returns true.
func (c *change) hasImmutable(r repoID) bool {
	left := maxTagsDeleted
	for _, pattern := range c.policyOf(c.peekRepo(r).Name).Immutable {
		start := pattern[:strings.IndexAny(pattern+"*", `*?[\`)]
		tags, more := page[Tag](c.tx, bucketTags, r.key(start), "", left)
		for i := range tags {
			tags[i] = Tag(start) + tags[i]
		}
		if left -= len(tags); more || c.anyImmutable(r, tags) {
			return true
		}
	}
	return false
}
