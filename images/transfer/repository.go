package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/pattern"
)

const (
	// tagBatch is how many images of a repository are copied before their tags are set, in the order of their age.
	tagBatch = 100
	// maxHeld is the size of the largest manifest that stays in memory until its tag is set.
	maxHeld = 64 << 10
)

// repository copies one repository.
type repository struct {
	*copier
	name, destName string   // in the source and at the destination
	patterns       []string // of the selected tags
	selected       []Image
	attached       []Image // referrers and tags such as sha256-….sig

	*contents // only during copyAll
}

// contents is what a copy knows about a repository of the destination.
type contents struct {
	tags      map[string]model.Tag
	manifests memo[error]
	linked    memo[error]    // blobs
	whole     memo[struct{}] // manifests with all their parts; their referrers are being copied
}

func (r *repository) list(ctx context.Context) (err error) {
	if r.destName, err = r.rename(r.name); err != nil {
		return err
	}
	all, err := r.from.Images(ctx, r.name)
	if err != nil {
		return err
	}
	for _, i := range all {
		if i.subject() != "" {
			r.attached = append(r.attached, i)
		} else if pattern.MatchTag(i.Tag, r.patterns...) {
			r.selected = append(r.selected, i)
		}
	}
	if _, isBundle := r.from.(*bundle); len(r.selected) == 0 && !r.selectsAll() && !isBundle {
		r.attached = nil // only a bundle has signatures without their images
	}
	// Tags without a time get the present one, so they come last.
	slices.SortStableFunc(r.selected, func(a, b Image) int { return compareAge(a.Pushed, b.Pushed) })
	r.update(func(s *Result) {
		count := len(r.selected) + len(r.attached)
		s.Repositories += min(count, 1)
		if s.Images += count; s.Images > maxImages {
			r.stop(fmt.Errorf("the source has more than %d tags; select some of them with a pattern", maxImages))
		}
	})
	return nil
}

func (r *repository) selectsAll() bool { return slices.Contains(r.patterns, "*") }

// compareAge orders older times first. The zero time stands for now.
func compareAge(a, b time.Time) int {
	if a.IsZero() || b.IsZero() {
		return b.Compare(a)
	}
	return a.Compare(b)
}

// copyAll copies the images, and then what is attached to them.
func (r *repository) copyAll(ctx context.Context) {
	if len(r.selected)+len(r.attached) == 0 {
		return
	}
	tags, err := r.to.Tags(ctx, r.destName)
	if err = classify(err); statusOf(err) == http.StatusForbidden { // the refusal names only the right pull
		err = fmt.Errorf("you need the right push on %s; `pier access grant` gives it", r.destName)
	}
	if err != nil {
		r.fail(ctx, cmp.Or(r.name, r.destName), err)
		r.skip(len(r.selected) + len(r.attached))
		return
	}
	r.contents = &contents{tags: make(map[string]model.Tag)}
	defer func() { r.contents = nil }()
	for _, t := range tags {
		r.tags[t.Name] = t
	}
	for next := r.selected; ; {
		for batch := range slices.Chunk(next, tagBatch) {
			r.copyBatch(ctx, batch)
		}
		next = nil
		r.attached = slices.DeleteFunc(r.attached, func(i Image) bool {
			wanted := r.wants(ctx, i.subject())
			if wanted {
				next = append(next, i)
			}
			return wanted
		})
		if len(next) == 0 {
			break
		}
	}
	r.skip(len(r.attached))
}

// wants reports whether what is attached to an image is selected: with all tags, or if the destination has the image.
func (r *repository) wants(ctx context.Context, subject digest.Digest) bool {
	if r.selectsAll() || r.whole.has(subject) {
		return true
	}
	there, err := r.hasManifest(ctx, subject)
	return there || err != nil // the copy reports the error
}

func (r *repository) skip(images int) { r.update(func(s *Result) { s.Images -= images }) }

