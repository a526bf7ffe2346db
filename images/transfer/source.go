package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/mirror"
)

// Source has images to copy. It is safe for concurrent use. If it lacks something, the error matches fs.ErrNotExist.
// Copy checks all names, digests and bytes that a source returns.
type Source interface {
	Repositories(ctx context.Context) ([]string, error)
	// Images lists what to copy of a repository. Of images with equal times, the later one counts as newer.
	Images(ctx context.Context, repo string) ([]Image, error)
	// Manifest reads a manifest by its digest, or by its tag if Images gave no digest. The media type may be empty.
	Manifest(ctx context.Context, repo, reference string) (mediaType string, body []byte, err error)
	// Blob opens a blob and returns its size, or -1 if that isn't known.
	Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error)
	// Referrers lists the manifests that have the subject d, unless Images lists them.
	Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error)
}

// BlobChecker is a Source that can check for a blob without opening it. Its errors are those of Source.Blob.
type BlobChecker interface {
	CheckBlob(ctx context.Context, repo string, d digest.Digest) error
}

// Image is a tag of a source, or a manifest without a tag.
type Image struct {
	Tag    string        `json:"tag,omitempty"`
	Digest digest.Digest `json:"digest"`
	// Pushed is the time of the tag. If it is zero, the tag gets the time at which its image was created.
	Pushed time.Time `json:"pushed,omitzero"`
	// Replaces is the image that the tag had before. The tag moves from that image whatever the times are.
	Replaces digest.Digest `json:"replaces,omitempty"`
	// Subject is set for a referrer without a tag.
	Subject digest.Digest `json:"subject,omitempty"`
	// Err says why the source can't read this tag.
	Err error `json:"-"`
}

// nameIn returns the image's name as users write it.
func (i Image) nameIn(repo string) string {
	if i.Tag == "" {
		return fmt.Sprintf("%.255s@%.135s", repo, i.Digest)
	}
	return fmt.Sprintf("%.255s:%.128s", repo, i.Tag)
}

// subject returns the image that a referrer or a tag such as sha256-….sig belongs to, or "".
func (i Image) subject() digest.Digest {
	if d, attached := fsm.SubjectOfTag(fsm.Tag(i.Tag)); attached {
		return d
	}
	return i.Subject
}

// sortByVersion orders tags for a source that doesn't know in which order they were pushed.
func sortByVersion(images []Image) {
	slices.SortStableFunc(images, func(a, b Image) int { return mirror.CompareTags(fsm.Tag(a.Tag), fsm.Tag(b.Tag)) })
}

// missingError says what a source lacks.
type missingError string

func (e missingError) Error() string { return "the source lacks " + string(e) }
func (e missingError) Unwrap() error { return fs.ErrNotExist }

// isMissing reports whether an error says that the source lacks something. A fatal error can be about a missing socket.
func isMissing(err error) bool {
	_, fatal := errors.AsType[fatalError](err)
	return !fatal && errors.Is(err, fs.ErrNotExist)
}

// manifest is a manifest that matches its digest.
type manifest struct {
	fsm.Parsed
	digest digest.Digest
	body   []byte
}

// parseManifest checks a manifest. If d is empty, the digest is that of the body.
func parseManifest(d digest.Digest, mediaType string, body []byte) (m manifest, err error) {
	if d == "" {
		d = digest.FromBytes(body)
	} else if d.Algorithm().FromBytes(body) != d {
		return m, fmt.Errorf("the source has wrong bytes for the manifest %s", d)
	}
	m.Parsed, err = fsm.ParseManifest(mediaType, body)
	m.digest, m.body = d, body
	return m, err
}

// maxConfig is the size of the largest configuration that is read.
const maxConfig = 4 << 20

// created returns when an image was made, by its annotation, its first platform or its configuration. It returns the
// zero time if the image doesn't say, or claims a time before 2000 as reproducible builds do.
func (r *repository) created(ctx context.Context, m manifest, depth int) time.Time {
	at, err := time.Parse(time.RFC3339, m.Annotations[v1.AnnotationCreated])
	if err != nil && depth < 2 {
		for _, d := range m.Manifests[:min(len(m.Manifests), 32)] {
			if part, err := r.load(ctx, Image{Digest: d.Digest}); err == nil {
				return r.created(ctx, part, depth+1)
			}
		}
	}
	if err != nil && len(m.Blobs) > 0 && m.Blobs[0].Size <= maxConfig {
		if blob, _, err := r.from.Blob(ctx, r.name, m.Blobs[0].Digest); err == nil {
			var config struct{ Created time.Time }
			_ = json.NewDecoder(io.LimitReader(blob, maxConfig)).Decode(&config) // an artifact's can be anything
			at, _ = config.Created, blob.Close()
		}
	}
	if at.Year() < 2000 {
		return time.Time{}
	}
	return at
}
