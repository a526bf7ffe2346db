package fsm

import (
	"bytes"
	"iter"

	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// storedTag is an entry of tableTags.
type storedTag struct {
	name     oci.Tag
	position sortKey
	manifest hash
}

// scanTags reads up to limit tags of a repository or a trash, starting at the name from, and returns those that match a
// tag pattern. It reads only the tags that begin with the pattern's literal prefix, or a single tag if the pattern is a
// plain name. next is the first tag that remains to be read, or empty if there is none.
func scanTags(tx *bolt.Tx, repo repoID, glob, from string, limit int) (tags []storedTag, next string) {
	literal := pattern.TagPrefix(glob)
	keyPrefix := repo.key(literal)

	cursor := tx.Bucket(tableTags).Cursor()
	for k, v := cursor.Seek(repo.key(max(literal, from))); bytes.HasPrefix(k, keyPrefix); k, v = cursor.Next() {
		name := string(k[repoBytes:])
		if literal == glob && name != glob {
			break
		}
		if limit == 0 {
			return tags, name
		}
		limit--

		if len(v) >= sortKeyBytes && pattern.MatchTag(name, glob) {
			tag := storedTag{name: oci.Tag(name), position: sortKey(v[:sortKeyBytes]), manifest: hash(v[sortKeyBytes:])}
			tags = append(tags, tag)
		}
	}

	return tags, ""
}

// MatchingTags lists the tags of a repository that match a tag pattern, in byte order. It reads at most limit tags, so
// a page may be short or empty: pass next as from until next is empty. MatchingTags returns ErrNameUnknown if the
// repository doesn't exist.
func (s *State) MatchingTags(name oci.Repo, glob, from string, limit int) (tags []TagInfo, next string, err error) {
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

		var matches []storedTag
		matches, next = scanTags(tx, repo, glob, from, limit)
		for _, tag := range matches {
			info, err := readTagInfo(tx, repo, tag.name, tag.position, rec, hour)
			if err != nil {
				return err
			}
			tags = append(tags, info)
		}

		return nil
	})

	return tags, next, err
}

// EachTag calls visit for each tag of a repository, in byte order. Like the iterators, it reads one page in each
// transaction. EachTag fails only if the state can't be read.
func (s *State) EachTag(name oci.Repo, visit func(TagAt)) error {
	readPage := func(tx *bolt.Tx, from string) ([]storedTag, string, error) {
		tags, next := scanTags(tx, findRepo(tx, name), "*", from, iteratorPage)
		return tags, next, nil
	}

	for tag, err := range s.queryPages("", readPage) {
		if err != nil {
			return err
		}
		visit(TagAt{Tag: tag.name, Digest: tag.manifest.digest()})
	}

	return nil
}

// TaggedImage is an image together with the first of its tags.
type TaggedImage struct {
	TagAt
	// MayHaveAttachments is false if the image has neither referrers nor attachment tags, and isn't an index, whose
	// entries could be attestations or have attachments of their own. No index lists it either, so it inherits none.
	MayHaveAttachments bool
}

// imagePage is how many tags AllTaggedImages reads in one transaction.
const imagePage = 250

// AllTaggedImages iterates over the images of a repository in the byte order of their first tags, starting after the
// given tag. Only the tags for which include returns true count, and include must not query the state. Tags that would
// reveal the digest of an untagged image never count; see NamesUntagged. The iterator yields an error only if the state
// can't be read.
func (s *State) AllTaggedImages(name oci.Repo, after string, include func(oci.Tag) bool) iter.Seq2[TaggedImage, error] {
	return s.queryPages(after+separator, func(tx *bolt.Tx, from string) ([]TaggedImage, string, error) {
		repo := findRepo(tx, name)
		tags, next := scanTags(tx, repo, "*", from, imagePage)

		counts := func(tag oci.Tag) bool { return include(tag) && !namesUntagged(tx, name, tag) }
		return newImageReader(tx, repo).imagesOf(tags, counts), next, nil
	})
}

// imageReader looks up many images of one repository. It reuses its cursors and its decoder, which would otherwise be
// allocated again for every image.
type imageReader struct {
	tx                             *bolt.Tx
	repo                           repoID
	tags, tagged, referrers, needs *bolt.Cursor
	decoder                        *msgpack.Decoder
}

func newImageReader(tx *bolt.Tx, repo repoID) imageReader {
	return imageReader{
		tx:        tx,
		repo:      repo,
		tags:      tx.Bucket(tableTags).Cursor(),
		tagged:    tx.Bucket(tableTagged).Cursor(),
		referrers: tx.Bucket(tableReferrers).Cursor(),
		needs:     tx.Bucket(tableNeeds).Cursor(),
		decoder:   msgpack.NewDecoder(bytes.NewReader(nil)),
	}
}

// imagesOf returns the images whose first included tag is among the given tags, which must be sorted by name.
func (r imageReader) imagesOf(tags []storedTag, include func(oci.Tag) bool) []TaggedImage {
	images := make([]TaggedImage, 0, len(tags))
	seen := make(map[hash]bool, len(tags))

	for _, tag := range tags {
		if seen[tag.manifest] || !include(tag.name) {
			continue
		}
		seen[tag.manifest] = true

		if r.firstTag(tag.manifest, include) == tag.name {
			images = append(images, TaggedImage{
				Tag:                tag.name,
				Digest:             tag.manifest.digest(),
				MayHaveAttachments: r.mayHaveAttachments(tag.manifest),
			})
		}
	}

	return images
}

func (r imageReader) firstTag(h hash, include func(oci.Tag) bool) oci.Tag {
	keyPrefix := r.repo.key(string(h))
	for k, _ := r.tagged.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, _ = r.tagged.Next() {
		if tag := oci.Tag(k[len(keyPrefix):]); include(tag) {
			return tag
		}
	}

	return ""
}

// hasAttachments reports whether a manifest has referrers, or tags that are named after it.
func (r imageReader) hasAttachments(h hash) bool {
	return seeksTo(r.referrers, r.repo.key(string(h))) || seeksTo(r.tags, r.repo.key(string(attachedTag(h, ""))))
}

func (r imageReader) isListed(h hash) bool {
	return seeksTo(r.needs, r.repo.key(string(h)))
}

func (r imageReader) mayHaveAttachments(h hash) bool {
	if r.hasAttachments(h) || r.isListed(h) {
		return true
	}

	// A manifestRecord is an array that begins with the media type. An unreadable record rules nothing out.
	r.decoder.Reset(bytes.NewReader(valueOf(r.tx, tableManifests, r.repo.key(string(h)))))
	if _, err := r.decoder.DecodeArrayLen(); err != nil {
		return true
	}

	mediaType, err := r.decoder.DecodeString()
	return err != nil || mediaType == oci.TypeOCIIndex || mediaType == oci.TypeDockerList
}
