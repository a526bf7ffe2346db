package fsm

import (
	"slices"
	"strings"
)

// checkTagsMovable returns ErrTagImmutable if pointing the tags at the manifest h would change an immutable tag.
func (c *change) checkTagsMovable(repo repoID, h hash, tags []Tag) error {
	for _, tag := range tags {
		_, current := c.tag(repo, tag)
		wouldMove := current != "" && current != h
		if wouldMove && c.policyOf(c.repo(repo).Name).IsImmutable(tag) {
			return ErrTagImmutable
		}
	}

	return nil
}

// anyImmutable reports whether a policy makes any of the tags immutable.
func (c *change) anyImmutable(repo repoID, tags []Tag) bool {
	policy := c.policyOf(c.peekRepo(repo).Name)
	return slices.ContainsFunc(tags, policy.IsImmutable)
}

// hasImmutable reports whether a repository has an immutable tag. The search blocks all other commands, so it gives up
// after 10,000 candidates and then returns true to be safe.
func (c *change) hasImmutable(repo repoID) bool {
	policy := c.policyOf(c.peekRepo(repo).Name)
	budget := maxTagsDeleted

	for _, pattern := range policy.Immutable {
		// A tag can only match if it starts with the text before the pattern's first special character.
		literalPrefix := pattern
		if i := strings.IndexAny(pattern, `*?[\`); i >= 0 {
			literalPrefix = pattern[:i]
		}

		candidates, more := page[Tag](c.tx, bucketTags, repo.key(literalPrefix), "", budget)
		for i := range candidates {
			candidates[i] = Tag(literalPrefix) + candidates[i]
		}
		budget -= len(candidates)

		if more || c.anyImmutable(repo, candidates) {
			return true
		}
	}

	return false
}
