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

	"pier/internal/oci"
)

// move is the stored form of a Move: one entry in the history of a tag.
type move struct {
	// Digest is the manifest that the tag was pointed at. It is empty if the tag was deleted.
	Digest hash
	// Time is when the tag changed, in Unix milliseconds. It is later than the previous move, unless a clock was wrong.
	Time uint64
	// Pushed is when the tag was last pushed, in Unix milliseconds. Pushing the same manifest again updates it.
	Pushed uint64
	// Hour is the cluster hour in which the tag was last pushed.
	Hour uint32

	By              string
	MediaType       string
	Size, ImageSize int64
	// Returned is true for a restore or a rollback. Below level 6, it is true for every move by RestoreManifest.
	Returned bool

	// Restored is the first cluster hour that began after the tag was restored or rolled back, or 0 if it wasn't.
	Restored uint32 `level:"6"`
	// Rollback is true if the tag was rolled back to an image of its history.
	Rollback bool `level:"6"`
}

// sortKey is the position of a tag in TagsByTime. It consists of the time of the tag's last push and the log index of
// its last change, both inverted so that the newest tag sorts first. The time comes from change.latest, which never
// goes backwards, so a wrong clock can't make a new tag look old to a retention policy.
type sortKey string

const sortKeyBytes = 16

// historyKey returns the key of the tag's last move in tableHistory, without the leading repository ID.
func (k sortKey) historyKey(tag oci.Tag) string {
	return string(tag) + separator + string(k[8:])
}

// time returns the push time in Unix milliseconds, or 0 if the key is empty.
func (k sortKey) time() uint64 {
	if k == "" {
		return 0
	}

	return ^binary.BigEndian.Uint64([]byte(k))
}

// tag returns a tag's sort key and the manifest that it points at. Both are empty if the tag doesn't exist.
func (c *change) tag(repo repoID, tag oci.Tag) (sortKey, hash) {
	return readTag(c.tx, repo, tag)
}

func readTag(tx *bolt.Tx, repo repoID, tag oci.Tag) (sortKey, hash) {
	value := tx.Bucket(tableTags).Get(repo.key(string(tag)))
	if len(value) < sortKeyBytes {
		return "", ""
	}

	return sortKey(value[:sortKeyBytes]), hash(value[sortKeyBytes:])
}

// moveTag points a tag at a manifest in the repository, and records an event and a history entry. The push time, in
// Unix milliseconds, determines the tag's position in TagsByTime.
func (c *change) moveTag(repo repoID, tag oci.Tag, h hash, pushed uint64) {
	if position, current := c.tag(repo, tag); current == h {
		c.renewTag(repo, tag, h, position)
		return
	}

	previous := c.removeTag(repo, tag)
	c.addTagEvent(repo, tag, h, previous)
	c.del(tableUnwanted, repo.key(string(tag)))
	c.countTags(repo, 1)

	// A new push sorts first even if the clock has gone backwards. A restored or imported tag keeps its original time.
	sortTime := pushed
	if pushed == c.now {
		sortTime = c.latest
	}

	c.putTag(repo, tag, h, sortTime)
	c.addHistory(repo, tag, h, pushed)

	if previous != "" {
		c.noteLostTag(manifestItem(repo, previous), tag, Replaced)
	}
	c.noteNewTag(manifestItem(repo, h), tag)
}

// renewTag handles a push to a tag that already points at the pushed manifest. The tag becomes the newest one and
// counts as just used, but its history keeps the time and the user of the first push.
func (c *change) renewTag(repo repoID, tag oci.Tag, h hash, position sortKey) {
	oldKey := repo.key(position.historyKey(tag))

	var lastMove move
	if !c.getRecord(tableHistory, oldKey, &lastMove) {
		return
	}
	if storedLevel(c.tx) >= levelLeases {
		// The tag's new position will no longer show that it was restored with its repository.
		lastMove.Restored = max(lastMove.Restored, restoredWith(c.peekRepo(repo), position, lastMove))
	}
	lastMove.Hour = c.hour
	lastMove.Pushed = c.now

	c.del(tableMoves, repo.key(string(position), string(tag)))
	c.del(tableHistory, oldKey)

	position = c.putTag(repo, tag, h, c.latest)
	c.putRecord(tableHistory, repo.key(position.historyKey(tag)), &lastMove)
}

