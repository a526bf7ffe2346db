package fsm

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// repoRecord is the stored metadata of a repository. Its times are in Unix milliseconds.
type repoRecord struct {
	Name                   oci.Repo
	Manifests, Tags, Links uint64
	Trash                  uint64 // number of tags, manifests and blobs in the trash
	Bytes                  int64  // size of the blobs, manifests, texts and tag histories, including the trash
	Pushed, Pulled         uint64 // times of the last push and the last pull
	Deleted                uint64 // when the repository was deleted, or 0 if it isn't deleted
	DeletedBy              string
	Purging                bool   // whether a sweep has started to remove the deleted repository
	Restored               uint32 // cluster hour in which the repository was last restored
	Upstream               string // name of the upstream that the repository mirrors, if any

	// RestoredIndex is the log index at which the repository was last restored.
	RestoredIndex uint64 `level:"6"`
}

func (r repoRecord) isEmpty() bool { return r.Manifests+r.Tags+r.Links+r.Trash == 0 }

// These durations are in milliseconds, like the timestamps in the state.
const (
	second = 1000
	minute = 60 * second
)

// findRepo returns the ID of a repository, or 0 if it doesn't exist. Nothing is stored under ID 0, so callers can use
// the result for lookups without checking it.
func findRepo(tx *bolt.Tx, name oci.Repo) repoID {
	value := tx.Bucket(tableNames).Get([]byte(name))
	if value == nil {
		return 0
	}

	return leadingRepo(value)
}

// reposNamed returns the IDs of the repository with the given name and of the deleted repositories that had this name.
func reposNamed(tx *bolt.Tx, name oci.Repo) map[repoID]bool {
	repos := make(map[repoID]bool)
	if repo := findRepo(tx, name); repo != 0 {
		repos[repo] = true
	}

	for _, k := range keysBelow[string](tx, tableDeleted, prefix(string(name)), sweepSize) {
		repos[trailingRepo(k)] = true
	}

	return repos
}

// addRepo returns the ID of a repository, and creates the repository if it doesn't exist. The command must then store
// something in it, because empty repositories are removed.
func (c *change) addRepo(name oci.Repo) repoID {
	if repo := findRepo(c.tx, name); repo != 0 {
		return repo
	}

	// Each repository takes two IDs: one for itself and one for its trash.
	repo := repoID(readNumber(c.tx, keyLastRepo) + 2)
	c.putNumber(keyLastRepo, uint64(repo))

	c.repo(repo).Name = name
	c.put(tableNames, []byte(name), repo.key())
	c.counts.Repositories++

	return repo
}

// removeRepo removes the record, the name and the texts of an empty repository.
func (c *change) removeRepo(repo repoID, rec repoRecord) {
	c.del(tableRepos, repo.key())
	c.del(tableDescriptions, repo.key(fieldDescription))
	c.del(tableDescriptions, repo.key(fieldReadme))
	for _, tag := range keysBelow[string](c.tx, tableUnwanted, repo.key(), math.MaxInt) {
		c.del(tableUnwanted, repo.key(tag))
	}

	if rec.Deleted != 0 {
		c.del(tableDeleted, deletedKey(&rec, repo))
	} else {
		c.del(tableNames, []byte(rec.Name))
		c.counts.Repositories--
	}

	if storedLevel(c.tx) >= levelLeases && len(reposNamed(c.tx, rec.Name)) == 0 {
		c.del(tableDocuments, key(KindPublic, string(rec.Name)))
	}
}

// deletedKey returns a repository's key in tableDeleted. The keys sort by name, and then by deletion time, newest
// first.
func deletedKey(rec *repoRecord, repo repoID) []byte {
	return slices.Concat(prefix(string(rec.Name)), number(^rec.Deleted), repo.key())
}

// trailingRepo decodes the repoID at the end of a key or value.
func trailingRepo(k string) repoID {
	return leadingRepo([]byte(k[len(k)-repoBytes:]))
}

// maxPurging limits how many deleted repositories with the same name RestoreRepository examines while it looks for one
// that a sweep hasn't started to remove.
const maxPurging = 100

// notePush updates the time of a repository's last push, at most once per second.
func (c *change) notePush(repo repoID) {
	rec := c.repo(repo)

	isUpToDate := rec.Pushed != 0 && rec.Pushed <= c.now && c.now < rec.Pushed+second
	if !isUpToDate {
		rec.Pushed = c.now
	}
}

// countManifests adds delta, which may be negative, to the manifest counts of a repository and of the registry. The
// registry's count excludes deleted repositories.
func (c *change) countManifests(repo repoID, delta int) {
	rec := c.repo(repo)
	rec.Manifests += uint64(delta)
	if rec.Deleted == 0 {
		c.counts.Manifests += uint64(delta)
	}
}

// countTags is like countManifests, but for tags.
func (c *change) countTags(repo repoID, delta int) {
	rec := c.repo(repo)
	rec.Tags += uint64(delta)
	if rec.Deleted == 0 {
		c.counts.Tags += uint64(delta)
	}
}

