package fsm

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// isImmutable is Policy.IsImmutable for commands. Versions before level 3 exempt every tag that starts with "sha256-",
// and all nodes must follow the same rule for as long as such a version may apply the log.
func isImmutable(tx *bolt.Tx, policy Policy, tag oci.Tag) bool {
	if strings.HasPrefix(string(tag), "sha256-") && storedLevel(tx) < levelAccounting {
		return false
	}

	return policy.IsImmutable(tag)
}

// checkTagsMovable returns ErrTagImmutable if pointing the tags at the manifest h would change an immutable tag. It
// also returns the error of checkHistoryQuota.
func (c *change) checkTagsMovable(repo repoID, h hash, tags []oci.Tag) error {
	for _, tag := range tags {
		_, current := c.tag(repo, tag)
		wouldMove := current != "" && current != h
		if wouldMove && isImmutable(c.tx, c.policyOf(c.repo(repo).Name), tag) {
			return ErrTagImmutable
		}
	}

	return c.checkHistoryQuota(repo, h, tags)
}

// anyImmutable reports whether a policy makes any of the tags immutable.
func (c *change) anyImmutable(repo repoID, tags []oci.Tag) bool {
	policy := c.policyOf(c.peekRepo(repo).Name)
	return slices.ContainsFunc(tags, func(tag oci.Tag) bool { return isImmutable(c.tx, policy, tag) })
}

// hasImmutable reports whether a policy makes any tag of a repository immutable.
func (c *change) hasImmutable(repo repoID) bool {
	return hasImmutable(c.tx, repo, c.policyOf(c.peekRepo(repo).Name).Immutable)
}

// hasImmutable reports whether the patterns make any tag of a repository immutable. The search blocks all other
// commands, so it gives up after 10,000 candidates and then returns true to be safe.
func hasImmutable(tx *bolt.Tx, repo repoID, patterns pattern.TagList) bool {
	budget := maxTagsDeleted

	for _, selector := range patterns {
		policy := Policy{Immutable: pattern.TagList{selector}}
		included, _ := selector.Split()

		for _, glob := range included {
			literal := pattern.TagPrefix(glob)
			endings, more := page[string](tx, tableTags, repo.key(literal), "", budget)
			budget -= len(endings)

			matches := func(ending string) bool { return isImmutable(tx, policy, oci.Tag(literal+ending)) }
			if more || slices.ContainsFunc(endings, matches) {
				return true
			}
		}
	}

	return false
}

// Restricted applies a deletion, purge or rename for someone who isn't an administrator, and returns its result. In
// addition to that command's errors, it is refused with:
//   - ErrDeletesImmutable if it would remove a tag that matches Immutable, or part of its image, even with force
//   - ErrTooManyTags if it would keep the state machine busy for too long
//   - ErrConditionFailed if FirstEvent isn't 0, and that event or a later one concerns the repository
type Restricted struct {
	Immutable  pattern.TagList
	FirstEvent uint64
	Command    Command
}

// restrictions is the encoded form of the fields that Restricted adds to its command.
type restrictions struct {
	Immutable  pattern.TagList
	FirstEvent uint64
}

// EncodeMsgpack writes the patterns and then the command. It fails if the command's type has no number.
func (cmd Restricted) EncodeMsgpack(encoder *msgpack.Encoder) error {
	return encodeWrapper(encoder, restrictions{cmd.Immutable, cmd.FirstEvent}, cmd.Command)
}

// DecodeMsgpack is the inverse of EncodeMsgpack. It returns the errors of Decode.
func (cmd *Restricted) DecodeMsgpack(decoder *msgpack.Decoder) error {
	var decoded restrictions
	err := decodeWrapper(decoder, &decoded, &cmd.Command, auditedNumber, restrictedNumber)
	cmd.Immutable = decoded.Immutable
	cmd.FirstEvent = decoded.FirstEvent
	return err
}

func (cmd Restricted) apply(c *change) (Result, error) {
	if err := cmd.check(c.tx); err != nil {
		return nil, err
	}
	if cmd.FirstEvent != 0 && mayHaveEvents(c.tx, RemovesTagsFrom(cmd.Command), cmd.FirstEvent) {
		return nil, ErrConditionFailed
	}
	return cmd.Command.apply(c)
}

