package transfer

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/internal/model"
)

// metadataFiles is the number of files in a bundle besides its blobs: oci-layout, pier-bundle.json and index.json.
const metadataFiles = 3

// bundleWriter is the Destination that writes a bundle. It claims to have the tags and blobs that earlier bundles have
// delivered, so that the transfer sends only what is new.
type bundleWriter struct {
	file    *os.File // nil in a dry run
	name    string
	earlier bundleList
	writing chan struct{} // a lock that is held while a blob is appended to the file

	filesLeft int // how many more blobs an import would accept; guarded by writing

	mu      sync.Mutex
	written map[digest.Digest]bool
	repos   map[string]*exportedRepository
}

// exportedRepository is the content of a source repository that the writer has seen so far.
type exportedRepository struct {
	manifests   map[digest.Digest]exportedManifest
	blobs       map[digest.Digest]bool
	changedTags []Image
	kept        []digest.Digest // the images that were selected by digest
}

type exportedManifest struct {
	mediaType string
	size      int64
	needs     []digest.Digest
	subject   digest.Digest
}

func newBundleWriter(f *os.File, name string, earlier bundleList) (*bundleWriter, error) {
	w := &bundleWriter{
		file:    f,
		name:    name,
		earlier: earlier,
		writing: make(chan struct{}, 1),
		written: make(map[digest.Digest]bool),
		repos:   make(map[string]*exportedRepository),

		filesLeft: maxArchiveFiles - metadataFiles,
	}

	layout, err := json.Marshal(v1.ImageLayout{Version: v1.ImageLayoutVersion})
	if err != nil {
		return nil, err
	}
	return w, w.writeFile(v1.ImageLayoutFile, layout)
}

// Tags returns the tags that earlier bundles have delivered. It also registers the repository, since a transfer calls
// Tags before any other method.
func (w *bundleWriter) Tags(_ context.Context, repo string) ([]model.Tag, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.repos[repo] = &exportedRepository{
		manifests: make(map[digest.Digest]exportedManifest),
		blobs:     make(map[digest.Digest]bool),
	}

	var tags []model.Tag
	for name, d := range w.earlier.Repositories[repo].Tags {
		tags = append(tags, model.Tag{Name: name, Digest: d})
	}
	return tags, nil
}

// HasBlob reports whether this bundle or an earlier one contains a blob. It also notes that the source repository has
// the blob, which the transfer has just checked because Options.Thorough is set.
func (w *bundleWriter) HasBlob(_ context.Context, repo string, d digest.Digest) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.repos[repo].blobs[d] = true

	_, delivered := w.earlier.Blobs[d]
	return delivered || w.written[d], nil
}

func (w *bundleWriter) isWritten(d digest.Digest) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.written[d]
}

func (w *bundleWriter) MountBlob(context.Context, string, string, digest.Digest) (bool, error) {
	return false, nil
}

// HasManifest always reports false, so that PushManifest sees every manifest that is still in use.
func (w *bundleWriter) HasManifest(context.Context, string, digest.Digest) (bool, error) {
	return false, nil
}

