package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/model"
)

const (
	// maxDepth bounds how deeply indexes and referrers are nested, and maxManifests the manifests below one tag.
	maxDepth, maxManifests = 8, 20_000
	// maxConfig is the size of the largest configuration that is read for its time.
	maxConfig = 1 << 20
)

// walk copies whole images of one repository: each manifest after all that it references, and then its referrers. It is
// safe for concurrent use.
type walk struct {
	*Repository
	// count is called for each blob that is downloaded, and broken for each referrer that the upstream can't send. With
	// dryRun, nothing is downloaded or stored.
	count  func(model.Blob)
	broken func(digest.Digest, error)
	dryRun bool

	done    sync.Map // digests of manifests that are whole here
	visited atomic.Int64
	allowed atomic.Int64
	finder  remote.ReferrerFinder
}

func newWalk(c *Repository) *walk {
	return &walk{
		Repository: c, count: func(model.Blob) {}, broken: func(digest.Digest, error) {},
		finder: remote.ReferrerFinder{Client: c.upstream.registry},
	}
}

// pendingTag is a tag that can be set, since its image is whole here.
type pendingTag struct {
	tagMove
	to     digest.Digest
	pushed time.Time
}

// fetchTag copies the image that a tag has at the upstream. The result has no tag if the tag stays as it is. A new tag
// gets the time of its image, but not one before notBefore.
func (w *walk) fetchTag(ctx context.Context, tag fsm.Tag, notBefore time.Time) (pendingTag, error) {
	w.allowed.Add(maxManifests)
	current, _ := w.m.cfg.State.ResolveTag(w.name, tag)
	latest, err := w.upstream.registry.StatManifest(ctx, w.remoteName(), string(tag))
	if err != nil {
		return pendingTag{}, err
	}
	// What a policy or a user has deleted here doesn't come back with each copy.
	if deleted, err := w.m.cfg.State.WasDeleted(w.name, tag, latest.Digest); err != nil || deleted {
		return pendingTag{}, err
	}
	if !w.dryRun {
		if left, err := w.m.Updates.hold(ctx, w.Repository, tag, current, latest.Digest); err != nil || left > 0 {
			return pendingTag{}, err
		}
	}
	m, err := w.image(ctx, latest.Digest, 0)
	if err == remote.ErrNotFound {
		err = &remote.Error{Upstream: w.Upstream(), Status: 404, Reason: "the registry lacks a manifest of this image"}
	}
	if err != nil || latest.Digest == current {
		return pendingTag{}, err
	}
	pending := pendingTag{tagMove: tagMove{tag, current}, to: latest.Digest}
	if current == "" && !w.dryRun {
		pending.pushed = w.timeOfNewTag(ctx, m, notBefore)
	}
	return pending, nil
}

// setTag sets a tag, unless a pull has done so meanwhile.
func (w *walk) setTag(ctx context.Context, t pendingTag) error {
	if t.tag == "" || w.dryRun {
		return nil
	}
	m, err := w.load(ctx, t.to)
	if err == nil {
		err = w.store(ctx, m, t.tagMove, t.pushed, false)
	}
	if errors.Is(err, fsm.ErrConditionFailed) {
		return nil
	}
	return err
}

// copyTag is fetchTag and setTag. It reports whether the tag has changed.
func (w *walk) copyTag(ctx context.Context, tag fsm.Tag, notBefore time.Time) (bool, error) {
	pending, err := w.fetchTag(ctx, tag, notBefore)
	return pending.tag != "", cmp.Or(err, w.setTag(ctx, pending))
}

// image copies a manifest with all that it references, and its referrers.
func (w *walk) image(ctx context.Context, d digest.Digest, depth int) (parsedManifest, error) {
	if depth > maxDepth || w.visited.Add(1) > max(w.allowed.Load(), maxManifests) {
		return parsedManifest{}, &remote.Error{Upstream: w.Upstream(), Reason: "the manifests list each other too often"}
	}
	m, err := w.load(ctx, d)
	if _, done := w.done.Load(d); done || err != nil {
		return m, err
	}
	for _, part := range w.platforms(m) {
		if _, err := w.image(ctx, part, depth+1); err != nil {
			return m, err
		}
	}
	if err := w.blobs(ctx, m, depth); err != nil {
		return m, err
	}
	if !w.dryRun {
		if err := w.store(ctx, m, tagMove{}, time.Time{}, false); err != nil {
			return m, err
		}
	}
	if err := w.referrers(ctx, d, depth); err != nil {
		return m, err
	}
	w.done.Store(d, true)
	return m, nil
}

