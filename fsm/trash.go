package fsm

import (
	"cmp"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// Deleted is something in the trash. Without a tag and a digest it is a whole repository.
type Deleted struct {
	Repo      Repo
	Tag       Tag
	Digest    digest.Digest
	Time      time.Time
	Pushed    time.Time // of a tag
	By        string
	ImageSize int64
	Until     time.Time // when a sweep may remove it at the earliest
}

// trashParts are the kinds of items that Trash lists, in its order.
var trashParts = []struct {
	kind   byte
	bucket []byte
}{{kindTag, bucketTags}, {kindManifest, bucketManifests}}

// Trash lists at most n deleted items of a repository that can be restored: tags, then manifests that had no tags. Pass
// an empty after for the first page, and then the returned next, which is empty on the last page.
func (s *State) Trash(r Repo, after string, n int) (out []Deleted, next string, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, r)
		for _, part := range trashParts {
			if repo == 0 || after != "" && after[0] != part.kind {
				continue
			}
			from := strings.TrimPrefix(after, string(part.kind))
			found, more := page[string](tx, part.bucket, repo.trash().key(), from, n)
			for _, from = range found {
				n--
				if part.kind == kindManifest && hasPrefix(tx, bucketTagged, repo.trash().key(from)) {
					continue // listed by its tags
				}
				d, err := deletedItem(tx, item{repo.trash(), part.kind, from})
				if err != nil {
					return err
				}
				d.Repo = r
				out = append(out, d)
			}
			if after = ""; more {
				next = string(part.kind) + from
				return nil
			}
		}
		return nil
	})
	return out, next, err
}

// deletedItem describes a tag or a manifest in the trash.
func deletedItem(tx *bolt.Tx, i item) (Deleted, error) {
	out, h, live := Deleted{Until: leaseEnd(tx, i)}, hash(i.name), i.repo.live()
	if i.kind == kindTag {
		var at sortKey
		at, h = readTag(tx, i.repo, Tag(i.name))
		m, _, err := read[move](tx, bucketHistory, live.key(at.historyKey(Tag(i.name))))
		if err != nil {
			return out, err
		}
		out.Tag, out.Time, out.Pushed, out.By = Tag(i.name), FromMillis(m.Time), FromMillis(m.Pushed), m.By
	}
	out.Digest = h.digest()
	for _, part := range []repoID{i.repo, live} {
		if rec, found, err := read[manifestRecord](tx, bucketManifests, part.key(string(h))); found {
			out.ImageSize = rec.ImageSize
			return out, err
		}
	}
	return out, nil
}

// DeletedRepositories lists at most n deleted repositories that can be restored, sorted by name. It leaves out those
// for which selects returns false. Paging works as in Trash.
func (s *State) DeletedRepositories(
	after string, n int, selects func(Repo) bool,
) (out []Deleted, next string, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		last := after
		cur := tx.Bucket(bucketDeleted).Cursor()
		for k, _ := cur.Seek([]byte(after)); k != nil; k, _ = cur.Next() {
			name, _, _ := strings.Cut(string(k), separator)
			if string(k) == after || !selects(Repo(name)) {
				continue
			}
			r := trailingRepo(string(k))
			rec, err := repoOf(tx, r)
			if err != nil {
				return err
			}
			if rec.Purging {
				continue
			}
			if len(out) == n {
				next = last
				return nil
			}
			last = string(k)
			out = append(out, Deleted{
				Repo: rec.Name, Time: FromMillis(rec.Deleted), By: rec.DeletedBy, ImageSize: rec.Bytes,
				Until: leaseEnd(tx, item{r.trash(), kindRepo, ""}),
			})
		}
		return nil
	})
	return out, next, err
}

// defaultUndo is the default of Policy.Undo, in hours.
const defaultUndo = 14 * 24

// undoOf returns the number of hours in which deleted items of a repository can be restored.
func (c *change) undoOf(r repoID) uint32 { return c.policyOf(c.repo(r).Name).undo() }

// undo returns the hours for the lease of a deleted item. It adds one, since the current hour may end soon.
func (p Policy) undo() uint32 { return cmp.Or(p.Undo, defaultUndo) + 1 }
