package fsm

import (
	"slices"
	"strings"

	"pier/internal/oci"
)

// isImmutable is Policy.IsImmutable for commands. Versions before level 3 exempt every tag that starts with "sha256-",
// and all nodes must follow the same rule for as long as such a version may apply the log.
func (c *change) isImmutable(policy Policy, tag oci.Tag) bool {
	if strings.HasPrefix(string(tag), "sha256-") && storedLevel(c.tx) < 3 {
		return false
	}

	return policy.IsImmutable(tag)
}

// checkTagsMovable returns ErrTagImmutable if pointing the tags at the manifest h would change an immutable tag.
func (c *change) checkTagsMovable(repo repoID, h hash, tags []oci.Tag) error {
	for _, tag := range tags {
		_, current := c.tag(repo, tag)
		wouldMove := current != "" && current != h
		if wouldMove && c.isImmutable(c.policyOf(c.repo(repo).Name), tag) {
			return ErrTagImmutable
		}
	}

	return nil
}

// anyImmutable reports whether a policy makes any of the tags immutable.
func (c *change) anyImmutable(repo repoID, tags []oci.Tag) bool {
	policy := c.policyOf(c.peekRepo(repo).Name)
	return slices.ContainsFunc(tags, func(tag oci.Tag) bool { return c.isImmutable(policy, tag) })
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

		candidates, more := page[oci.Tag](c.tx, bucketTags, repo.key(literalPrefix), "", budget)
		for i := range candidates {
			candidates[i] = oci.Tag(literalPrefix) + candidates[i]
		}
		budget -= len(candidates)

		if more || c.anyImmutable(repo, candidates) {
			return true
		}
	}

	return false
}
