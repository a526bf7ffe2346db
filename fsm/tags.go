package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// move is a change of a tag. An empty digest is a deletion.
type move struct {
	Digest          hash
	Time            uint64 // ms since 1970, by the leader's clock; after the previous move, unless a clock was wrong
	Pushed          uint64 // the same for the last push, also of the same manifest
	Hour            uint32 // number of hours that the cluster had run at the last push, see Sweep
	By              string // the user that asked for it; empty for anonymous callers
	MediaType       string
	Size, ImageSize int64
	Returned        bool // see Move
}

// sortKey orders the tags in TagsByTime: by the time of a tag's last push, then by the log index of its last change.
// Both are inverted, so that the newest tag sorts first. The time is change.latest, so that a wrong clock can't make a
// new tag look old to a retention policy.
type sortKey string

const sortKeyBytes = 16

// historyKey returns the key of the tag's last move in bucketHistory, without the repository.
func (p sortKey) historyKey(t Tag) string { return string(t) + separator + string(p[8:]) }

// time returns the time in the key, or 0 for the empty key.
func (p sortKey) time() uint64 {
	if p == "" {
		return 0
	}
	return ^binary.BigEndian.Uint64([]byte(p))
}

// tag returns the sortKey of a tag and its manifest, or an empty hash if there is no such tag.
func (c *change) tag(r repoID, t Tag) (sortKey, hash) { return readTag(c.tx, r, t) }

func readTag(tx *bolt.Tx, r repoID, t Tag) (sortKey, hash) {
	v := tx.Bucket(bucketTags).Get(r.key(string(t)))
	if len(v) < sortKeyBytes {
		return "", ""
	}
	return sortKey(v[:sortKeyBytes]), hash(v[sortKeyBytes:])
}

// moveTag points a tag at a manifest of the repository. The argument pushed decides its position in TagsByTime.
func (c *change) moveTag(r repoID, t Tag, h hash, pushed uint64) {
	if at, old := c.tag(r, t); old == h {
		c.renewTag(r, t, h, at)
		return
	}
	c.addTagEvent(r, t, h, c.removeTag(r, t))
	c.del(bucketUnwanted, r.key(string(t)))
	c.countTags(r, 1)
	if pushed == c.now {
		c.putTag(r, t, h, c.latest)
	} else { // a restored or imported tag
		c.putTag(r, t, h, pushed)
	}
	c.addHistory(r, t, h, pushed)
}

// renewTag handles a repeated push of the same manifest to a tag. The tag then counts as used now, and as one of the
// newest. Its history keeps the time and the user of the first push.
func (c *change) renewTag(r repoID, t Tag, h hash, at sortKey) {
	var m move
	if !c.getRecord(bucketHistory, r.key(at.historyKey(t)), &m) {
		return
	}
	m.Hour, m.Pushed = c.hour, c.now
	c.del(bucketMoves, r.key(string(at), string(t)))
	c.del(bucketHistory, r.key(at.historyKey(t)))
	at = c.putTag(r, t, h, c.latest)
	c.putRecord(bucketHistory, r.key(at.historyKey(t)), &m)
}

func (c *change) putTag(r repoID, t Tag, h hash, pushed uint64) sortKey {
	at := sortKey(append(number(^pushed), number(^c.index)...))
	c.put(bucketTags, r.key(string(t)), []byte(string(at)+string(h)))
	c.put(bucketTagged, r.key(string(h), string(t)), nil)
	if r == r.live() {
		c.put(bucketMoves, r.key(string(at), string(t)), nil)
	}
	return at
}

// removeTag removes a tag, if it is there, and returns its manifest. The manifest gets a lease, so that the tag can be
// moved back.
func (c *change) removeTag(r repoID, t Tag) hash {
	at, h := c.tag(r, t)
	if h == "" {
		return ""
	}
	c.del(bucketTags, r.key(string(t)))
	c.del(bucketTagged, r.key(string(h), string(t)))
	c.del(bucketMoves, r.key(string(at), string(t)))
	c.countTags(r, -1)
	c.leaseAfterUse(item{r, kindManifest, string(h)}, c.undoOf(r))
	return h
}