// blobs copies the blobs of a manifest, and waits until enough nodes have them, as a push does.
func (w *walk) blobs(ctx context.Context, m parsedManifest, depth int) error {
	var mu sync.Mutex
	var linked []model.Blob
	var group errgroup.Group
	group.SetLimit(blobsAtOnce)
	for i, d := range slices.Concat(m.Blobs, m.Others, m.Optional) {
		if _, err := w.m.cfg.State.Blob(w.name, d.Digest); err == nil && m.here || d.Digest == m.Subject || len(d.URLs) > 0 {
			continue
		}
		group.Go(func() error {
			b, err := w.blob(ctx, d)
			if failure, _ := err.(*remote.Error); failure != nil && failure.Status == 404 && i >= len(m.Blobs) {
				if _, err = w.image(ctx, d.Digest, depth+1); err == remote.ErrNotFound && i >= len(m.Blobs)+len(m.Others) {
					return nil // an optional blob, such as a foreign layer
				}
			} else if err == nil {
				mu.Lock()
				defer mu.Unlock()
				linked = append(linked, b)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil || len(linked) == 0 || w.dryRun {
		return err
	}
	return w.m.cfg.Blobs.Ensure(ctx, linked)
}

func (w *walk) blob(ctx context.Context, d fsm.Descriptor) (model.Blob, error) {
	if w.dryRun {
		b, err := w.m.cfg.State.BlobByDigest(d.Digest)
		if err != nil {
			w.count(model.Blob{Digest: d.Digest, Size: max(d.Size, 0)})
		}
		return b, nil
	}
	b, fetched, err := w.fetchBlob(ctx, d.Digest)
	if err == nil && d.Size >= 0 && d.Size != b.Size {
		return b, &remote.Error{Upstream: w.Upstream(), Reason: "the manifest gives a wrong size for the layer " + d.Digest.String()}
	}
	if err == nil && fetched {
		w.count(b)
	}
	return b, err
}

// referrers copies the referrers of a manifest. If the upstream lacks the endpoint, they come with their tags.
func (w *walk) referrers(ctx context.Context, subject digest.Digest, depth int) error {
	all, err := w.finder.Find(ctx, w.remoteName(), subject)
	for _, r := range all {
		_, failed := w.image(ctx, r, depth+1)
		if failure, _ := failed.(*remote.Error); failure != nil && !failure.Outage { // its subject is still of use
			w.broken(r, failed)
		} else if failed != nil && failed != remote.ErrNotFound { // it can have been deleted a moment ago
			return failed
		}
	}
	return err
}

// platforms returns the manifests of an index that the upstream's settings select, with their attestations.
func (w *walk) platforms(m parsedManifest) (selected []digest.Digest) {
	var index v1.Index
	if len(w.upstream.Platforms) > 0 && len(m.Manifests) > 0 {
		_ = json.Unmarshal(m.body, &index) // what it can't read is copied
	}
	skipped := make(map[digest.Digest]bool)
	for _, part := range index.Manifests {
		if p := part.Platform; p != nil && p.OS != "unknown" {
			name := path.Join(p.OS, p.Architecture, p.Variant) + "/"
			skipped[part.Digest] = !slices.ContainsFunc(w.upstream.Platforms, func(want string) bool {
				return strings.HasPrefix(name, want+"/")
			})
		}
	}
	for _, part := range index.Manifests {
		if skipped[digest.Digest(part.Annotations["vnd.docker.reference.digest"])] {
			skipped[part.Digest] = true
		}
	}
	for _, part := range m.Manifests {
		if !skipped[part.Digest] {
			selected = append(selected, part.Digest)
		}
	}
	return selected
}

// timeOfNewTag returns the time for a new tag: that of its image, but not one before notBefore. The zero time means
// now.
func (c *Repository) timeOfNewTag(ctx context.Context, m parsedManifest, notBefore time.Time) time.Time {
	if at := c.created(ctx, m); at.IsZero() || at.After(notBefore) {
		return at
	}
	return notBefore
}

// created returns when an image was made, by its annotation or its configuration. It returns the zero time if the image
// doesn't say, or claims a time before 2000 as reproducible builds do.
func (c *Repository) created(ctx context.Context, m parsedManifest) time.Time {
	at, err := time.Parse(time.RFC3339, m.Annotations[v1.AnnotationCreated])
	if err != nil && len(m.Manifests) > 0 {
		i := slices.IndexFunc(m.Manifests, func(d fsm.Descriptor) bool { return c.m.cfg.State.IsWhole(c.name, d.Digest) })
		if m, err = c.load(ctx, m.Manifests[max(i, 0)].Digest); err == nil {
			at, err = time.Parse(time.RFC3339, m.Annotations[v1.AnnotationCreated])
		}
	}
	if err != nil && len(m.Blobs) > 0 && m.Blobs[0].Size <= maxConfig {
		at = c.createdByConfig(ctx, m.Blobs[0].Digest)
	}
	if at.Year() < 2000 {
		return time.Time{}
	}
	return at
}

func (c *Repository) createdByConfig(ctx context.Context, d digest.Digest) time.Time {
	b, _, err := c.fetchBlob(ctx, d)
	if err != nil {
		return time.Time{}
	}
	r, err := c.m.cfg.Images.Blobs.Open(ctx, b, false)
	if err != nil {
		return time.Time{}
	}
	defer func() { _ = r.Close() }()
	var config struct{ Created time.Time }
	_ = json.NewDecoder(io.LimitReader(r, maxConfig)).Decode(&config) // the configuration of an artifact can be anything
	return config.Created
}
