package fsm

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
)

// repoRecord is what the state knows of a repository as a whole.
type repoRecord struct {
	Name                   Repo
	Manifests, Tags, Links uint64
	Trash                  uint64 // tags, manifests and blobs in the trash
	Bytes                  int64  // of its blobs and manifests, also of those in the trash
	Pushed, Pulled         uint64 // ms since 1970
	Deleted                uint64 // ms since 1970; 0 if it isn't deleted
	DeletedBy              string
	Purging                bool   // a sweep has removed a part of it
	Restored               uint32 // number of hours that the cluster had run at the last restoration, see Sweep
	Upstream               string // that it is a copy of; see mirrors.go
}

func (r repoRecord) isEmpty() bool { return r.Manifests+r.Tags+r.Links+r.Trash == 0 }

// These are in ms. The time of a repository's last push is exact to the second.
const (
	second = 1000
	minute = 60 * second
)

// findRepo returns the number of a repository, or 0 if there is none. Nothing is stored under 0.
func findRepo(tx *bolt.Tx, name Repo) repoID {
	if v := tx.Bucket(bucketNames).Get([]byte(name)); v != nil {
		return repoID(binary.BigEndian.Uint32(v))
	}
	return 0
}

// reposNamed returns the repository with a name, and the deleted ones that had it.
func reposNamed(tx *bolt.Tx, name Repo) map[repoID]bool {
	out := make(map[repoID]bool)
	if r := findRepo(tx, name); r != 0 {
		out[r] = true
	}
	for _, k := range keysBelow[string](tx, bucketDeleted, prefix(string(name)), sweepSize) {
		out[trailingRepo(k)] = true
	}
	return out
}

// addRepo returns the number of a repository, and adds the repository if there is none with the name. The command must
// put something into it.
func (c *change) addRepo(name Repo) repoID {
	if r := findRepo(c.tx, name); r != 0 {
		return r
	}
	r := repoID(readNumber(c.tx, keyLastRepo) + 2)
	putNumber(c.tx, keyLastRepo, uint64(r))
	c.repo(r).Name = name
	c.put(bucketNames, []byte(name), r.key())
	c.counts.Repositories++
	return r
}

// removeRepo removes the record and the name of an empty repository.
func (c *change) removeRepo(r repoID, rec repoRecord) {
	c.del(bucketRepos, r.key())
	for _, t := range keysBelow[string](c.tx, bucketUnwanted, r.key(), math.MaxInt) {
		c.del(bucketUnwanted, r.key(t))
	}
	if rec.Deleted != 0 {
		c.del(bucketDeleted, deletedKey(&rec, r))
		return
	}
	c.del(bucketNames, []byte(rec.Name))
	c.counts.Repositories--
}

// deletedKey returns the key of a deleted repository. Keys are sorted by name, then by time, the last deletion first.
func deletedKey(rec *repoRecord, r repoID) []byte {
	return slices.Concat(prefix(string(rec.Name)), number(^rec.Deleted), r.key())
}

// trailingRepo returns the repository at the end of a key or value.
func trailingRepo(k string) repoID {
	return repoID(binary.BigEndian.Uint32([]byte(k[len(k)-repoBytes:])))
}

// maxPurging is how many deleted repositories of a name RestoreRepository looks at. It skips those that a sweep has
// begun to remove.
const maxPurging = 100

// notePush notes the time of a push to a repository.
func (c *change) notePush(r repoID) {
	rec := c.repo(r)
	if rec.Pushed != 0 && rec.Pushed <= c.now && c.now < rec.Pushed+second {
		return
	}
	rec.Pushed = c.now
}

// countManifests and countTags update the counts of a repository and of the registry. The registry's counts don't
// include deleted repositories.
func (c *change) countManifests(r repoID, n int) {
	rec := c.repo(r)
	rec.Manifests += uint64(n)
	if rec.Deleted == 0 {
		c.counts.Manifests += uint64(n)
	}
}

func (c *change) countTags(r repoID, n int) {
	rec := c.repo(r)
	rec.Tags += uint64(n)
	if rec.Deleted == 0 {
		c.counts.Tags += uint64(n)
	}
}

var repositoryCommands = numbered{5: DeleteRepository{}, 7: RenameRepository{}}

// DeleteRepository deletes a repository. It can be restored until its lease ends. The command is refused with
// ErrNameUnknown if the repository doesn't exist, and without Force with ErrDeletesImmutable if it has immutable tags.
type DeleteRepository struct {
	Repo  Repo
	Force bool
}

func (d DeleteRepository) apply(c *change) (Answer, error) {
	r := findRepo(c.tx, d.Repo)
	if r == 0 {
		return nil, ErrNameUnknown
	}
	if !d.Force && c.hasImmutable(r) {
		return nil, ErrDeletesImmutable
	}
	rec := c.repo(r)
	rec.Deleted, rec.DeletedBy = max(c.now, 1), c.by
	c.del(bucketNames, []byte(d.Repo))
	c.put(bucketDeleted, deletedKey(rec, r), nil)
	c.counts.Repositories--
	c.counts.Manifests -= rec.Manifests
	c.counts.Tags -= rec.Tags
	c.lease(item{r.trash(), kindRepo, ""}, c.policyOf(rec.Name).undo())
	c.addEvent(EventRepoDeleted, eventRecord{Repo: d.Repo})
	return Done{}, nil
}

