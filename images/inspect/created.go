package inspect

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
)

// maxEntriesTried limits how many entries of an index Created tries to load.
const maxEntriesTried = 32

// Source loads the parts of an image, from this registry or from elsewhere.
type Source struct {
	// Manifest loads a manifest that an index lists. It returns an error for a manifest that should be skipped.
	Manifest func(context.Context, digest.Digest) (oci.Parsed, error)
	// Blob opens the configuration of an image.
	Blob func(context.Context, digest.Digest) (io.ReadCloser, error)
}

// Created returns when an image was built, according to its annotation or else its configuration. For an index without
// the annotation, Created uses the time of the first entry that source can load. Created returns the zero time if the
// image records no time, can't be read, or claims a time before 2000, as reproducible builds do.
func Created(ctx context.Context, source Source, manifest oci.Parsed) time.Time {
	for range MaxDepth + 1 {
		if created, ok := parseCreated(manifest.Annotations[v1.AnnotationCreated]); ok {
			return created
		}
		if len(manifest.Blobs) > 0 {
			return source.createdByConfig(ctx, manifest.Blobs[0])
		}
		manifest = source.firstEntry(ctx, manifest)
	}
	return time.Time{}
}

// CreatedAt is like Created, but for an image whose configuration is already decoded.
func (m Manifest) CreatedAt(config Config) time.Time {
	if created, ok := parseCreated(m.Annotations[v1.AnnotationCreated]); ok {
		return created
	}

	created, _ := parseCreated(config.Created)
	return created
}

// parseCreated parses an RFC 3339 timestamp, and reports whether it is valid. A time before 2000 is a placeholder, and
// becomes the zero time.
func parseCreated(text string) (time.Time, bool) {
	created, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return time.Time{}, false
	}
	if created.Year() < 2000 {
		return time.Time{}, true
	}
	return created, true
}

// firstEntry returns the first manifest of an index that can be loaded, or an empty manifest.
func (s Source) firstEntry(ctx context.Context, index oci.Parsed) oci.Parsed {
	for _, entry := range index.Manifests[:min(len(index.Manifests), maxEntriesTried)] {
		if manifest, err := s.Manifest(ctx, entry.Digest); err == nil {
			return manifest
		}
	}
	return oci.Parsed{}
}

func (s Source) createdByConfig(ctx context.Context, config oci.Descriptor) time.Time {
	if config.Size > MaxConfig {
		return time.Time{}
	}

	content, err := s.Blob(ctx, config.Digest)
	if err != nil {
		return time.Time{}
	}

	data, err := readAndClose(content, MaxConfig)
	if err != nil {
		return time.Time{}
	}

	var fields struct{ Created string }
	if err := json.Unmarshal(data, &fields); err != nil {
		return time.Time{}
	}

	created, _ := parseCreated(fields.Created)
	return created
}