// copyBatch copies images at the same time, and then sets their tags one by one. That order decides the age of tags
// with equal times.
func (r *repository) copyBatch(ctx context.Context, batch []Image) {
	pending := make([]model.ManifestPush, len(batch))
	var work sync.WaitGroup
	for n, i := range batch {
		if r.images.Acquire(ctx, 1) != nil {
			break
		}
		work.Go(func() {
			defer r.images.Release(1)
			r.update(func(s *Result) { s.Begun++ })
			var err error
			pending[n], err = r.copyImage(ctx, i)
			r.fail(ctx, i.nameIn(cmp.Or(r.name, r.destName)), err)
			r.update(func(s *Result) { s.Done++ })
		})
	}
	work.Wait()
	for _, p := range pending {
		if p.Tag != "" && ctx.Err() == nil {
			r.fail(ctx, Image{Tag: p.Tag}.nameIn(cmp.Or(r.name, r.destName)), r.setTag(ctx, p))
		}
	}
}

// copyImage copies all that an image references, and its referrers. It returns the push that sets the image's tag, or
// one without a tag if there is nothing to set.
func (r *repository) copyImage(ctx context.Context, i Image) (none model.ManifestPush, err error) {
	if i.Err != nil {
		return none, i.Err
	}
	w := &walk{repository: r}
	defer w.copyReferrers(ctx)
	if i.Tag == "" {
		return none, w.copyManifest(ctx, i.Digest, 0)
	}
	m, err := r.load(ctx, i)
	if err != nil {
		return none, err
	}
	there := r.tags[i.Tag]
	if there.Digest == m.digest {
		if err = w.copyLoaded(ctx, m, true, 0); err == nil {
			r.update(func(s *Result) { s.Unchanged++ })
		}
		return none, err
	}
	if i.Pushed.IsZero() || r.ByCreation {
		i.Pushed = r.created(ctx, m, 0)
	}
	switch {
	case r.Replace || there.Digest == i.Replaces || there.Digest == "":
	case i.Pushed.IsZero():
		return none, errors.New("another image has this tag here, and this one has no date; add --replace to move the tag")
	case i.Pushed.Before(there.Pushed):
		return none, errors.New("a newer image has this tag here; add --replace to move the tag")
	}
	if err := w.copyParts(ctx, m, false, 0); err != nil {
		return none, err
	}
	push := m.push()
	push.Tag, push.Pushed, push.Replaces = i.Tag, i.Pushed, there.Digest
	if w.lacking != nil { // only the destination can tell whether it takes the image
		return none, w.explain(r.setTag(ctx, push))
	}
	if len(push.Body) > maxHeld {
		push.Body = nil
	}
	return push, nil
}

func (m manifest) push() model.ManifestPush {
	return model.ManifestPush{MediaType: m.MediaType, Digest: m.digest, Body: m.body}
}

func (r *repository) setTag(ctx context.Context, p model.ManifestPush) error {
	if p.Body == nil {
		m, err := r.load(ctx, Image{Digest: p.Digest})
		if p.Body = m.body; err != nil {
			return err
		}
	}
	if err := r.pushManifest(ctx, p); err != nil {
		return err
	}
	r.update(func(s *Result) {
		if p.Replaces == "" {
			s.Added++
		} else {
			s.Moved++
		}
	})
	return nil
}

func (r *repository) pushManifest(ctx context.Context, p model.ManifestPush) error {
	if r.DryRun {
		return nil
	}
	return classify(r.to.PushManifest(ctx, r.destName, p))
}

// load reads a manifest of the source, by its digest if the image has one.
func (r *repository) load(ctx context.Context, i Image) (manifest, error) {
	if _, err := fsm.ParseTag(i.Tag); err != nil && i.Tag != "" {
		return manifest{}, err
	}
	if _, err := fsm.ParseDigest(string(i.Digest)); err != nil && (i.Digest != "" || i.Tag == "") {
		return manifest{}, err
	}
	reference := cmp.Or(string(i.Digest), i.Tag)
	mediaType, body, err := r.from.Manifest(ctx, r.name, reference)
	if isMissing(err) {
		err = missingError("the manifest " + reference)
	}
	if err != nil {
		return manifest{}, err
	}
	return parseManifest(i.Digest, mediaType, body)
}

func (r *repository) hasManifest(ctx context.Context, d digest.Digest) (bool, error) {
	if _, err := fsm.ParseDigest(string(d)); err != nil {
		return false, err
	}
	has, err := r.to.HasManifest(ctx, r.destName, d)
	return has, classify(err)
}
