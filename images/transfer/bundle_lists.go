package transfer

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/model"
)

// finishRepository moves the lists of a repository to the scratch file, and frees the repository's memory.
func (w *bundleWriter) finishRepository(repo string) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	r := w.repos[repo]
	if r == nil {
		return nil
	}
	delete(w.repos, repo)

	content, err := w.listContents(repo, r)
	if err != nil {
		return err
	}

	w.list.repositories[repo], err = w.scratch.add(content.encode)
	if err != nil {
		return err
	}
	return w.listChanges(repo, r, r.changes(content))
}

// listContents returns what the receiver will have in a repository: everything that its tags and referrers lead to.
// Parts of failed images may be in the file too, but no import reads them, so they don't count as delivered.
func (w *bundleWriter) listContents(repo string, r *exportedRepository) (delivered, error) {
	content := delivered{Tags: make(map[string]digest.Digest)}
	for tag, d := range r.earlier.Tags {
		if _, inUse := r.manifests[fingerprintOf(d)]; inUse {
			content.Tags[tag] = d
		}
	}
	for _, image := range r.changedTags {
		content.Tags[image.Tag] = image.Digest
	}

	roots := slices.Collect(maps.Values(content.Tags))
	roots = slices.AppendSeq(roots, maps.Keys(r.subjects))
	roots = append(roots, r.kept...)

	newBlobs, err := w.storeReachable(r, roots, func(d digest.Digest, isManifest bool) bool {
		switch {
		case isManifest:
			content.Manifests = append(content.Manifests, d)
		case r.blobs[fingerprintOf(d)]:
			return w.addHolder(d, repo)
		default:
			content.Lacking = append(content.Lacking, d)
		}
		return false
	})
	w.blobLists = append(w.blobLists, newBlobs)

	slices.Sort(content.Manifests)
	slices.Sort(content.Lacking)
	return content, err
}

// addHolder records that the receiver will have a blob in a repository, and reports whether it is the first holder.
func (w *bundleWriter) addHolder(d digest.Digest, repo string) bool {
	from, isListed := w.list.blobs.get(d)
	earlier, _ := w.earlier.blobs.get(d)

	from.Bundle = cmp.Or(earlier.Bundle, w.list.latest.name)
	from.Repositories = append(from.Repositories, repo)
	slices.Sort(from.Repositories)

	w.list.blobs.set(d, from)
	return !isListed
}

// changes returns the changed tags, the images that were selected by digest, and the new referrers.
func (r *exportedRepository) changes(content delivered) []Image {
	changes := slices.Concat(r.changedTags, imagesOfDigests(r.kept))

	// A sparse index can gain a platform while its tag stays the same.
	for _, d := range r.earlier.Lacking {
		if content.hasManifest(d) {
			changes = append(changes, Image{Digest: d, Expires: true})
		}
	}

	for _, d := range slices.Sorted(maps.Keys(r.subjects)) {
		if !r.earlier.hasManifest(d) {
			changes = append(changes, Image{Digest: d, Subject: r.subjects[d]})
		}
	}
	return changes
}

// listChanges records a repository's changes, and the blobs that they need from earlier bundles.
func (w *bundleWriter) listChanges(repo string, r *exportedRepository, changes []Image) (err error) {
	if len(changes) == 0 {
		return nil
	}

	w.list.latest.changes[repo], err = w.scratch.add(func(e *listEncoder) { encodeSlice(e, changes) })
	if err != nil {
		return err
	}

	if err := w.listIndexEntries(repo, r, changes); err != nil {
		return err
	}
	if len(w.earlier.blobs) == 0 {
		return nil
	}

	var roots []digest.Digest
	for _, image := range changes {
		roots = append(roots, image.Digest)
	}

	borrowed, err := w.storeReachable(r, roots, func(d digest.Digest, isManifest bool) bool {
		key := fingerprintOf(d)
		if _, wasDelivered := w.earlier.blobs[key]; isManifest || !wasDelivered || w.borrowed[key] {
			return false
		}

		w.borrowed[key] = true
		return true
	})
	w.borrowedLists = append(w.borrowedLists, borrowed)
	return err
}

// listIndexEntries records a repository's part of index.json, and counts the referrers in it.
func (w *bundleWriter) listIndexEntries(repo string, r *exportedRepository, changes []Image) (err error) {
	w.indexParts[repo], err = w.scratch.add(func(e *listEncoder) {
		for _, image := range changes {
			m, err := w.loadManifest(r.manifests[fingerprintOf(image.Digest)])
			e.check(err)

			listed := indexEntry{MediaType: m.MediaType, Digest: image.Digest, Size: m.Size}
			if image.Tag != "" {
				listed.Annotations.Name = image.nameIn(repo)
			} else if image.Subject != "" {
				w.referrers++
			}
			e.value(listed)
		}
	})
	return err
}