// putTag writes a tag and its index entries to a repository or to its trash, and returns the tag's new sort key.
func (c *change) putTag(repo repoID, tag oci.Tag, h hash, pushed uint64) sortKey {
	position := sortKey(append(number(^pushed), number(^c.index)...))

	c.put(tableTags, repo.key(string(tag)), []byte(string(position)+string(h)))
	c.put(tableTagged, repo.key(string(h), string(tag)), nil)
	if !repo.isTrash() {
		c.put(tableMoves, repo.key(string(position), string(tag)), nil)
	}

	return position
}

// removeTag removes a tag and returns the manifest that it pointed at, or an empty hash if the tag doesn't exist. The
// manifest gets a lease for the undo period, so that the tag can be rolled back to it.
func (c *change) removeTag(repo repoID, tag oci.Tag) hash {
	position, h := c.tag(repo, tag)
	if h == "" {
		return ""
	}

	c.del(tableTags, repo.key(string(tag)))
	c.del(tableTagged, repo.key(string(h), string(tag)))
	c.del(tableMoves, repo.key(string(position), string(tag)))
	c.countTags(repo, -1)

	c.leaseAfterUse(manifestItem(repo, h), c.undoOf(repo))
	return h
}

// deleteTag moves a tag to the trash, where it replaces any older tag with the same name.
func (c *change) deleteTag(repo repoID, tag oci.Tag) {
	pushed := c.pushedAt(repo, tag)

	if c.repo(repo).Upstream != "" {
		// In a mirrored repository, end the ten-year lease that a cached manifest has, and remember the deletion so that
		// a sync doesn't bring the same image back.
		_, h := c.tag(repo, tag)
		c.endLease(manifestItem(repo, h))
		c.put(tableUnwanted, repo.key(string(tag)), []byte(h))
	}

	h := c.removeTag(repo, tag)
	c.addTagEvent(repo, tag, "", h)
	c.addHistory(repo, tag, "", pushed)
	c.noteLostTag(manifestItem(repo, h), tag, TagDeleted)

	c.dropTrashedTag(repo, tag)
	c.putTag(repo.trash(), tag, h, c.now)
	c.repo(repo).Trash++
	c.lease(deletedTagItem(repo, tag), c.undoOf(repo))
}

// pushedAt returns when a tag was last pushed, in Unix milliseconds, or 0 if the tag doesn't exist. For a deleted tag,
// pass the ID of the trash.
func (c *change) pushedAt(repo repoID, tag oci.Tag) uint64 {
	position, h := c.tag(repo, tag)
	if h == "" {
		return 0
	}

	var lastMove move
	c.getRecord(tableHistory, repo.live().key(position.historyKey(tag)), &lastMove)
	return lastMove.Pushed
}

// dropTrashedTag removes a tag from a repository's trash, and reports whether it was there.
func (c *change) dropTrashedTag(repo repoID, tag oci.Tag) bool {
	trash := repo.trash()
	_, h := c.tag(trash, tag)
	if h == "" {
		return false
	}

	c.del(tableTags, trash.key(string(tag)))
	c.del(tableTagged, trash.key(string(h), string(tag)))
	c.endLease(deletedTagItem(repo, tag))
	c.repo(repo).Trash--

	return true
}

// expireTag permanently removes a deleted tag, and reports whether it was in the trash. It also removes the tag's
// history, unless a tag with the same name has been pushed since.
func (c *change) expireTag(repo repoID, tag oci.Tag) bool {
	if _, current := c.tag(repo.live(), tag); current == "" {
		c.dropHistory(repo.live(), tag)
	}

	return c.dropTrashedTag(repo, tag)
}

// DeleteTags moves tags to the trash, and returns a DeleteTagsResult. It considers only the first 10,000 tags, and
// skips those that no longer exist or have moved. The command is refused with ErrManifestUnknown if that leaves nothing
// to delete, and with ErrDeletesImmutable if a tag is immutable and Force is false.
type DeleteTags struct {
	Repo  oci.Repo
	Tags  []TagAt
	Force bool
}

// TagAt is a tag together with the manifest that it points at. In DeleteTags, an empty Digest matches any manifest.
type TagAt struct {
	Tag    oci.Tag
	Digest digest.Digest
}

// DeleteTagsResult reports how many tags were deleted.
type DeleteTagsResult struct{ Deleted int }

