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

// bundleWriter is the Destination that writes a bundle. It answers as the receiver of the earlier bundles would, except
// that it asks for each manifest.
type bundleWriter struct {
	file    *os.File // nil in a dry run
	name    string
	earlier bundleList
	writing chan struct{} // holds a value while an entry is written

	mu      sync.Mutex
	written map[digest.Digest]bool
	repos   map[string]*exportedRepository
}

// exportedRepository is what the writer has seen of a repository.
type exportedRepository struct {
	manifests map[digest.Digest]exportedManifest
	blobs     map[digest.Digest]bool // that the source has in this repository
	tags      []Image                // that have changed
}

type exportedManifest struct {
	mediaType string
	size      int64
	needs     []digest.Digest
	subject   digest.Digest
}

func newBundleWriter(f *os.File, name string, earlier bundleList) (*bundleWriter, error) {
	w := &bundleWriter{
		file: f, name: name, earlier: earlier, writing: make(chan struct{}, 1),
		written: make(map[digest.Digest]bool), repos: make(map[string]*exportedRepository),
	}
	return w, w.writeJSON(v1.ImageLayoutFile, v1.ImageLayout{Version: v1.ImageLayoutVersion})
}

func (w *bundleWriter) Tags(_ context.Context, repo string) (all []model.Tag, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.repos[repo] = &exportedRepository{
		manifests: make(map[digest.Digest]exportedManifest), blobs: make(map[digest.Digest]bool),
	}
	for tag, d := range w.earlier.Repositories[repo].Tags {
		all = append(all, model.Tag{Name: tag, Digest: d})
	}
	return all, nil
}

func (w *bundleWriter) HasBlob(_ context.Context, repo string, d digest.Digest) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.repos[repo].blobs[d] = true
	_, delivered := w.earlier.Blobs[d]
	return delivered || w.written[d], nil
}

func (w *bundleWriter) has(d digest.Digest) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.written[d]
}

func (w *bundleWriter) MountBlob(context.Context, string, string, digest.Digest) (bool, error) {
	return false, nil
}
func (w *bundleWriter) HasManifest(context.Context, string, digest.Digest) (bool, error) {
	return false, nil
}

func (w *bundleWriter) PushBlob(_ context.Context, _ string, b model.Blob, open func() (io.ReadCloser, error)) error {
	w.writing <- struct{}{}
	defer func() { <-w.writing }()
	if w.has(b.Digest) {
		return nil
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
	return nil
}

// PushManifest notes a manifest. It writes it if it gets a tag, or if no earlier bundle has it for this repository.
func (w *bundleWriter) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	parsed, err := fsm.ParseManifest(m.MediaType, m.Body)
	b := model.Blob{Digest: m.Digest, Size: int64(len(m.Body))}
	if err == nil && (m.Tag != "" || !w.wasDelivered(repo, m.Digest)) {
		err = w.PushBlob(ctx, repo, b, func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil })
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.repos[repo]
	r.manifests[m.Digest] = exportedManifest{m.MediaType, b.Size, parsed.Needs, parsed.Subject}
	if m.Tag != "" {
		r.tags = append(r.tags, Image{Tag: m.Tag, Digest: m.Digest, Pushed: m.Pushed, Replaces: m.Replaces})
	}
	return nil
}

func (w *bundleWriter) wasDelivered(repo string, d digest.Digest) bool {
	_, found := slices.BinarySearch(w.earlier.Repositories[repo].Manifests, d)
	return found
}

// writeEntry appends a file to the archive. If its bytes fail or are wrong, the archive stays as it was.
func (w *bundleWriter) writeEntry(name string, b model.Blob, content io.Reader) error {
	start, err := w.file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	out, verifier := tar.NewWriter(w.file), b.Digest.Verifier()
	err = out.WriteHeader(&tar.Header{Name: name, Size: b.Size, Mode: 0o644, ModTime: time.Now()})
	if err == nil {
		_, err = io.Copy(io.MultiWriter(out, verifier), content)
	}
	if err == nil && !verifier.Verified() {
		err = ErrWrongBytes
	}
	if err == nil {
		return out.Flush()
	}
	return errors.Join(err, w.file.Truncate(start))
}

