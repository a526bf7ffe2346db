package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// RestoreRepository restores the deleted repository Repo under the name As. If several deleted repositories were named
// Repo, the command restores the one that was deleted last.
//
// The command is refused with:
//   - ErrNameUnknown if there is no such repository that can still be restored
//   - ErrRepoExists if the name As is taken
//   - ErrQuota if the repository would exceed a quota that applies to the name As
type RestoreRepository struct {
	Repo, As oci.Repo
}

func (cmd RestoreRepository) apply(c *change) (Result, error) {
	if _, err := oci.ParseRepo(string(cmd.As)); err != nil {
		return nil, err
	}

	repo := c.findDeletedRepo(cmd.Repo)
	if repo == 0 {
		return nil, ErrNameUnknown
	}
	if findRepo(c.tx, cmd.As) != 0 {
		return nil, ErrRepoExists
	}

	rec := c.repo(repo)
	if err := c.checkRenameQuota(repo, cmd.As); err != nil {
		return nil, err
	}

	c.del(tableDeleted, deletedKey(rec, repo))
	c.put(tableNames, []byte(cmd.As), repo.key())

	if cmd.As != rec.Name {
		rec.Upstream = ""
	}
	rec.Name = cmd.As
	rec.Deleted = 0
	rec.DeletedBy = ""
	rec.Restored = c.hour
	if storedLevel(c.tx) >= levelLeases {
		rec.RestoredIndex = c.index
	}

	c.counts.Repositories++
	c.counts.Manifests += rec.Manifests
	c.counts.Tags += rec.Tags

	c.endLease(deletedRepoItem(repo))
	c.addEvent(EventRepoRestored, eventRecord{Repo: cmd.Repo, To: cmd.As})

	return Done{}, nil
}

// findDeletedRepo returns the most recently deleted repository with the given name that can still be restored, or 0.
func (c *change) findDeletedRepo(name oci.Repo) repoID {
	for _, k := range keysBelow[string](c.tx, tableDeleted, prefix(string(name)), maxPurging) {
		repo := trailingRepo(k)
		if !c.repo(repo).Purging {
			return repo
		}
	}

	return 0
}

// DeletedUpstream returns the upstream of the deleted repository that RestoreRepository would restore. It returns "" if
// there is no such repository or if it wasn't mirrored, and fails only if the state can't be read.
func (s *State) DeletedUpstream(name oci.Repo) (string, error) {
	return s.query(func(tx *bolt.Tx) (string, error) {
		for _, k := range keysBelow[string](tx, tableDeleted, prefix(string(name)), maxPurging) {
			rec, err := repoOf(tx, trailingRepo(k))
			if err != nil || !rec.Purging {
				return rec.Upstream, err
			}
		}

		return "", nil
	})
}

// DeletedBody returns the body of a deleted manifest, for use in RestoreManifest. It returns nil if the manifest isn't
// in the trash or has been pushed again, and a *DamagedManifestError if the stored body no longer matches the digest.
func (s *State) DeletedBody(name oci.Repo, d digest.Digest) ([]byte, error) {
	return s.query(func(tx *bolt.Tx) ([]byte, error) {
		repo := findRepo(tx, name)
		h := hashOf(d)
		if exists(tx, manifestItem(repo, h)) || !exists(tx, manifestItem(repo.trash(), h)) {
			return nil, nil
		}

		body, err := checkedBody(tx, repo.trash(), name, d)
		return bytes.Clone(body), err
	})
}

// RestoreManifest points tags at a manifest that was pushed earlier. If the manifest has been deleted, the command
// first takes it out of the trash.
//
// The command is refused with:
//   - ErrManifestUnknown if the manifest is neither in the repository nor in its trash
//   - ErrTagExists if a tag points at another manifest and Replace is false
//   - ErrTagImmutable or ErrQuota if a policy forbids a tag
//   - ErrTooManyTags if there are more than 10,000 tags
//   - ErrDigestInvalid if Body doesn't match Digest
//   - a *MissingError if the repository lacks a required blob or manifest
type RestoreManifest struct {
	Repo    oci.Repo
	Digest  digest.Digest
	Tags    []oci.Tag
	Replace bool
	// Pushed is the push time to record for the tags that change, in Unix milliseconds. TagsByTime sorts by it. If it is
	// 0, a tag from the trash keeps its original push time, and other tags count as pushed now.
	Pushed uint64
	// Body is the manifest as returned by State.DeletedBody. If it is empty, each node reads the manifest from its own
	// trash, and stops if its copy is damaged.
	Body []byte
	// Rollback says that the tags return to an earlier image, rather than move on. They count as restored.
	Rollback bool `level:"6"`
}

func (cmd RestoreManifest) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Repo)
	h := hashOf(cmd.Digest)

	if err := cmd.checkTags(c, repo, h); err != nil {
		return nil, err
	}

	// A deleted tag whose name is taken comes back under a new name, with its original push time.
	isDeleted := !exists(c.tx, manifestItem(repo, h))
	comesFromTrash := isDeleted || (cmd.Pushed != 0 && hasTag(c.tx, repo.trash(), h))

	if isDeleted {
		if err := c.restoreManifest(repo, h, cmd.Body); err != nil {
			return nil, err
		}
	}

	if len(cmd.Tags) == 0 {
		c.tagOrLease(repo, h, nil, c.now)
	}
	for _, tag := range cmd.Tags {
		cmd.setTag(c, repo, tag, comesFromTrash)
	}
	c.noteStored(manifestItem(repo, h), cmd.Tags)

	return Done{}, nil
}

