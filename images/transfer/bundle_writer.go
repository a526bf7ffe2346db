package transfer

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/model"
	"pier/internal/oci"
)

// metadataFiles is the number of files in a bundle besides its blobs: oci-layout, pier-bundle.json and index.json.
const metadataFiles = 3

// bundleWriter is the Destination that writes a bundle. It claims to have the tags and blobs that earlier bundles have
// delivered, so that the transfer sends only what is new.
type bundleWriter struct {
	file    *os.File // nil in a dry run
	scratch *scratchFile
	earlier *ledger
	writing chan struct{} // a lock that is held while a blob is appended to the file

	filesLeft int // how many more blobs an import would accept; guarded by writing

	mu      sync.Mutex
	written map[fingerprint]bool
	repos   map[string]*exportedRepository // the repositories that are being copied

	// The remaining fields describe the finished repositories.
	list          *ledger
	borrowed      map[fingerprint]bool
	blobLists     []entry          // arrays that together name each key of list.blobs once
	borrowedLists []entry          // the same for borrowed
	indexParts    map[string]entry // each repository's entries of index.json, separated by commas
	referrers     int
}

// exportedRepository is the content of a source repository that the writer has seen so far.
type exportedRepository struct {
	earlier     delivered
	manifests   map[fingerprint]entry           // the location of each exportedManifest in the scratch file
	subjects    map[digest.Digest]digest.Digest // the subject of each referrer
	blobs       map[fingerprint]bool
	changedTags []Image
	kept        []digest.Digest // the images that were selected by digest
}

type exportedManifest struct {
	MediaType string          `json:"type"`
	Size      int64           `json:"size"`
	Needs     []digest.Digest `json:"needs"`
}

func newBundleWriter(f *os.File, name string, earlier *ledger) (*bundleWriter, error) {
	w := &bundleWriter{
		file:    f,
		scratch: earlier.scratch,
		earlier: earlier,
		writing: make(chan struct{}, 1),
		written: make(map[fingerprint]bool),
		repos:   make(map[string]*exportedRepository),

		list:       newLedger(earlier.scratch, name),
		borrowed:   make(map[fingerprint]bool),
		indexParts: make(map[string]entry),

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
	earlier, err := w.earlier.deliveredTo(repo)
	if err != nil {
		return nil, err
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.repos[repo] = &exportedRepository{
		earlier:   earlier,
		manifests: make(map[fingerprint]entry),
		subjects:  make(map[digest.Digest]digest.Digest),
		blobs:     make(map[fingerprint]bool),
	}

	tags := make([]model.Tag, 0, len(earlier.Tags))
	for name, d := range earlier.Tags {
		tags = append(tags, model.Tag{Name: name, Digest: d})
	}
	return tags, nil
}

// HasBlob reports whether this bundle or an earlier one contains a blob. It also notes that the source repository has
// the blob, which the transfer has just checked because Options.Thorough is set.
func (w *bundleWriter) HasBlob(_ context.Context, repo string, d digest.Digest) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	key := fingerprintOf(d)
	w.repos[repo].blobs[key] = true

	_, delivered := w.earlier.blobs[key]
	return delivered || w.written[key], nil
}

func (w *bundleWriter) isWritten(d digest.Digest) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.written[fingerprintOf(d)]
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

	w.written[fingerprintOf(b.Digest)] = true
	w.filesLeft--
	return nil
}

// PushManifest records a manifest. The manifest is written to the file only if it is tagged or kept, or if no earlier
// bundle has delivered it to this repository.
func (w *bundleWriter) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	parsed, err := oci.ParseManifest(m.MediaType, m.Body)
	if err != nil {
		return err
	}

	if m.Tag != "" || m.Keep || !w.wasDelivered(repo, m.Digest) {
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil }
		if err := w.PushBlob(ctx, repo, model.Blob{Digest: m.Digest, Size: parsed.Size}, open); err != nil {
			return err
		}
	}

	at, err := w.scratch.add(func(e *listEncoder) {
		e.value(exportedManifest{MediaType: m.MediaType, Size: parsed.Size, Needs: parsed.Needs})
	})
	if err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	r := w.repos[repo]
	r.manifests[fingerprintOf(m.Digest)] = at
	if parsed.Subject != "" {
		r.subjects[m.Digest] = parsed.Subject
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
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.repos[repo].earlier.hasManifest(d)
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

// writeFile appends a file to the archive, except in a dry run.
func (w *bundleWriter) writeFile(name string, data []byte) error {
	if w.file == nil {
		return nil
	}
	return w.writeEntry(name, model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data))}, bytes.NewReader(data))
}