// DeleteRepository deletes a repository, which can then be restored during the undo period. The command is refused with
// ErrNameUnknown if the repository doesn't exist, and with ErrDeletesImmutable if it has immutable tags and Force is
// false.
type DeleteRepository struct {
	Repo  oci.Repo
	Force bool
}

func (cmd DeleteRepository) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Repo)
	if repo == 0 {
		return nil, ErrNameUnknown
	}
	if !cmd.Force && c.hasImmutable(repo) {
		return nil, ErrDeletesImmutable
	}

	rec := c.repo(repo)
	rec.Deleted = max(c.now, 1) // A time of 0 would mean that the repository isn't deleted.
	rec.DeletedBy = c.by
	c.del(tableNames, []byte(cmd.Repo))
	c.put(tableDeleted, deletedKey(rec, repo), nil)

	c.counts.Repositories--
	c.counts.Manifests -= rec.Manifests
	c.counts.Tags -= rec.Tags

	c.lease(deletedRepoItem(repo), c.policyOf(rec.Name).undo())
	c.addEvent(EventRepoDeleted, eventRecord{Repo: cmd.Repo})

	return Done{}, nil
}

// isRestorable reports whether a repository is deleted but can still be restored. Garbage collection spares the
// manifests of such a repository, because clients have no way to renew their leases.
func (c *change) isRestorable(repo repoID) bool {
	rec := c.peekRepo(repo)
	return rec.Deleted != 0 && !rec.Purging
}

// sparedUntil returns the cluster hour one undo period after a repository was restored, or 0 if it never was. Garbage
// collection spares its manifests until then, because clients couldn't renew their leases while it was deleted.
func (c *change) sparedUntil(repo repoID) uint32 {
	rec := c.peekRepo(repo)
	if rec.Restored == 0 {
		return 0
	}

	return rec.Restored + c.undoOf(repo)
}

// RenameRepository renames a repository. A mirrored repository becomes an ordinary one.
//
// The command is refused with:
//   - ErrNameUnknown if the repository doesn't exist
//   - ErrRepoExists if the new name is taken
//   - ErrDeletesImmutable if the repository has immutable tags and Force is false
//   - ErrQuota if the repository would exceed a quota that applies to the new name
type RenameRepository struct {
	Repo, To oci.Repo
	Force    bool
}

func (cmd RenameRepository) apply(c *change) (Result, error) {
	if _, err := oci.ParseRepo(string(cmd.To)); err != nil {
		return nil, err
	}

	repo := findRepo(c.tx, cmd.Repo)
	if repo == 0 {
		return nil, ErrNameUnknown
	}
	if findRepo(c.tx, cmd.To) != 0 {
		return nil, ErrRepoExists
	}

	if !cmd.Force && c.hasImmutable(repo) {
		return nil, ErrDeletesImmutable
	}
	if err := c.checkRenameQuota(repo, cmd.To); err != nil {
		return nil, err
	}

	rec := c.repo(repo)
	rec.Name = cmd.To
	rec.Upstream = ""
	c.del(tableNames, []byte(cmd.Repo))
	c.put(tableNames, []byte(cmd.To), repo.key())
	c.addEvent(EventRepoRenamed, eventRecord{Repo: cmd.Repo, To: cmd.To})

	return Done{}, nil
}

// removeContent removes up to budget records of a deleted repository. It returns how many it removed, and whether it
// has finished.
func (c *change) removeContent(repo repoID, budget int) (removed int, gone bool) {
	left := budget
	for _, location := range []repoID{repo.live(), repo.trash()} {
		for _, h := range keysBelow[hash](c.tx, tableLinks, location.key(), max(left, 0)) {
			c.unlink(location, h)
			left--
		}

		for _, table := range repoTables {
			for _, k := range keysBelow[string](c.tx, table, location.key(), max(left, 0)) {
				if bytes.Equal(table, tableManifests) {
					c.unpin(manifestItem(location, hash(k))) // Other leases expire by themselves.
				}
				c.del(table, location.key(k))
				left--
			}
		}
	}

	rec := c.repo(repo)
	if left <= 0 {
		rec.Purging = true
		return budget, false
	}

	// With all its counts at zero, the repository's record is removed at the end of the command.
	rec.Manifests = 0
	rec.Tags = 0
	rec.Trash = 0
	rec.Bytes = 0

	return budget - left, true
}

// Repositories lists up to limit repositories whose names start with prefix, in byte order, and reports whether there
// are more. To get the next page, pass the last returned name, without the prefix, as after. Repositories fails only if
// the state can't be read.
func (s *State) Repositories(prefix, after string, limit int) (names []oci.Repo, more bool, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		names, more = page[oci.Repo](tx, tableNames, []byte(prefix), after, limit)
		for i, suffix := range names {
			names[i] = oci.Repo(prefix) + suffix
		}
		return nil
	})

	return names, more, err
}