func (w *bundleWriter) PushBlob(_ context.Context, _ string, b model.Blob, open func() (io.ReadCloser, error)) error {
	w.writing <- struct{}{}
	defer func() { <-w.writing }()

	if w.isWritten(b.Digest) {
		return nil
	}
	if w.filesLeft == 0 {
		return fmt.Errorf("a bundle can't have more than %d files; export fewer repositories at a time", maxArchiveFiles)
	}

	if w.file != nil {
		content, err := open()
		if err != nil {
			return err
		}
		defer func() { _ = content.Close() }()

		if err := w.writeEntry(blobPath("", b.Digest), b, content); err != nil {
			return err
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.written[b.Digest] = true
	w.filesLeft--
	return nil
}

// PushManifest records a manifest. The manifest is written to the file only if it is tagged or kept, or if no earlier
// bundle has delivered it to this repository.
func (w *bundleWriter) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	parsed, err := fsm.ParseManifest(m.MediaType, m.Body)
	if err != nil {
		return err
	}

	if m.Tag != "" || m.Keep || !w.wasDelivered(repo, m.Digest) {
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil }
		if err := w.PushBlob(ctx, repo, model.Blob{Digest: m.Digest, Size: parsed.Size}, open); err != nil {
			return err
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	r := w.repos[repo]
	r.manifests[m.Digest] = exportedManifest{
		mediaType: m.MediaType,
		size:      parsed.Size,
		needs:     parsed.Needs,
		subject:   parsed.Subject,
	}
	if m.Keep {
		r.kept = append(r.kept, m.Digest)
	}
	if m.Tag != "" {
		r.changedTags = append(r.changedTags, Image{Tag: m.Tag, Digest: m.Digest, Pushed: m.Pushed, Replaces: m.Replaces})
	}
	return nil
}

func (w *bundleWriter) wasDelivered(repo string, d digest.Digest) bool {
	_, found := slices.BinarySearch(w.earlier.Repositories[repo].Manifests, d)
	return found
}

// writeEntry appends a file to the archive. If that fails, it truncates the archive to its previous length.
func (w *bundleWriter) writeEntry(name string, b model.Blob, content io.Reader) error {
	start, err := w.file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	if err := writeVerified(tar.NewWriter(w.file), name, b, content); err != nil {
		return errors.Join(err, w.file.Truncate(start))
	}
	return nil
}

// writeVerified writes one tar entry. It returns ErrWrongBytes if the content doesn't match the blob's digest.
func writeVerified(out *tar.Writer, name string, b model.Blob, content io.Reader) error {
	header := &tar.Header{Name: name, Size: b.Size, Mode: 0o644, ModTime: time.Now()}
	if err := out.WriteHeader(header); err != nil {
		return err
	}

	verifier := b.Digest.Verifier()
	if _, err := io.Copy(io.MultiWriter(out, verifier), content); err != nil {
		return err
	}
	if !verifier.Verified() {
		return ErrWrongBytes
	}

	return out.Flush()
}

// writeList appends a JSON file to the archive. To refuse a file that an import couldn't read, it first decodes the
// file into scratch, which is an empty value of the list's type.
func (w *bundleWriter) writeList(name string, list any, scratch streamable) error {
	data, err := json.Marshal(list)
	if err != nil {
		return err
	}

	if err := decodeList(bytes.NewReader(data), int64(len(data)), scratch); err != nil {
		return fmt.Errorf("the file %s would be too large, so export fewer repositories: %w", name, err)
	}
	return w.writeFile(name, data)
}

// writeFile appends a file to the archive, except in a dry run.
func (w *bundleWriter) writeFile(name string, data []byte) error {
	if w.file == nil {
		return nil
	}
	return w.writeEntry(name, model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data))}, bytes.NewReader(data))
}

// finish writes pier-bundle.json and index.json, and sets out.After and out.Referrers. The index is written last, so
// that no reader accepts a truncated archive.
func (w *bundleWriter) finish(out *Exported) error {
	list := w.buildList()
	if list.Previous != nil {
		out.After = list.Previous.Name
	}

	top, referrers := w.buildIndex(list.Changes)
	out.Referrers = referrers

	if err := w.writeList(listFile, list, &bundleList{}); err != nil {
		return err
	}
	if err := w.writeList(v1.ImageIndexFile, top, &index{}); err != nil {
		return err
	}

	if w.file == nil {
		return nil
	}
	return tar.NewWriter(w.file).Close()
}

func (w *bundleWriter) buildList() bundleList {
	list := bundleList{
		Version:      listVersion,
		delivery:     delivery{Name: w.name, Changes: imageSet{}},
		Previous:     w.earlier.Previous,
		Borrowed:     map[digest.Digest]origin{},
		Repositories: map[string]delivered{},
		Blobs:        map[digest.Digest]origin{},
	}
	if len(w.earlier.Changes) > 0 {
		list.Previous = &w.earlier.delivery
	}

	for _, repo := range slices.Sorted(maps.Keys(w.repos)) {
		w.listContents(&list, repo)
		w.listChanges(&list, repo)
	}
	return list
}

