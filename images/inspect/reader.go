package inspect

import (
	"context"
	"io"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// MaxListed is the size in bytes of the largest manifest that is decoded for one row of a list. The manifests of real
// images are smaller, and a page of 4 MiB manifests would take seconds.
const MaxListed = 64 << 10

// Reader inspects the images in this node's copy of the replicated state. It never contacts an upstream, and leaves
// permission checks to its callers. It is safe for concurrent use.
type Reader struct {
	state    *fsm.State
	openBlob func(context.Context, model.Blob) (io.ReadCloser, error)
	isInert  func(oci.Repo, digest.Digest) bool
}

// NewReader returns a Reader that reads manifests from state, and configurations through openBlob. isInert reports
// whether the content of a manifest proves that it can't be run as a container.
func NewReader(
	state *fsm.State, openBlob func(context.Context, model.Blob) (io.ReadCloser, error),
	isInert func(oci.Repo, digest.Digest) bool,
) *Reader {
	return &Reader{state: state, openBlob: openBlob, isInert: isInert}
}

// Has reports whether the repository has the manifest d.
func (r *Reader) Has(repo oci.Repo, d digest.Digest) bool {
	_, err := r.state.StatManifest(repo, d)
	return err == nil
}

// Manifest decodes a stored manifest. The result is empty if the manifest is missing, damaged, or larger than limit
// bytes.
func (r *Reader) Manifest(repo oci.Repo, d digest.Digest, limit int64) Manifest {
	info, err := r.state.StatManifest(repo, d)
	if err != nil || info.Size > limit {
		return Manifest{}
	}

	body, err := r.state.ManifestBody(repo, d)
	if err != nil {
		return Manifest{}
	}
	return DecodeManifest(body)
}

// IsArtifact reports whether a stored manifest is a chart or another file, rather than a container image or an index.
// Artifacts need no scan, so media types alone aren't enough: Docker runs images with unusual ones.
func (r *Reader) IsArtifact(repo oci.Repo, d digest.Digest) bool {
	return r.Manifest(repo, d, MaxListed).Kind() != KindImage && r.isInert(repo, d)
}

// Config decodes the configuration of an image. The result is empty if the configuration is missing, is not JSON, is
// larger than limit bytes, or can't be read before ctx ends.
func (r *Reader) Config(ctx context.Context, repo oci.Repo, image Manifest, limit int64) Config {
	return decode[Config](r.readBlob(ctx, repo, image.Config.Digest, limit))
}

// readBlob returns the contents of a blob, or nil if the blob is unavailable or larger than limit bytes.
func (r *Reader) readBlob(ctx context.Context, repo oci.Repo, d digest.Digest, limit int64) []byte {
	// Look only in this repository: a manifest could name a private blob in another repository.
	blob, err := r.state.Blob(repo, d)
	if err != nil || blob.Size > limit {
		return nil
	}

	content, err := r.openBlob(ctx, blob)
	if err != nil {
		return nil
	}
	return readAndClose(content, limit)
}

// readAndClose returns up to limit bytes of content, or nil if reading fails.
func readAndClose(content io.ReadCloser, limit int64) []byte {
	defer func() { _ = content.Close() }()

	data, err := io.ReadAll(io.LimitReader(content, limit))
	if err != nil {
		return nil
	}
	return data
}