// isRestorable reports whether a repository is deleted and can be restored. Its manifests stay until its own lease
// ends, since clients can't renew the manifests' leases.
func (c *change) isRestorable(r repoID) bool {
	rec := c.peekRepo(r)
	return rec.Deleted != 0 && !rec.Purging
}

// wasRestored reports whether a repository was restored within its Undo time. While it was deleted, clients couldn't
// renew the leases of its manifests.
func (c *change) wasRestored(r repoID) bool {
	rec := c.peekRepo(r)
	return rec.Restored != 0 && c.hour < rec.Restored+c.undoOf(r)
}

// RenameRepository renames a repository. It is refused with ErrNameUnknown if Repo doesn't exist, with ErrRepoExists if
// To exists, and with ErrQuota if a quota for the new name would be exceeded. Without Force, it is refused with
// ErrDeletesImmutable if the repository has immutable tags.
type RenameRepository struct {
	Repo, To Repo
	Force    bool
}

func (m RenameRepository) apply(c *change) (Answer, error) {
	if _, err := ParseRepo(string(m.To)); err != nil {
		return nil, err
	}
	r := findRepo(c.tx, m.Repo)
	if r == 0 {
		return nil, ErrNameUnknown
	}
	if findRepo(c.tx, m.To) != 0 {
		return nil, ErrRepoExists
	}
	if !m.Force && c.hasImmutable(r) {
		return nil, ErrDeletesImmutable
	}
	if err := c.checkRenameQuota(r, m.To); err != nil {
		return nil, err
	}
	c.repo(r).Name, c.repo(r).Upstream = m.To, ""
	c.del(bucketNames, []byte(m.Repo))
	c.put(bucketNames, []byte(m.To), r.key())
	c.addEvent(EventRepoRenamed, eventRecord{Repo: m.Repo, To: m.To})
	return Done{}, nil
}

// removeContent removes about n records of a deleted repository. It returns how many, and whether none are left.
func (c *change) removeContent(r repoID, n int) (removed int, gone bool) {
	left := n
	for _, part := range []repoID{r.live(), r.trash()} {
		for _, h := range keysBelow[hash](c.tx, bucketLinks, part.key(), max(left, 0)) {
			c.unlink(part, h)
			left--
		}
		for _, bucket := range repoBuckets {
			for _, rest := range keysBelow[string](c.tx, bucket, part.key(), max(left, 0)) {
				c.del(bucket, part.key(rest))
				left--
			}
		}
	}
	rec := c.repo(r)
	if left <= 0 {
		rec.Purging = true
		return n, false
	}
	rec.Manifests, rec.Tags, rec.Trash, rec.Bytes = 0, 0, 0, 0
	return n - left, true
}

// Repositories lists at most n repositories with names that begin with prefix, in byte order, starting after the name
// prefix+after. It reports whether there are more.
func (s *State) Repositories(prefix, after string, n int) ([]Repo, bool, error) {
	var out []Repo
	var more bool
	err := s.view(func(tx *bolt.Tx) error {
		out, more = page[Repo](tx, bucketNames, []byte(prefix), after, n)
		for i, name := range out {
			out[i] = Repo(prefix) + name
		}
		return nil
	})
	return out, more, err
}

// RepoInfo describes a repository.
type RepoInfo struct {
	Name            Repo
	Tags, Manifests uint64
	Bytes           int64
	Pushed, Pulled  time.Time // zero if never
	// Upstream is the name of the upstream that has filled the repository, which may have been removed since. It is
	// empty after a push.
	Upstream string
}

// RepoInfo describes a repository. It returns ErrNameUnknown if the repository doesn't exist.
func (s *State) RepoInfo(name Repo) (RepoInfo, error) {
	return query(s, func(tx *bolt.Tx) (RepoInfo, error) {
		rec, err := repoOf(tx, findRepo(tx, name))
		return RepoInfo{
			Name: name, Tags: rec.Tags, Manifests: rec.Manifests, Bytes: rec.Bytes, Pushed: FromMillis(rec.Pushed),
			Pulled: FromMillis(rec.Pulled), Upstream: rec.Upstream,
		}, err
	})
}

func repoOf(tx *bolt.Tx, r repoID) (repoRecord, error) {
	rec, found, err := read[repoRecord](tx, bucketRepos, r.key())
	if !found {
		err = ErrNameUnknown
	}
	return rec, err
}

// FromMillis converts ms since 1970 to a time. It returns the zero time for 0.
func FromMillis[T int64 | uint64](ms T) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms)).UTC()
}

// Counts returns how much the registry contains.
func (s *State) Counts() (Counts, error) {
	return query(s, func(tx *bolt.Tx) (Counts, error) {
		out, _, err := read[Counts](tx, bucketMeta, keyCounts)
		return out, err
	})
}

func nameUnknown(r Repo) error { return fmt.Errorf("%w: %s", ErrNameUnknown, r) }
