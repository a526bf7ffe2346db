package fsm

import (
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// UndeleteManifest is like RestoreManifest, but its events have Event.Restored set.
type UndeleteManifest struct {
	Restore RestoreManifest
}

// Level returns 2, because version 0.1.0 can't read the events of this command.
func (UndeleteManifest) Level() int { return 2 }

func (cmd UndeleteManifest) apply(c *change) (Result, error) {
	c.undeleting = true
	defer func() { c.undeleting = false }()

	return cmd.Restore.apply(c)
}

// UndeleteTags undoes DeleteTags in a single log entry. It skips a tag that isn't in the trash with the given digest,
// whose manifest is deleted too, or that UndeleteManifest would refuse.
//
// The command is refused with ErrTooManyTags if there are more than 10,000 tags.
type UndeleteTags struct {
	Repo oci.Repo
	Tags []TagAt
}

// Level returns 2, because version 0.1.0 can't read the events of this command.
func (UndeleteTags) Level() int { return 2 }

// Restores returns the equivalent command for each tag.
func (cmd UndeleteTags) Restores() []RestoreManifest {
	restores := make([]RestoreManifest, len(cmd.Tags))
	for i, tag := range cmd.Tags {
		restores[i] = RestoreManifest{Repo: cmd.Repo, Digest: tag.Digest, Tags: []oci.Tag{tag.Tag}}
	}

	return restores
}

func (cmd UndeleteTags) apply(c *change) (Result, error) {
	if len(cmd.Tags) > maxTagsDeleted {
		return nil, ErrTooManyTags
	}

	repo := findRepo(c.tx, cmd.Repo)
	for _, restore := range cmd.Restores() {
		h := hashOf(restore.Digest)
		if isTrashed(c.tx, repo, restore.Tags[0], h) && exists(c.tx, manifestItem(repo, h)) {
			_, _ = UndeleteManifest{Restore: restore}.apply(c) // A refusal changes nothing.
		}
	}

	return Done{}, nil
}

func isTrashed(tx *bolt.Tx, repo repoID, tag oci.Tag, h hash) bool {
	_, trashed := readTag(tx, repo.trash(), tag)
	return trashed != "" && trashed == h
}

// AreTrashed reports whether all the tags are in a repository's trash, and pointed at d when they were deleted. It
// fails only if the state can't be read.
func (s *State) AreTrashed(name oci.Repo, d digest.Digest, tags ...oci.Tag) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		repo := findRepo(tx, name)
		for _, tag := range tags {
			if !isTrashed(tx, repo, tag, hashOf(d)) {
				return false, nil
			}
		}

		return true, nil
	})
}