func (w *bundleWriter) writeJSON(name string, v any) error {
	data, err := json.Marshal(v)
	if err == nil {
		err = checkJSONSize(data)
	}
	if err != nil {
		return fmt.Errorf("the file %s would be too large, so export fewer repositories: %w", name, err)
	}
	if w.file == nil {
		return nil
	}
	return w.writeEntry(name, model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data))}, bytes.NewReader(data))
}

// finish writes the lists, and completes the result. The index comes last, so that no reader accepts a truncated file.
func (w *bundleWriter) finish(out *Exported) error {
	list := bundleList{
		Version: listVersion, delivery: delivery{Name: w.name, Changes: imageSet{}}, Previous: w.earlier.Previous,
		Borrowed: map[digest.Digest]origin{}, Repositories: map[string]delivered{}, Blobs: map[digest.Digest]origin{},
	}
	if len(w.earlier.Changes) > 0 {
		list.Previous = &w.earlier.delivery
	}
	if out.Referrers = 0; list.Previous != nil {
		out.After = list.Previous.Name
	}
	top := index{SchemaVersion: 2, MediaType: v1.MediaTypeImageIndex, Manifests: []indexEntry{}}
	for _, repo := range slices.Sorted(maps.Keys(w.repos)) {
		w.addRepository(&list, repo)
		for _, i := range list.Changes[repo] {
			m := w.repos[repo].manifests[i.Digest]
			e := indexEntry{MediaType: m.mediaType, Digest: i.Digest, Size: m.size}
			if i.Tag != "" {
				e.Annotations.Name = i.nameIn(repo)
			} else {
				out.Referrers++
			}
			top.Manifests = append(top.Manifests, e)
		}
	}
	err := errors.Join(w.writeJSON(listFile, list), w.writeJSON(v1.ImageIndexFile, top))
	if err != nil || w.file == nil {
		return err
	}
	return tar.NewWriter(w.file).Close()
}

// addRepository adds a repository's changes to the list, and all that its tags and referrers lead to. Parts of failed
// images may be in the file, but no import reads them, so they don't count as delivered.
func (w *bundleWriter) addRepository(list *bundleList, repo string) {
	r, tags := w.repos[repo], make(map[string]digest.Digest)
	for tag, d := range w.earlier.Repositories[repo].Tags {
		if _, inUse := r.manifests[d]; inUse {
			tags[tag] = d
		}
	}
	changes := r.tags
	for _, i := range changes {
		tags[i.Tag] = i.Digest
	}
	roots := slices.Collect(maps.Values(tags))
	for _, d := range slices.Sorted(maps.Keys(r.manifests)) {
		if subject := r.manifests[d].subject; subject != "" {
			if roots = append(roots, d); !w.wasDelivered(repo, d) {
				changes = append(changes, Image{Digest: d, Subject: subject})
			}
		}
	}
	manifests, blobs := r.reach(roots)
	content := delivered{Tags: tags, Manifests: manifests}
	for _, d := range blobs {
		if !r.blobs[d] {
			content.Lacking = append(content.Lacking, d)
			continue
		}
		holders := append(list.Blobs[d].Repositories, repo)
		list.Blobs[d] = origin{cmp.Or(w.earlier.Blobs[d].Bundle, w.name), holders[:min(len(holders), maxMounts)]}
	}
	slices.Sort(content.Lacking)
	list.Repositories[repo] = content
	roots = nil
	for _, i := range changes {
		roots, list.Changes[repo] = append(roots, i.Digest), changes
	}
	_, blobs = r.reach(roots)
	for _, d := range blobs {
		if earlier, delivered := w.earlier.Blobs[d]; delivered {
			list.Borrowed[d] = earlier
		}
	}
}

// reach returns the manifests, sorted, and the blobs that some manifests lead to.
func (r *exportedRepository) reach(from []digest.Digest) (manifests, blobs []digest.Digest) {
	seen := make(map[digest.Digest]bool)
	for n := 0; n < len(from); n++ {
		d := from[n]
		if seen[d] {
			continue
		}
		seen[d] = true
		if m, isManifest := r.manifests[d]; isManifest {
			manifests, from = append(manifests, d), append(from, m.needs...)
		} else {
			blobs = append(blobs, d)
		}
	}
	slices.Sort(manifests)
	return manifests, blobs
}