func (w *bundleWriter) loadManifest(at entry) (exportedManifest, error) {
	var m exportedManifest
	err := json.NewDecoder(w.scratch.open(at)).Decode(&m)
	return m, err
}

// storeReachable calls visit once for each manifest and blob that the roots lead to. It writes an array of those for
// which visit returns true to the scratch file.
func (w *bundleWriter) storeReachable(
	r *exportedRepository, roots []digest.Digest, visit func(d digest.Digest, isManifest bool) bool,
) (entry, error) {
	seen := make(map[fingerprint]bool)
	stack := slices.Clone(roots)

	return w.scratch.add(func(e *listEncoder) {
		e.array(func() {
			for len(stack) > 0 {
				d := stack[len(stack)-1]
				stack = stack[:len(stack)-1]

				key := fingerprintOf(d)
				if seen[key] {
					continue
				}
				seen[key] = true

				at, isManifest := r.manifests[key]
				if visit(d, isManifest) {
					e.value(d)
				}
				if isManifest {
					m, err := w.loadManifest(at)
					e.check(err)
					stack = append(stack, m.Needs...)
				}
			}
		})
	})
}

// finish writes pier-bundle.json and index.json, and sets out.After and out.Referrers. The index is written last, so
// that no reader accepts a truncated archive.
func (w *bundleWriter) finish(ctx context.Context, out *Exported) error {
	out.Referrers = w.referrers
	if previous := w.earlier.lastChange(); previous != nil {
		out.After = previous.name
	}

	if err := w.writeList(ctx, listFile, w.encodeList, new(bundleList).decode); err != nil {
		return err
	}
	if err := w.writeList(ctx, v1.ImageIndexFile, w.encodeIndex, new(index).decode); err != nil {
		return err
	}

	if w.file == nil {
		return nil
	}
	return tar.NewWriter(w.file).Close()
}

// writeList appends a JSON file to the archive. To refuse a file that an import couldn't read, it first passes the file
// through the import's decode function.
func (w *bundleWriter) writeList(
	ctx context.Context, name string, encode func(*listEncoder), decode func(*listDecoder) error,
) error {
	at, err := w.scratch.add(encode)
	if err != nil {
		return err
	}

	err = w.scratch.decode(at, onlyChecking(ctx, decode))
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return fmt.Errorf("the file %s would be too large, so export fewer repositories: %w", name, err)
	case w.file == nil:
		return nil
	}

	d, err := digest.FromReader(w.scratch.open(at))
	if err != nil {
		return err
	}
	return w.writeEntry(name, model.Blob{Digest: d, Size: at.size}, w.scratch.open(at))
}

func (w *bundleWriter) encodeIndex(e *listEncoder) {
	e.object(func() {
		e.key("schemaVersion").value(2)
		e.key("mediaType").value(v1.MediaTypeImageIndex)
		e.key("manifests").array(func() {
			for _, repo := range slices.Sorted(maps.Keys(w.indexParts)) {
				e.encoded(w.scratch.open(w.indexParts[repo]))
			}
		})
	})
}

// encodeList writes the format that bundleList describes.
func (w *bundleWriter) encodeList(e *listEncoder) {
	e.object(func() {
		e.key("version").value(listVersion)
		w.encodeDelivery(e, w.list.latest)

		if previous := w.earlier.lastChange(); previous != nil {
			e.key("previous").object(func() { w.encodeDelivery(e, *previous) })
		}
		if len(w.borrowed) > 0 {
			w.encodeOrigins(e.key("borrowed"), w.borrowedLists, w.earlier.blobs)
		}

		w.encodeStored(e.key("repositories"), w.list.repositories)
		w.encodeOrigins(e.key("blobs"), w.blobLists, w.list.blobs)
	})
}

func (w *bundleWriter) encodeDelivery(e *listEncoder, d storedDelivery) {
	e.key("name").value(d.name)
	w.encodeStored(e.key("changes"), d.changes)
}

// encodeStored writes an object whose values are in the scratch file.
func (w *bundleWriter) encodeStored(e *listEncoder, members map[string]entry) {
	e.object(func() {
		for _, name := range slices.Sorted(maps.Keys(members)) {
			e.key(name).encoded(w.scratch.open(members[name]))
		}
	})
}

// encodeOrigins writes an object with the origin of each blob in the lists.
func (w *bundleWriter) encodeOrigins(e *listEncoder, lists []entry, origins originSet) {
	encodeBlob := func(blob digest.Digest) {
		from, _ := origins.get(blob)
		e.key(string(blob)).value(from)
	}

	e.object(func() {
		for _, at := range lists {
			e.check(w.scratch.decode(at, func(d *listDecoder) error { return eachElement(d, encodeBlob) }))
		}
	})
}
