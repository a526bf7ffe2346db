package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// Deleted describes a tag, a manifest or a repository that can be restored. Tag is empty for a manifest, and both Tag
// and Digest are empty for a repository.
type Deleted struct {
	Repo      oci.Repo
	Tag       oci.Tag
	Digest    digest.Digest
	Time      time.Time // when the tag or repository was deleted; zero for a manifest
	Pushed    time.Time // when the tag was last pushed; zero for other items
	By        string    // the user who deleted the tag or repository
	ImageSize int64     // size of the image or of the whole repository, in bytes
	Until     time.Time // the earliest time at which garbage collection may remove the item
}

// trashParts are the kinds of items that Trash returns, in the order in which it lists them.
var trashParts = []struct {
	kind  byte
	table []byte
}{
	{kindTag, tableTags},
	{kindManifest, tableManifests},
}

// Trash lists up to limit deleted items of a repository that can be restored: first the tags, then the untagged
// manifests. To get the following page, pass next as after. A page may be short, so continue until next is empty. Trash
// fails only if the state can't be read.
func (s *State) Trash(name oci.Repo, after string, limit int) (items []Deleted, next string, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)
		if repo == 0 {
			return nil
		}
		trash := repo.trash()

		for _, part := range trashParts {
			// A page token consists of one byte for the kind of item, followed by the last key that was read.
			lastKey, resumesHere := strings.CutPrefix(after, string(part.kind))
			if after != "" && !resumesHere {
				continue
			}

			keys, more := page[string](tx, part.table, trash.key(), lastKey, limit)
			for _, k := range keys {
				lastKey = k

				// A manifest that was deleted with its tags is already listed under those tags.
				if part.kind == kindManifest && hasTag(tx, trash, hash(k)) {
					continue
				}

				deleted, err := deletedItem(tx, name, item{repo: trash, kind: part.kind, name: k})
				if err != nil {
					return err
				}
				items = append(items, deleted)
			}

			if more {
				next = string(part.kind) + lastKey
				return nil
			}

			after = ""
			limit -= len(keys)
		}

		return nil
	})

	return items, next, err
}

// TrashedTags lists the deleted tags of a repository that match a tag pattern. Its pages work like those of
// MatchingTags. TrashedTags fails only if the state can't be read.
func (s *State) TrashedTags(name oci.Repo, glob, from string, limit int) (items []Deleted, next string, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)

		var tags []storedTag
		tags, next = scanTags(tx, repo.trash(), glob, from, limit)
		for _, tag := range tags {
			deleted, err := deletedItem(tx, name, deletedTagItem(repo, tag.name))
			if err != nil {
				return err
			}
			items = append(items, deleted)
		}

		return nil
	})

	return items, next, err
}

// TrashedImages returns the first entry that Trash lists for each image whose digest starts with short. There is
// usually at most one such image. TrashedImages fails only if the state can't be read.
func (s *State) TrashedImages(name oci.Repo, short ShortDigest) ([]Deleted, error) {
	return s.query(func(tx *bolt.Tx) ([]Deleted, error) {
		repo := findRepo(tx, name)

		// If only a tag was deleted, its manifest is still in the repository.
		candidates := slices.Concat(short.completions(tx, repo), short.completions(tx, repo.trash()))
		slices.Sort(candidates)

		var items []Deleted
		for _, d := range slices.Compact(candidates) {
			it := manifestItem(repo.trash(), hashOf(d))
			if tags := keysBelow[oci.Tag](tx, tableTagged, it.repo.key(it.name), 1); len(tags) > 0 {
				it = deletedTagItem(repo, tags[0])
			} else if !exists(tx, it) {
				continue
			}

			deleted, err := deletedItem(tx, name, it)
			if err != nil {
				return nil, err
			}
			items = append(items, deleted)
		}

		return items, nil
	})
}

// deletedItem describes a tag or a manifest in the trash of the named repository.
func deletedItem(tx *bolt.Tx, name oci.Repo, it item) (Deleted, error) {
	deleted := Deleted{Repo: name, Until: leaseEnd(tx, it)}
	h := hash(it.name)

	if it.kind == kindTag {
		tag := oci.Tag(it.name)
		position, target := readTag(tx, it.repo, tag)
		deletion, _, err := read[move](tx, tableHistory, it.repo.live().key(position.historyKey(tag)))
		if err != nil {
			return deleted, err
		}

		h = target
		deleted.Tag = tag
		deleted.Time = FromMillis(deletion.Time)
		deleted.Pushed = FromMillis(deletion.Pushed)
		deleted.By = deletion.By
	}
	deleted.Digest = h.digest()

	// If only the tag was deleted, its manifest is still in the repository.
	for _, location := range []repoID{it.repo, it.repo.live()} {
		manifest, found, err := read[manifestRecord](tx, tableManifests, location.key(string(h)))
		if found {
			deleted.ImageSize = manifest.ImageSize
			return deleted, err
		}
	}

	return deleted, nil
}

// DeletedRepositories lists up to limit deleted repositories that can be restored, that match a pattern, and for which
// include returns true, sorted by name. It reads only the names that begin with the pattern's literal prefix. To get
// the following page, pass next as after; next is empty on the last page. DeletedRepositories fails only if the state
// can't be read.
func (s *State) DeletedRepositories(
	selected pattern.Pattern, after string, limit int, include func(oci.Repo) bool,
) (repos []Deleted, next string, err error) {
	keyPrefix := []byte(selected.Prefix())
	if selected.IsLiteral() {
		keyPrefix = prefix(string(selected))
	}
	start := []byte(max(after, string(keyPrefix)))

	err = s.applier.view(func(tx *bolt.Tx) error {
		lastKey := after

		cursor := tx.Bucket(tableDeleted).Cursor()
		for k, _ := cursor.Seek(start); k != nil && bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Next() {
			name, _, _ := strings.Cut(string(k), separator)
			if string(k) == after || !selected.Match(name) || !include(oci.Repo(name)) {
				continue
			}

			repo := trailingRepo(string(k))
			rec, err := repoOf(tx, repo)
			if err != nil {
				return err
			}
			if rec.Purging {
				continue
			}

			if len(repos) == limit {
				next = lastKey
				return nil
			}

			lastKey = string(k)
			repos = append(repos, Deleted{
				Repo:      rec.Name,
				Time:      FromMillis(rec.Deleted),
				By:        rec.DeletedBy,
				ImageSize: rec.Bytes,
				Until:     leaseEnd(tx, deletedRepoItem(repo)),
			})
		}

		return nil
	})

	return repos, next, err
}

// defaultUndo is how many hours a deleted item remains restorable if no policy sets an undo period.
const defaultUndo = 14 * 24

// DefaultUndo is that default for other packages.
const DefaultUndo = defaultUndo

// undoOf returns how many hours the deleted items of a repository are kept.
func (c *change) undoOf(repo repoID) uint32 {
	return c.policyOf(c.repo(repo).Name).undo()
}

// undo returns the length of a deleted item's lease, in hours. It is one hour longer than the undo period, because the
// current hour may be almost over.
func (p Policy) undo() uint32 { return cmp.Or(p.Undo, defaultUndo) + 1 }