// mayHaveEvents reports whether a repository has had an event since the given one, or there are too many to tell.
func mayHaveEvents(tx *bolt.Tx, repo oci.Repo, first uint64) bool {
	cursor := tx.Bucket(tableEvents).Cursor()

	for k, v := cursor.Seek(number(first)); k != nil; k, v = cursor.Next() {
		sequence := binary.BigEndian.Uint64(k)
		event, err := decodeEvent(sequence, v)
		if err != nil || event.Repo == repo || event.To == repo || sequence-first > maxRestrictedMoves {
			return true
		}
	}
	return false
}

// CheckRestricted returns the error with which the restrictions of a command would refuse it, if any.
func (s *State) CheckRestricted(cmd Restricted) error { return s.applier.view(cmd.check) }

func (cmd Restricted) check(tx *bolt.Tx) error {
	repo := findRepo(tx, RemovesTagsFrom(cmd.Command))

	var manifest hash
	var removed []oci.Tag
	switch c := cmd.Command.(type) {
	case DeleteTags:
		for _, tag := range c.Tags {
			removed = append(removed, tag.Tag)
		}
	case DeleteManifest:
		manifest = hashOf(c.Digest)
		removed = firstTags(tx, repo, manifest)
	case Purge:
		manifest = hashOf(c.Digest)
		removed = firstTags(tx, repo, manifest)
		if isCostlyToPurge(tx, repo, manifest, slices.Concat(removed, firstTags(tx, repo.trash(), manifest))) {
			return ErrTooManyTags
		}
	case DeleteRepository, RenameRepository:
		if hasImmutable(tx, repo, cmd.Immutable) {
			return ErrDeletesImmutable
		}
	default:
		return ErrCommandInvalid
	}

	if len(removed) > maxRestrictedTags {
		return ErrTooManyTags
	}
	if slices.ContainsFunc(removed, cmd.protects) || cmd.protectsReferrer(tx, repo, manifest) {
		return ErrDeletesImmutable
	}
	return nil
}

func (cmd Restricted) protects(tag oci.Tag) bool {
	return Policy{Immutable: cmd.Immutable}.IsImmutable(tag)
}

// protectsReferrer reports whether a referrer may be part of an image with an immutable tag. Unlike other manifests, a
// referrer could be deleted from under an index. The answer is yes if it would take a long search to be sure.
func (cmd Restricted) protectsReferrer(tx *bolt.Tx, repo repoID, h hash) bool {
	manifest, _, _ := read[manifestRecord](tx, tableManifests, repo.key(string(h)))
	if len(cmd.Immutable) == 0 || manifest.Subject == "" {
		return false
	}

	indexes := referencingManifests(tx, repo, h)
	return len(indexes) == maxParents || slices.ContainsFunc(indexes, func(index hash) bool {
		tags := firstTags(tx, repo, index)
		isNested := len(referencingManifests(tx, repo, index)) > 0
		return isNested || len(tags) > maxRestrictedTags || slices.ContainsFunc(tags, cmd.protects)
	})
}

// firstTags returns a manifest's tags, but at most one more than maxRestrictedTags.
func firstTags(tx *bolt.Tx, repo repoID, h hash) []oci.Tag {
	return keysBelow[oci.Tag](tx, tableTagged, repo.key(string(h)), maxRestrictedTags+1)
}

// isCostlyToPurge reports whether a manifest with the given tags exceeds the limits for a Restricted command.
func isCostlyToPurge(tx *bolt.Tx, repo repoID, h hash, tags []oci.Tag) bool {
	// The purge itself reports a damaged record.
	for _, location := range []repoID{repo, repo.trash()} {
		manifest, _, _ := read[manifestRecord](tx, tableManifests, location.key(string(h)))
		if len(manifest.Needs) > maxRestrictedParts {
			return true
		}
	}

	budget := maxRestrictedMoves
	for _, tag := range tags {
		budget -= len(historyKeys(tx, repo, tag, budget))
	}

	return budget == 0 || len(tags) > maxRestrictedTags
}
