package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/model"
	"pier/internal/oci"
)

// WriteLayout copies one image, without its referrers, into a new OCI layout in dir. It verifies all content against
// its digest. The layout is meant as temporary input for another program, so nothing is synced to disk, and the caller
// must remove dir after an error.
func WriteLayout(ctx context.Context, from ContentReader, repo string, image digest.Digest, dir string) error {
	w := &layoutWriter{from: from, repo: repo, image: image, dir: dir}

	result, err := Sync(ctx, w, w, SyncOptions{Concurrency: 1})
	if err != nil {
		return err
	}
	if result.Failed > 0 {
		return result.Failures[0].Err
	}

	return w.writeJSON(v1.ImageLayoutFile, v1.ImageLayout{Version: v1.ImageLayoutVersion})
}

// layoutWriter is both the source and the destination of the Sync in WriteLayout.
type layoutWriter struct {
	from  ContentReader
	repo  string
	image digest.Digest
	dir   string
}

func (w *layoutWriter) Repositories(context.Context) ([]string, error) { return []string{w.repo}, nil }

// Images gives the image an arbitrary tag, which doesn't appear in the layout.
func (w *layoutWriter) Images(context.Context, string) ([]Image, error) {
	return []Image{{Tag: "image"}}, nil
}

func (w *layoutWriter) PlanTag(context.Context, string, string) (current, next digest.Digest, err error) {
	return "", w.image, nil
}

func (w *layoutWriter) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	mediaType, body, err := w.from.ReadManifest(ctx, repo, digest.Digest(reference))
	return mediaType, body, classifyPull(err)
}

func (w *layoutWriter) Referrers(context.Context, string, digest.Digest) ([]digest.Digest, error) {
	return nil, nil
}

func (w *layoutWriter) AcceptsSparseIndexes(string) bool { return false }

func (w *layoutWriter) HasManifest(context.Context, string, digest.Digest) (bool, error) {
	return false, nil
}

func (w *layoutWriter) PushManifest(_ context.Context, _ string, m model.ManifestPush) error {
	size := int64(len(m.Body))
	if err := w.writeBlob(m.Digest, size, bytes.NewReader(m.Body)); err != nil {
		return err
	}
	if m.Digest != w.image {
		return nil
	}

	return w.writeJSON(v1.ImageIndexFile, v1.Index{
		SchemaVersion: 2,
		MediaType:     v1.MediaTypeImageIndex,
		Manifests:     []v1.Descriptor{{MediaType: m.MediaType, Digest: m.Digest, Size: size}},
	})
}

func (w *layoutWriter) FetchBlobs(
	ctx context.Context, _ string, _ digest.Digest, required, optional []oci.Descriptor,
) (missing []digest.Digest, err error) {
	for _, blob := range slices.Concat(required, optional) {
		content, _, err := w.from.PullBlob(ctx, w.repo, blob.Digest)
		if statusOf(err) == http.StatusNotFound {
			missing = append(missing, blob.Digest)
			continue
		}
		if err != nil {
			return nil, err
		}

		err = w.writeBlob(blob.Digest, blob.Size, content)
		_ = content.Close()
		if err != nil {
			return nil, err
		}
	}

	return missing, nil
}

func (w *layoutWriter) writeBlob(d digest.Digest, size int64, content io.Reader) error {
	name := blobPath(w.dir, d)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}

	file, err := os.Create(name)
	if err != nil {
		return err
	}

	verifier := d.Verifier()
	_, err = io.Copy(io.MultiWriter(file, verifier), io.LimitReader(content, size+1))
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}

	if !verifier.Verified() {
		return wrongBytes(d)
	}
	return nil
}

func (w *layoutWriter) writeJSON(name string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(w.dir, name), data, 0o600)
}