// buildIndex returns the content of index.json, and how many of its entries are referrers.
func (w *bundleWriter) buildIndex(changes imageSet) (top index, referrers int) {
	top = index{SchemaVersion: 2, MediaType: v1.MediaTypeImageIndex, Manifests: []indexEntry{}}

	for _, repo := range slices.Sorted(maps.Keys(changes)) {
		for _, image := range changes[repo] {
			m := w.repos[repo].manifests[image.Digest]
			entry := indexEntry{MediaType: m.mediaType, Digest: image.Digest, Size: m.size}

			if image.Tag != "" {
				entry.Annotations.Name = image.nameIn(repo)
			} else if image.Subject != "" {
				referrers++
			}
			top.Manifests = append(top.Manifests, entry)
		}
	}

	return top, referrers
}

// listContents records what the receiver will have in a repository: everything that its tags and referrers lead to.
// Parts of failed images may be in the file too, but no import reads them, so they don't count as delivered.
func (w *bundleWriter) listContents(list *bundleList, repo string) {
	r := w.repos[repo]

	tags := make(map[string]digest.Digest)
	for tag, d := range w.earlier.Repositories[repo].Tags {
		if _, inUse := r.manifests[d]; inUse {
			tags[tag] = d
		}
	}
	for _, image := range r.changedTags {
		tags[image.Tag] = image.Digest
	}

	roots := slices.AppendSeq(r.referrers(), maps.Values(tags))
	roots = append(roots, r.kept...)
	manifests, blobs := r.reach(roots)

	var lacking []digest.Digest
	for _, d := range blobs {
		if !r.blobs[d] {
			lacking = append(lacking, d)
			continue
		}

		holders := list.Blobs[d].Repositories
		if len(holders) < maxMounts {
			holders = append(holders, repo)
		}
		list.Blobs[d] = origin{Bundle: cmp.Or(w.earlier.Blobs[d].Bundle, w.name), Repositories: holders}
	}
	slices.Sort(lacking)

	list.Repositories[repo] = delivered{Tags: tags, Manifests: manifests, Lacking: lacking}
}

// listChanges records a repository's changed tags and new referrers, and the blobs that they need from earlier bundles.
func (w *bundleWriter) listChanges(list *bundleList, repo string) {
	r := w.repos[repo]

	changes := slices.Concat(r.changedTags, imagesOfDigests(r.kept))

	// A sparse index can gain a platform while its tag stays the same.
	for _, d := range w.earlier.Repositories[repo].Lacking {
		if _, arrived := slices.BinarySearch(list.Repositories[repo].Manifests, d); arrived {
			changes = append(changes, Image{Digest: d, Expires: true})
		}
	}

	for _, d := range r.referrers() {
		if !w.wasDelivered(repo, d) {
			changes = append(changes, Image{Digest: d, Subject: r.manifests[d].subject})
		}
	}
	if len(changes) == 0 {
		return
	}
	list.Changes[repo] = changes

	var roots []digest.Digest
	for _, image := range changes {
		roots = append(roots, image.Digest)
	}

	_, blobs := r.reach(roots)
	for _, d := range blobs {
		if earlier, delivered := w.earlier.Blobs[d]; delivered {
			list.Borrowed[d] = earlier
		}
	}
}

// referrers returns the sorted digests of the manifests that have a subject.
func (r *exportedRepository) referrers() []digest.Digest {
	var digests []digest.Digest
	for d, m := range r.manifests {
		if m.subject != "" {
			digests = append(digests, d)
		}
	}

	slices.Sort(digests)
	return digests
}

// reach returns all manifests and blobs that can be reached from the given manifests. The manifests are sorted.
func (r *exportedRepository) reach(roots []digest.Digest) (manifests, blobs []digest.Digest) {
	seen := make(map[digest.Digest]bool)
	queue := slices.Clone(roots)

	for len(queue) > 0 {
		d := queue[0]
		queue = queue[1:]
		if seen[d] {
			continue
		}
		seen[d] = true

		if m, isManifest := r.manifests[d]; isManifest {
			manifests = append(manifests, d)
			queue = append(queue, m.needs...)
		} else {
			blobs = append(blobs, d)
		}
	}

	slices.Sort(manifests)
	return manifests, blobs
}