func (cmd DeleteTags) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Repo)

	var tags []oci.Tag
	seen := make(map[oci.Tag]bool)
	for _, requested := range cmd.Tags[:min(len(cmd.Tags), maxTagsDeleted)] {
		_, current := c.tag(repo, requested.Tag)
		hasMoved := requested.Digest != "" && current != hashOf(requested.Digest)
		if current == "" || hasMoved || seen[requested.Tag] {
			continue
		}

		seen[requested.Tag] = true
		tags = append(tags, requested.Tag)
	}

	if len(tags) == 0 {
		return nil, ErrManifestUnknown
	}
	if !cmd.Force && c.anyImmutable(repo, tags) {
		return nil, ErrDeletesImmutable
	}

	for _, tag := range tags {
		c.deleteTag(repo, tag)
	}

	return DeleteTagsResult{Deleted: len(tags)}, nil
}

// ResolveTag returns the digest that a tag points at. It returns ErrManifestUnknown if the tag or the repository
// doesn't exist.
func (s *State) ResolveTag(name oci.Repo, tag oci.Tag) (digest.Digest, error) {
	return s.query(func(tx *bolt.Tx) (digest.Digest, error) {
		_, h := readTag(tx, findRepo(tx, name), tag)
		if h == "" {
			return "", fmt.Errorf("%w: tag %s in %s", ErrManifestUnknown, tag, name)
		}

		return h.digest(), nil
	})
}

// Tags lists up to limit tags of a repository in byte order, and reports whether there are more. To get the next page,
// pass the last returned tag as after. Tags returns ErrNameUnknown if the repository doesn't exist.
func (s *State) Tags(name oci.Repo, after string, limit int) (tags []oci.Tag, more bool, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)
		if repo == 0 {
			return nameUnknown(name)
		}

		tags, more = page[oci.Tag](tx, tableTags, repo.key(), after, limit)
		return nil
	})

	return tags, more, err
}

// TagsOf lists up to limit tags that point at a manifest, in byte order. It fails only if the state can't be read.
func (s *State) TagsOf(name oci.Repo, d digest.Digest, limit int) ([]oci.Tag, error) {
	return s.query(func(tx *bolt.Tx) ([]oci.Tag, error) {
		return keysBelow[oci.Tag](tx, tableTagged, findRepo(tx, name).key(string(hashOf(d))), limit), nil
	})
}

// FindTags calls visit for each tag whose name contains text, ignoring case, until visit returns false. It scans all
// tags of the repositories for which include returns true. Neither callback may query the state. FindTags fails only if
// the state can't be read.
func (s *State) FindTags(text string, include func(oci.Repo) bool, visit func(oci.Repo, oci.Tag) bool) error {
	want := []byte(strings.ToLower(text))

	return s.applier.view(func(tx *bolt.Tx) error {
		var lowerTag []byte
		cursor := tx.Bucket(tableTags).Cursor()

		k, _ := cursor.First()
		for k != nil {
			// The ID of a trash has no repository record, so deleted tags are skipped below.
			repo := leadingRepo(k)
			rec, err := repoOf(tx, repo)
			if err != nil && !errors.Is(err, ErrNameUnknown) {
				return err
			}

			if rec.Name == "" || rec.Deleted != 0 || !include(rec.Name) {
				k, _ = cursor.Seek((repo + 1).key())
				continue
			}

			for ; k != nil && leadingRepo(k) == repo; k, _ = cursor.Next() {
				tag := k[repoBytes:]
				lowerTag = appendLower(lowerTag[:0], tag)
				if bytes.Contains(lowerTag, want) && !visit(rec.Name, oci.Tag(tag)) {
					return nil
				}
			}
		}

		return nil
	})
}

// appendLower appends ASCII text to buf in lower case. Unlike bytes.ToLower, it lets the caller reuse a buffer.
func appendLower(buf, text []byte) []byte {
	for _, char := range text {
		if 'A' <= char && char <= 'Z' {
			char += 'a' - 'A'
		}
		buf = append(buf, char)
	}

	return buf
}

// Move is one entry in the history of a tag: the tag was pointed at the manifest Digest, or deleted if Digest is empty.
type Move struct {
	Digest    digest.Digest
	Time      time.Time
	By        string // the user who made the change; empty for anonymous callers
	MediaType string
	Size      int64 // size of the manifest itself, in bytes
	ImageSize int64 // size of the manifest and everything that it references, in bytes
	Returned  bool  // whether the tag was restored or rolled back; below level 6, whether RestoreManifest moved it
	Rollback  bool  // whether the tag was rolled back to an image of its history; always false below level 6
}