// checkTags returns an error unless all the command's tags may be pointed at the manifest h.
func (cmd RestoreManifest) checkTags(c *change, repo repoID, h hash) error {
	if len(cmd.Tags) > maxTagsDeleted {
		return ErrTooManyTags
	}

	for _, tag := range cmd.Tags {
		if _, err := oci.ParseTag(string(tag)); err != nil {
			return err
		}

		_, current := c.tag(repo, tag)
		wouldMove := current != "" && current != h
		if wouldMove && !cmd.Replace {
			return ErrTagExists
		}
	}

	if err := c.checkTagsMovable(repo, h, cmd.Tags); err != nil {
		return err
	}

	return c.quotas.checkNewTags(cmd.Repo, repo, cmd.Tags)
}

// setTag points a tag at the command's manifest, and removes the matching deleted tag from the trash. comesFromTrash
// says that a new tag counts as restored whatever its name is.
func (cmd RestoreManifest) setTag(c *change, repo repoID, tag oci.Tag, comesFromTrash bool) {
	h := hashOf(cmd.Digest)
	_, trashed := c.tag(repo.trash(), tag)
	_, previous := c.tag(repo, tag)

	pushed := cmd.Pushed
	if trashed == h && previous == "" {
		pushed = cmp.Or(pushed, c.pushedAt(repo.trash(), tag))
		comesFromTrash = true
	}
	if pushed == 0 || pushed > c.now {
		pushed = c.now
	}

	// While a quota is full, the move replaces the earlier entry for its image.
	returnsToHistory := cmd.Rollback && c.findMove(repo, tag, h) != nil
	c.moveTag(repo, tag, h, pushed)

	knowsRestores := storedLevel(c.tx) >= levelLeases
	isRestored := cmd.Rollback || (comesFromTrash && previous == "")
	if isRestored && knowsRestores {
		c.markRestored(repo, tag)
	}
	if previous != h && (isRestored || !knowsRestores) {
		c.updateLastMove(repo, tag, func(lastMove *move) {
			lastMove.Returned = true
			lastMove.Rollback = returnsToHistory
		})
	}

	if trashed == h {
		c.dropTrashedTag(repo, tag)
	}
}

// restoreManifest moves a manifest out of the trash, together with any of its blobs that were deleted. An index can
// only be restored after the manifests that it lists.
func (c *change) restoreManifest(repo repoID, h hash, body []byte) error {
	var manifest manifestRecord
	if !c.getRecord(tableManifests, repo.trash().key(string(h)), &manifest) {
		return ErrManifestUnknown
	}

	body, err := c.bodyToRestore(repo, h, manifest, body)
	if err != nil {
		return err
	}

	parsed, err := oci.ParseManifest(manifest.MediaType, body)
	if err != nil {
		return err
	}

	needed := parsed
	if manifest.Partial {
		// A mirrored manifest or a sparse index may lack content. Require only the child manifests that still exist, so
		// that children in the trash have to be restored first.
		needed.Blobs = nil
		needed.Others = nil
		needed.Manifests = slices.DeleteFunc(slices.Clone(parsed.Manifests), func(child oci.Descriptor) bool {
			return !c.hasManifest(repo, hashOf(child.Digest))
		})
	}
	if missing := missingReferences(c.tx, repo, needed, true); len(missing) > 0 {
		return &MissingError{Digests: missing[:min(len(missing), maxMissing)]}
	}

	wasPinned := hasPinFlag(leaseOf(c.tx, manifestItem(repo.trash(), h)))
	c.removeManifest(repo.trash(), h, manifest)
	for _, referenced := range manifest.Needs {
		if c.hasLink(repo.trash(), referenced) && !c.hasLink(repo, referenced) {
			c.moveLink(repo.trash(), repo, referenced)
		}
	}

	c.copying = true
	c.putManifest(repo, h, parsed, body, manifest.Partial)
	if wasPinned {
		c.pin(manifestItem(repo, h))
	}

	return nil
}

// bodyToRestore returns the verified body of a deleted manifest, preferably the one that came with the command.
func (c *change) bodyToRestore(repo repoID, h hash, manifest manifestRecord, proposed []byte) ([]byte, error) {
	d := h.digest()

	if len(proposed) > 0 {
		if !oci.MatchesDigest(proposed, d) {
			return nil, oci.ErrDigestInvalid
		}
		return proposed, nil
	}

	// The command has no body if the manifest was deleted after the command had been proposed.
	stored := c.copyBody(repo.trash(), h, manifest)
	if oci.MatchesDigest(stored, d) {
		return stored, nil
	}

	// Nodes with an intact copy will apply the command, so this node must not simply refuse it.
	err := &DamagedManifestError{Repo: c.repo(repo).Name, Digest: d}
	c.noteError(err)

	return nil, err
}

// UndeleteManifest is like RestoreManifest, but its events have Event.Restored set.
type UndeleteManifest struct {
	Restore RestoreManifest
}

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
	return s.query(func(tx *bolt.Tx) (bool, error) {
		repo := findRepo(tx, name)
		for _, tag := range tags {
			if !isTrashed(tx, repo, tag, hashOf(d)) {
				return false, nil
			}
		}

		return true, nil
	})
}
