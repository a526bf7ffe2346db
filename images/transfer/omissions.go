package transfer

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/internal/model"
)

// omission is a reason for leaving an image out that isn't a failure. Each repository gets one note for each reason.
type omission string

func (o omission) Error() string { return string(o) }

const errOtherPlatforms omission = "images that have none of the selected platforms were left out"

// ErrNotCached is the Image.Err for an image whose layers a pull-through cache has evicted, or has never fetched. The
// image is reported in a note, and not as a failure.
const ErrNotCached omission = "untagged images whose layers weren't cached were left out"

// omit remembers an image for reportOmitted.
func (r *repository) omit(image string, reason omission) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.omitted == nil {
		r.omitted = make(map[omission][]string)
	}
	r.omitted[reason] = append(r.omitted[reason], image)
}

// reportOmitted adds the notes about omitted images. Call it after all work in the repository has ended.
func (r *repository) reportOmitted() {
	// A sync run stores its notes in the replicated state, so they have to be short.
	const examples = 3

	for reason, images := range r.omitted {
		slices.Sort(images)
		r.note(r.displayName(), fmt.Sprintf("%s: %s", reason, nameSome(images, examples)))
	}
	r.omitted = nil
}

// nameSome joins up to limit names of images, and gives their number if there are more.
func nameSome(images []string, limit int) string {
	if len(images) <= limit {
		return strings.Join(images, ", ")
	}
	return fmt.Sprintf("%d images, including %s", len(images), strings.Join(images[:limit], ", "))
}

// isUnlisted reports whether an error from an UntaggedLister means that the source doesn't reveal untagged images.
func isUnlisted(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, model.ErrUntaggedWithheld)
}

// noteUnlisted notes that untagged images may be missing, after an error for which isUnlisted is true.
func (c *copier) noteUnlisted(err error) {
	reason := "the source doesn't list untagged images"
	if errors.Is(err, model.ErrUntaggedWithheld) {
		reason = err.Error()
	}

	if len(c.selection.Digests) > 0 {
		c.note("", reason+", so only those that you named were looked for")
		return
	}
	c.note("", reason+", so none were looked for; if deployments pin images by digest, name them with --digests")
}

func (r *repository) noteSkippedUntagged(count int) {
	text := fmt.Sprintf("untagged images were left out (%d)", count)
	if len(r.selection.Digests) == 0 {
		text += "; name any that you need with --digests"
	}
	r.note(r.displayName(), text)
}

// noteWithoutImages notes a repository in which the source lists no image. It may still hold the signatures of images
// in other repositories, as it does with COSIGN_REPOSITORY, but nothing leads to those.
func (r *repository) noteWithoutImages() {
	if _, isLister := r.from.(UntaggedLister); isLister && r.selectsAllTags() {
		r.note(r.displayName(), "the repository has no tags, so it was left out, "+
			"with any signatures that it holds for other repositories")
	}
}