func (m move) public() Move {
	return Move{
		Digest:    m.Digest.digest(),
		Time:      FromMillis(m.Time),
		By:        m.By,
		MediaType: m.MediaType,
		Size:      m.Size,
		ImageSize: m.ImageSize,
		Returned:  m.Returned,
		Rollback:  m.Rollback,
	}
}

// TagInfo describes a tag and the image that it points at.
type TagInfo struct {
	Tag oci.Tag
	Move
	// Pushed is when the tag was last pushed, even if that push didn't change its image.
	Pushed time.Time
	// Pulled is when the image was last pulled, accurate to ten minutes. It is zero if the image was never pulled.
	Pulled time.Time
	// Unused counts the whole hours since the tag was last pushed or pulled, or since its repository was restored. Only
	// the hours in which the cluster was running count, so a wrong clock can't make an image look old.
	Unused uint32
	// IsRestored reports whether the tag was restored or rolled back to its image, alone or with its repository.
	// SinceRestore then counts the whole hours since that happened, in the same way as Unused.
	IsRestored   bool
	SinceRestore uint32
	// Rank is an opaque key that puts the most recently pushed tag first, even if a clock was wrong.
	Rank string
}

// RankBytes is the length of TagInfo.Rank.
const RankBytes = sortKeyBytes

// pullHours is a safety margin: a manifest counts as used for this many hours after its last recorded pull. A node that
// is cut off from the majority reports its pulls late, and the record is only accurate to the hour.
const pullHours = 25

// TagsByTime lists up to limit tags of a repository, most recently pushed first. To get the following page, pass next
// as after; next is empty on the last page. TagsByTime returns ErrNameUnknown if the repository doesn't exist.
func (s *State) TagsByTime(name oci.Repo, after string, limit int) (tags []TagInfo, next string, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)
		if repo == 0 {
			return nameUnknown(name)
		}

		rec, err := repoOf(tx, repo)
		if err != nil {
			return err
		}

		hour := readHour(tx)
		keys, more := page[string](tx, tableMoves, repo.key(), after, limit)

		for _, k := range keys {
			position := sortKey(k[:sortKeyBytes])
			tag := oci.Tag(k[sortKeyBytes:])

			info, err := readTagInfo(tx, repo, tag, position, rec, hour)
			if err != nil {
				return err
			}

			tags = append(tags, info)
		}

		if more {
			next = keys[len(keys)-1]
		}
		return nil
	})

	return tags, next, err
}

// StatTag describes one tag. It returns ErrManifestUnknown if the tag or its repository doesn't exist.
func (s *State) StatTag(name oci.Repo, tag oci.Tag) (TagInfo, error) {
	return s.query(func(tx *bolt.Tx) (TagInfo, error) {
		repo := findRepo(tx, name)
		position, _ := readTag(tx, repo, tag)
		if position == "" {
			return TagInfo{}, ErrManifestUnknown
		}

		rec, err := repoOf(tx, repo)
		if err != nil {
			return TagInfo{}, err
		}
		return readTagInfo(tx, repo, tag, position, rec, readHour(tx))
	})
}

// readTagInfo describes an existing tag. rec is the record of its repository, and hour is the current cluster hour.
func readTagInfo(
	tx *bolt.Tx, repo repoID, tag oci.Tag, position sortKey, rec repoRecord, hour uint32,
) (TagInfo, error) {
	var lastMove move
	record := tx.Bucket(tableHistory).Get(repo.key(position.historyKey(tag)))
	if err := decode(record, &lastMove); err != nil {
		return TagInfo{}, err
	}

	info := TagInfo{Tag: tag, Move: lastMove.public(), Pushed: FromMillis(lastMove.Pushed), Rank: string(position)}

	// A push or a restore may have happened at the very end of its hour.
	lastUsed := max(lastMove.Hour, rec.Restored) + 1
	if lastPull := tx.Bucket(tablePulls).Get(repo.key(string(lastMove.Digest))); lastPull != nil {
		info.Pulled = FromMillis(pullTime(lastPull))
		lastUsed = max(lastUsed, pullHour(lastPull)+pullHours)
	}
	info.Unused = hour - min(lastUsed, hour)

	restored, err := restoredAlone(tx, repo, tag, lastMove)
	if err != nil {
		return TagInfo{}, err
	}
	if restored = max(restored, restoredWith(rec, position, lastMove)); restored != 0 {
		info.IsRestored = true
		info.SinceRestore = hour - min(restored, hour)
	}

	return info, nil
}
