package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

// pusher is the strategy of Copy. It pushes to the destination as a registry client does.
type pusher struct {
	*blobSender
	to      Destination
	undated sync.Map // For each destination repository, the push time of its undated tags.
}

func (p *pusher) HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	has, err := p.to.HasManifest(ctx, repo, d)
	return has, classify(err)
}

// PushManifest gives all undated tags of a repository the same push time, so that retention doesn't rank them by the
// order of the copy. It takes that time from the first such tag, because this machine's clock may be wrong.
func (p *pusher) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	if first, isKnown := p.undated.Load(repo); isKnown && m.Pushed.IsZero() {
		m.Pushed = first.(time.Time)
	}

	m.Copy = true
	m.Restored = p.Restore
	if err := p.to.PushManifest(ctx, repo, m); err != nil || m.Tag == "" || !m.Pushed.IsZero() {
		return classify(err)
	}

	tags, err := p.to.Tags(ctx, repo)
	for _, tag := range tags {
		if tag.Name == m.Tag {
			p.undated.Store(repo, tag.Pushed)
		}
	}
	return classify(err)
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
		r.newestDestTag = cmp.Or(r.newestDestTag, tag.Name)
	}
	return nil
}

// copyTagged copies everything that a tag's manifest references. The manifest itself is pushed together with the tag,
// which saves one request for each image.
func (p *pusher) copyTagged(ctx context.Context, w *walk, image Image) (tagChange, error) {
	m, err := p.loadTagged(ctx, w.repository, image)
	if err != nil {
		return tagChange{}, err
	}

	m.tag = image.Tag
	w.noteParts(m)

	current := w.destTags[image.Tag]
	change := tagChange{ManifestPush: m.push()}
	change.Tag = image.Tag
	change.Replaces = current.Digest

	if current.Digest == m.digest {
		// An import that continues an earlier one can't tell whether its undated tags are newer than that one's.
		if image.Tag == w.newestDestTag {
			if pushed, _ := p.pushTime(ctx, w.repository, image, m); pushed.IsZero() {
				p.undated.Store(w.destName, current.Pushed)
			}
		}
		return change, p.completeExisting(ctx, w, m)
	}

	// Only an existing tag needs the date in advance. After the copy, the date can be read without using the source.
	if current.Digest != "" {
		image.Pushed, err = p.pushTime(ctx, w.repository, image, m)
		if err != nil {
			return tagChange{}, err
		}
		if err := p.checkMove(current, image); err != nil {
			return tagChange{}, err
		}
		if err := p.checkBuildTimes(ctx, w.repository, current, m); err != nil {
			return tagChange{}, err
		}
	}

	change.missingChild, err = w.copyReferences(ctx, m, 0)
	if err != nil {
		return tagChange{}, err
	}

	change.Pushed, err = p.pushTime(ctx, w.repository, image, m)
	return change, err
}

// loadTagged reads the manifest of a tag. It doesn't download a manifest that an earlier transfer has already tagged.
func (p *pusher) loadTagged(ctx context.Context, r *repository, image Image) (manifest, error) {
	current := r.destTags[image.Tag].Digest
	source, isRegistry := p.from.(*registry)
	if !isRegistry || current == "" {
		return r.load(ctx, image)
	}

	latest, err := source.resolve(ctx, r.name, image.Tag)
	switch {
	case isMissing(err):
		return manifest{}, missingManifest(cmp.Or(string(image.Digest), image.Tag))
	case err != nil:
		return manifest{}, err
	case latest.Body != nil:
		return r.parse(ctx, latest.Digest, latest.MediaType, latest.Body)
	case latest.Digest == current:
		return r.loadDigest(ctx, current, true)
	}
	return r.load(ctx, image)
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
	case p.Replace, current.Digest == image.Replaces:
		return nil
	case image.Pushed.IsZero():
		return errors.New("the tag already exists, and the imported image has no date to compare; add --replace to move it")
	case image.Pushed.Before(current.Pushed):
		return errors.New("the tag already points at a newer image; add --replace to move the tag")
	}
	return nil
}

// checkBuildTimes returns an error if an image from Distribution's directory would replace one that was built later.
// The push times of that source are the times of its files, which are new if the directory has been copied.
func (p *pusher) checkBuildTimes(ctx context.Context, r *repository, current model.Tag, m manifest) error {
	_, isDirectory := p.from.(*distribution)
	stored, isReadable := p.to.(ContentReader)
	if !isDirectory || !isReadable || p.Replace {
		return nil
	}

	imported, err := p.pushTime(ctx, r, Image{}, m)
	if err != nil {
		return err
	}

	if !imported.IsZero() && imported.Before(buildTime(ctx, stored, r.destName, current.Digest)) {
		return errors.New("the tag already points at an image that was built later; add --replace to move the tag")
	}
	return nil
}

// buildTime returns when an image in the destination was built, or the zero time if that can't be read.
func buildTime(ctx context.Context, stored ContentReader, repo string, image digest.Digest) time.Time {
	source := inspect.Source{
		Manifest: func(ctx context.Context, d digest.Digest) (oci.Parsed, error) {
			mediaType, body, err := stored.ReadManifest(ctx, repo, d)
			if err != nil {
				return oci.Parsed{}, err
			}
			return oci.ParseManifest(mediaType, body)
		},
		Blob: func(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
			content, _, err := stored.PullBlob(ctx, repo, d)
			return content, err
		},
	}

	parsed, err := source.Manifest(ctx, image)
	if err != nil {
		return time.Time{}
	}
	return inspect.Created(ctx, source, parsed)
}

// pushTime returns the time to record for a tag: when it was pushed, or else when its image was built, or else the zero
// time. It fails only if a later attempt might find the time.
func (p *pusher) pushTime(ctx context.Context, r *repository, image Image, m manifest) (time.Time, error) {
	if !image.Pushed.IsZero() && !p.ByCreation {
		return image.Pushed, nil
	}

	var readErr error
	source := inspect.Source{
		Manifest: func(ctx context.Context, d digest.Digest) (oci.Parsed, error) {
			child, err := r.loadDigest(ctx, d, true)
			readErr = cmp.Or(err, readErr)
			return child.Parsed, err
		},
		Blob: func(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
			content, err := p.openConfig(ctx, r, d)
			readErr = cmp.Or(err, readErr)
			return content, err
		},
	}

	created := inspect.Created(ctx, source, m.Parsed)
	if isRateLimit(readErr) || isTemporary(readErr) {
		return time.Time{}, readErr
	}
	return created, nil
}

// openConfig opens an image's configuration, in the destination if that spares a request to a registry.
func (p *pusher) openConfig(ctx context.Context, r *repository, d digest.Digest) (io.ReadCloser, error) {
	if r.stored != nil {
		if content, _, err := r.stored.PullBlob(ctx, r.destName, d); err == nil {
			return content, nil
		}
	}

	content, _, err := p.from.Blob(ctx, r.name, d)
	return content, err
}
