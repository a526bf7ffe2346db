package images

import (
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

const (
	// maxEarlierImages limits the result of EarlierImages.
	maxEarlierImages = 1000
	// maxEarlierMoves is how many entries of each tag's history EarlierImages reads.
	maxEarlierMoves = 100
)

// Earlier lists the other images that the tags of an image have pointed at.
type Earlier struct {
	Digests []digest.Digest
	// Incomplete reports that the search has stopped at a limit, so that there may be more.
	Incomplete bool
}

// EarlierImages finds the images that a purge of the image d leaves, although one of its tags once pointed at them.
// Only callers that may push must see the result. EarlierImages fails only if the state can't be read.
func (c *Catalog) EarlierImages(repo oci.Repo, d digest.Digest) (Earlier, error) {
	tags, err := c.purgedTags(repo, d)
	if err != nil || len(tags) == 0 {
		return Earlier{}, err
	}

	// The histories also know the images that have other tags or are in the trash, but they are trimmed.
	inHistory, err := c.imagesInHistory(repo, tags)
	if err != nil {
		return Earlier{}, err
	}

	earlier, err := c.untaggedFrom(repo, tags)
	if err != nil {
		return Earlier{}, err
	}

	isSeen := map[digest.Digest]bool{d: true}
	earlier.Digests = slices.DeleteFunc(append(inHistory, earlier.Digests...), func(other digest.Digest) bool {
		isRepeated := isSeen[other]
		isSeen[other] = true
		return isRepeated
	})

	earlier = c.Remaining(repo, earlier)
	if len(earlier.Digests) > maxEarlierImages {
		return Earlier{Digests: earlier.Digests[:maxEarlierImages], Incomplete: true}, nil
	}
	return earlier, nil
}

// Remaining leaves out the images that are neither in the repository nor in its trash.
func (c *Catalog) Remaining(repo oci.Repo, earlier Earlier) Earlier {
	earlier.Digests = slices.DeleteFunc(slices.Clone(earlier.Digests), func(d digest.Digest) bool {
		_, err := c.state.KeptUntil(repo, d)
		return errors.Is(err, fsm.ErrManifestUnknown)
	})
	return earlier
}

// purgedTags returns the tags of an image, or else one of its tags in the trash.
func (c *Catalog) purgedTags(repo oci.Repo, d digest.Digest) ([]oci.Tag, error) {
	tags, err := c.state.TagsOf(repo, d, maxNames)
	if err != nil || len(tags) > 0 {
		return tags, IgnoreUnknown(err)
	}

	short, err := fsm.ParseShortDigest(d.String())
	if err != nil {
		return nil, err
	}

	trashed, err := c.state.TrashedImages(repo, short)
	for _, entry := range trashed {
		if entry.Tag != "" {
			tags = append(tags, entry.Tag)
		}
	}
	return tags, IgnoreUnknown(err)
}

// imagesInHistory returns the images that the tags have recently pointed at, apart from their current ones.
func (c *Catalog) imagesInHistory(repo oci.Repo, tags []oci.Tag) ([]digest.Digest, error) {
	var found []digest.Digest

	for _, tag := range tags {
		moves, err := c.state.History(repo, tag, maxEarlierMoves)
		if err != nil {
			return nil, err
		}

		for _, move := range moves {
			if move.Digest != "" && move.Digest != moves[0].Digest {
				found = append(found, move.Digest)
			}
		}
	}
	return found, nil
}

// untaggedFrom searches the most recently untagged images for those whose last tag was one of the given ones.
func (c *Catalog) untaggedFrom(repo oci.Repo, tags []oci.Tag) (Earlier, error) {
	recent, next, err := c.state.UntaggedByTime(repo, "", maxScannedManifests)

	found := Earlier{Incomplete: next != ""}
	for _, image := range recent {
		if slices.Contains(tags, image.FormerTag) {
			found.Digests = append(found.Digests, image.Digest)
		}
	}
	return found, err
}