// RepoInfo describes a repository.
type RepoInfo struct {
	Name            oci.Repo
	Tags, Manifests uint64
	// Bytes is the total size of the repository's blobs, manifests, texts and tag histories, including its trash.
	Bytes int64
	// Pushed and Pulled are the times of the last push and the last pull. They are zero if there hasn't been one.
	Pushed, Pulled time.Time
	// Upstream is the name of the upstream that the repository mirrors, even if that upstream has since been removed. It
	// is empty for an ordinary repository, and a push clears it.
	Upstream string

	// Description is the text that DescribeRepository has set, if any. State.Readme returns the README.
	Description string
	HasReadme   bool
}

// RepoInfo returns the size and the last activity of a repository. It returns ErrNameUnknown if the repository doesn't
// exist.
func (s *State) RepoInfo(name oci.Repo) (RepoInfo, error) {
	return s.query(func(tx *bolt.Tx) (RepoInfo, error) { return readRepoInfo(tx, findRepo(tx, name), name) })
}

func readRepoInfo(tx *bolt.Tx, repo repoID, name oci.Repo) (RepoInfo, error) {
	texts := tx.Bucket(tableDescriptions)

	rec, err := repoOf(tx, repo)
	return RepoInfo{
		Name:      name,
		Tags:      rec.Tags,
		Manifests: rec.Manifests,
		Bytes:     rec.Bytes,
		Pushed:    FromMillis(rec.Pushed),
		Pulled:    FromMillis(rec.Pulled),
		Upstream:  rec.Upstream,

		Description: string(texts.Get(repo.key(fieldDescription))),
		HasReadme:   texts.Get(repo.key(fieldReadme)) != nil,
	}, err
}

// HasOwnImages reports whether any repository has images that don't come from an upstream. It reads at most one small
// record for each repository, and fails only if the state can't be read.
func (s *State) HasOwnImages() (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		cursor := tx.Bucket(tableRepos).Cursor()
		for k, v := cursor.First(); k != nil; k, v = cursor.Next() {
			var rec repoRecord
			if err := decode(v, &rec); err != nil {
				return false, err
			}

			if rec.Upstream == "" && rec.Manifests > 0 && rec.Deleted == 0 {
				return true, nil
			}
		}

		return false, nil
	})
}

// repoOf reads the record of a repository. It returns ErrNameUnknown if there is none.
func repoOf(tx *bolt.Tx, repo repoID) (repoRecord, error) {
	rec, found, err := read[repoRecord](tx, tableRepos, repo.key())
	if !found {
		return repoRecord{}, ErrNameUnknown
	}

	return rec, err
}

// FromMillis converts Unix milliseconds to a time in UTC. The state uses 0 for "never", so 0 becomes the zero time.
func FromMillis[T int64 | uint64](ms T) time.Time {
	if ms == 0 {
		return time.Time{}
	}

	return time.UnixMilli(int64(ms)).UTC()
}

// Counts returns how many repositories, manifests, tags and blobs the registry has. It fails only if the state can't be
// read.
func (s *State) Counts() (Counts, error) {
	return s.record[Counts](tableMeta, keyCounts)
}

func nameUnknown(name oci.Repo) error {
	return fmt.Errorf("%w: %s", ErrNameUnknown, name)
}

// maxSkippedAttachments limits how many attachment tags ListedRepos skips on its way to a repository's newest image.
const maxSkippedAttachments = 1000

// ListedRepo describes a repository in a list.
type ListedRepo struct {
	RepoInfo
	// LastPush is the push time of the newest tag that isn't an attachment, so that an imported repository shows its
	// real age. If there is no such tag, LastPush is when the last manifest arrived.
	LastPush time.Time
}

// ListedRepos describes the named repositories, and leaves out those that don't exist. It reads them all in one
// transaction, so callers should pass no more than a few hundred names.
func (s *State) ListedRepos(names ...oci.Repo) ([]ListedRepo, error) {
	return s.query(func(tx *bolt.Tx) ([]ListedRepo, error) {
		moves := tx.Bucket(tableMoves).Cursor()
		history := tx.Bucket(tableHistory)

		list := make([]ListedRepo, 0, len(names))
		for _, name := range names {
			repo := findRepo(tx, name)
			if repo == 0 {
				continue
			}

			info, err := readRepoInfo(tx, repo, name)
			if err != nil {
				return nil, err
			}
			listed := ListedRepo{RepoInfo: info, LastPush: info.Pushed}

			if key := newestImageMove(moves, repo); key != nil {
				var newest move
				if err := decode(history.Get(key), &newest); err != nil {
					return nil, err
				}
				listed.LastPush = FromMillis(newest.Pushed)
			}

			list = append(list, listed)
		}
		return list, nil
	})
}

// newestImageMove returns the history key of a repository's newest tag that isn't an attachment, or nil.
func newestImageMove(moves *bolt.Cursor, repo repoID) []byte {
	prefix := repo.key()
	key, _ := moves.Seek(prefix)

	for skipped := 0; skipped < maxSkippedAttachments && bytes.HasPrefix(key, prefix); skipped++ {
		rest := string(key[len(prefix):])
		position := sortKey(rest[:sortKeyBytes])
		tag := oci.Tag(rest[sortKeyBytes:])

		if _, isAttachment := SubjectOfTag(tag); !isAttachment {
			return repo.key(position.historyKey(tag))
		}
		key, _ = moves.Next()
	}
	return nil
}