// deleteTag moves a tag to the trash. If the trash has an older tag of that name, the new one replaces it.
func (c *change) deleteTag(r repoID, t Tag) {
	pushed := c.pushedAt(r, t)
	if _, h := c.tag(r, t); c.repo(r).Upstream != "" {
		c.endLease(item{r, kindManifest, string(h)}) // see cacheLease
		c.put(bucketUnwanted, r.key(string(t)), []byte(h))
	}
	h := c.removeTag(r, t)
	c.addTagEvent(r, t, "", h)
	c.addHistory(r, t, "", pushed)
	c.dropTrashedTag(r, t)
	c.putTag(r.trash(), t, h, c.now)
	c.repo(r).Trash++
	c.lease(item{r.trash(), kindTag, string(t)}, c.undoOf(r))
}

// pushedAt returns the time of the last push of a tag, which may be in the trash. It returns 0 if there is no such tag.
func (c *change) pushedAt(r repoID, t Tag) uint64 {
	var m move
	if at, h := c.tag(r, t); h != "" {
		c.getRecord(bucketHistory, r.live().key(at.historyKey(t)), &m)
	}
	return m.Pushed
}

// dropTrashedTag removes a tag from the trash, if it is there.
func (c *change) dropTrashedTag(r repoID, t Tag) bool {
	r = r.trash()
	_, h := c.tag(r, t)
	if h == "" {
		return false
	}
	c.del(bucketTags, r.key(string(t)))
	c.del(bucketTagged, r.key(string(h), string(t)))
	c.endLease(item{r, kindTag, string(t)})
	c.repo(r).Trash--
	return true
}

// expireTag removes a tag from the trash when its lease ends. It also removes the tag's history, unless the repository
// has a tag of that name again.
func (c *change) expireTag(r repoID, t Tag) bool {
	if _, now := c.tag(r.live(), t); now == "" {
		c.dropHistory(r.live(), t)
	}
	return c.dropTrashedTag(r, t)
}

var tagCommands = numbered{3: DeleteTags{}}

// DeleteTags moves tags to the trash, at most 10,000 at a time. It is refused with ErrManifestUnknown if no tag
// matches, and without Force with ErrDeletesImmutable if one of them is immutable. Answer: DeleteTagsAnswer.
type DeleteTags struct {
	Repo  Repo
	Tags  []TagAt
	Force bool
}

// TagAt selects a tag if it still points at Digest. If Digest is empty, it selects the tag wherever it points.
type TagAt struct {
	Tag    Tag
	Digest digest.Digest
}

// DeleteTagsAnswer counts the tags that were deleted.
type DeleteTagsAnswer struct{ Deleted int }

// apply deletes the tags that still match their TagAt.
func (d DeleteTags) apply(c *change) (Answer, error) {
	r := findRepo(c.tx, d.Repo)
	var tags []Tag
	seen := make(map[Tag]bool)
	for _, t := range d.Tags[:min(len(d.Tags), maxTagsDeleted)] {
		if _, now := c.tag(r, t.Tag); now != "" && (t.Digest == "" || now == hashOf(t.Digest)) && !seen[t.Tag] {
			tags, seen[t.Tag] = append(tags, t.Tag), true
		}
	}
	if len(tags) == 0 {
		return nil, ErrManifestUnknown
	}
	if !d.Force && c.anyImmutable(r, tags) {
		return nil, ErrDeletesImmutable
	}
	for _, t := range tags {
		c.deleteTag(r, t)
	}
	return DeleteTagsAnswer{Deleted: len(tags)}, nil
}

// ResolveTag returns the digest that a tag points at. It returns ErrManifestUnknown if the tag or the repository
// doesn't exist.
func (s *State) ResolveTag(r Repo, t Tag) (digest.Digest, error) {
	return query(s, func(tx *bolt.Tx) (digest.Digest, error) {
		_, h := readTag(tx, findRepo(tx, r), t)
		if h == "" {
			return "", fmt.Errorf("%w: tag %s in %s", ErrManifestUnknown, t, r)
		}
		return h.digest(), nil
	})
}

// Tags lists at most n tags after a name, in byte order, and reports whether there are more. It returns ErrNameUnknown
// if the repository doesn't exist.
func (s *State) Tags(r Repo, after string, n int) ([]Tag, bool, error) {
	var out []Tag
	more := false
	err := s.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, r)
		if repo == 0 {
			return nameUnknown(r)
		}
		out, more = page[Tag](tx, bucketTags, repo.key(), after, n)
		return nil
	})
	return out, more, err
}

