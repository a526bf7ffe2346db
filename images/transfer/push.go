package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
)

// pusher is the strategy of Copy. It pushes to the destination as a registry client does. Its methods for blobs are in
// blobs.go.
type pusher struct {
	Options
	from Source
	to   Destination

	blobSlots *semaphore.Weighted
	holders   memo[string] // For each blob, the first destination repository that received it, or "" if that failed.
}

func (p *pusher) HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	has, err := p.to.HasManifest(ctx, repo, d)
	return has, classify(err)
}

func (p *pusher) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	return classify(p.to.PushManifest(ctx, repo, m))
}

// begin reads the tags that the destination repository already has.
func (p *pusher) begin(ctx context.Context, r *repository) error {
	tags, err := p.to.Tags(ctx, r.destName)
	if statusOf(err) == http.StatusForbidden {
		// The server's message asks only for the pull permission, which wouldn't be enough.
		return fmt.Errorf("you need the push permission on %s; `pier access grant` gives it", r.destName)
	}
	if err != nil {
		return classify(err)
	}

	r.destTags = make(map[string]model.Tag, len(tags))
	for _, tag := range tags {
		r.destTags[tag.Name] = tag
	}
	return nil
}

// copyTagged copies everything that a tag's manifest references. The manifest itself is pushed together with the tag,
// which saves one request for each image.
func (p *pusher) copyTagged(ctx context.Context, w *walk, image Image) (tagChange, error) {
	m, err := w.load(ctx, image)
	if err != nil {
		return tagChange{}, err
	}

	current := w.destTags[image.Tag]
	change := tagChange{ManifestPush: m.push()}
	change.Tag = image.Tag
	change.Replaces = current.Digest

	if current.Digest == m.digest {
		return change, p.completeExisting(ctx, w, m)
	}

	if image.Pushed.IsZero() || p.ByCreation {
		image.Pushed = p.created(ctx, w.repository, m)
	}
	if err := p.checkMove(current, image); err != nil {
		return tagChange{}, err
	}

	change.Pushed = image.Pushed
	change.missingChild, err = w.copyReferences(ctx, m, 0)
	return change, err
}

// completeExisting copies any missing parts of an image that is already tagged in the destination.
func (p *pusher) completeExisting(ctx context.Context, w *walk, m manifest) error {
	m.atDest = true
	if p.Thorough {
		var err error
		m.atDest, err = w.hasManifest(ctx, m.digest)
		if err != nil {
			return err
		}
	}

	return w.copyLoaded(ctx, m, 0)
}

// checkMove returns an error if pointing the destination's tag at the image could replace a newer image.
func (p *pusher) checkMove(current model.Tag, image Image) error {
	switch {
	case p.Replace, current.Digest == "", current.Digest == image.Replaces:
		return nil
	case image.Pushed.IsZero():
		return errors.New("the tag already exists, and the imported image has no date to compare; add --replace to move it")
	case image.Pushed.Before(current.Pushed):
		return errors.New("the tag already points at a newer image; add --replace to move the tag")
	}
	return nil
}

// created returns when an image in the source was built, or the zero time if that is unknown.
func (p *pusher) created(ctx context.Context, r *repository, m manifest) time.Time {
	source := inspect.Source{
		Manifest: func(ctx context.Context, d digest.Digest) (fsm.Parsed, error) {
			child, err := r.load(ctx, Image{Digest: d})
			return child.Parsed, err
		},
		Blob: func(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
			content, _, err := p.from.Blob(ctx, r.name, d)
			return content, err
		},
	}
	return inspect.Created(ctx, source, m.Parsed)
}

// refusesSparse normally lets the destination decide when the index is pushed. A dry run pushes nothing, and so assumes
// that a new sparse index would be refused.
func (p *pusher) refusesSparse(_ *repository, index manifest) bool {
	return p.DryRun && !index.atDest
}