// TagsOf lists at most n tags that point at a manifest, in byte order.
func (s *State) TagsOf(r Repo, d digest.Digest, n int) ([]Tag, error) {
	return query(s, func(tx *bolt.Tx) ([]Tag, error) {
		return keysBelow[Tag](tx, bucketTagged, findRepo(tx, r).key(string(hashOf(d))), n), nil
	})
}

// FindTags calls visit for the tags that contain a text, in upper or lower case, until visit returns false. It reads
// the names of all tags in the repositories that selects accepts. Neither function may query the state.
func (s *State) FindTags(text string, selects func(Repo) bool, visit func(Repo, Tag) bool) error {
	want := []byte(strings.ToLower(text))
	return s.view(func(tx *bolt.Tx) error {
		var at repoID
		var repo repoRecord
		var lower []byte
		cur := tx.Bucket(bucketTags).Cursor()
		for k, _ := cur.First(); k != nil; k, _ = cur.Next() {
			for k != nil && repoID(binary.BigEndian.Uint32(k)) != at {
				var err error
				at = repoID(binary.BigEndian.Uint32(k))
				if repo, err = repoOf(tx, at); err != nil && !errors.Is(err, ErrNameUnknown) { // a trash has no record
					return err
				}
				if repo.Name == "" || repo.Deleted != 0 || !selects(repo.Name) {
					k, _ = cur.Seek((at + 1).key())
				}
			}
			if k == nil {
				return nil
			}
			lower = append(lower[:0], k[repoBytes:]...)
			for i, b := range lower {
				if 'A' <= b && b <= 'Z' {
					lower[i] += 'a' - 'A'
				}
			}
			if bytes.Contains(lower, want) && !visit(repo.Name, Tag(k[repoBytes:])) {
				return nil
			}
		}
		return nil
	})
}

// Move is a change of a tag. An empty digest is a deletion.
type Move struct {
	Digest    digest.Digest
	Time      time.Time
	By        string // the user that asked for it; empty for anonymous callers
	MediaType string
	Size      int64 // of the manifest
	ImageSize int64 // of the manifest and everything that it lists
	Returned  bool  // RestoreManifest made the move, and not a push
}

func (m move) public() Move {
	return Move{
		Digest: m.Digest.digest(), Time: FromMillis(m.Time), By: m.By, MediaType: m.MediaType, Size: m.Size,
		ImageSize: m.ImageSize, Returned: m.Returned,
	}
}

// TagInfo describes a tag and its image.
type TagInfo struct {
	Tag Tag
	Move
	Pushed time.Time // also if the tag pointed at the same image before
	Pulled time.Time // exact to ten minutes; zero if never
	// Unused is the number of hours since the tag was last pushed or pulled, or its repository was restored. Like leases,
	// it counts only hours that the cluster has run, so a wrong clock can't make an image look old.
	Unused uint32
}

// pullHours is how many hours after the recorded time a manifest may have been pulled again. A node without a majority
// reports its pulls late, and the record has only the hour.
const pullHours = 25

// TagsByTime lists at most n tags, the most recently pushed first. Pass an empty after for the first page, and then the
// returned next, which is empty on the last page. It returns ErrNameUnknown if the repository doesn't exist.
func (s *State) TagsByTime(r Repo, after string, n int) (out []TagInfo, next string, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, r)
		if repo == 0 {
			return nameUnknown(r)
		}
		rec, err := repoOf(tx, repo)
		if err != nil {
			return err
		}
		hour := uint32(readNumber(tx, keyHour))
		found, more := page[string](tx, bucketMoves, repo.key(), after, n)
		for _, k := range found {
			at, t := sortKey(k[:sortKeyBytes]), Tag(k[sortKeyBytes:])
			var m move
			v := tx.Bucket(bucketHistory).Get(repo.key(at.historyKey(t)))
			if err := decode(v, &m); err != nil {
				return err
			}
			info := TagInfo{Tag: t, Move: m.public(), Pushed: FromMillis(m.Pushed)}
			if pulled := tx.Bucket(bucketPulls).Get(repo.key(string(m.Digest))); pulled != nil {
				info.Pulled = FromMillis(binary.BigEndian.Uint64(pulled))
				m.Hour = max(m.Hour, min(binary.BigEndian.Uint32(pulled[8:])+pullHours, hour))
			}
			info.Unused = hour - max(m.Hour, rec.Restored)
			out = append(out, info)
		}
		if more {
			next = found[len(found)-1]
		}
		return nil
	})
	return out, next, err
}
