package transfer

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

// ManifestSource lists images and reads their manifests. It must be safe for concurrent use, and return an error that
// matches fs.ErrNotExist for anything that it lacks. The transfer validates all names, digests and bytes.
type ManifestSource interface {
	// Repositories lists all repositories, in any order.
	Repositories(ctx context.Context) ([]string, error)
	// Images lists the images of a repository. If two images have the same time, the later entry counts as newer.
	Images(ctx context.Context, repo string) ([]Image, error)
	// Manifest reads a manifest by digest. Copy passes a tag instead if Images gave no digest. The media type may be
	// empty.
	Manifest(ctx context.Context, repo, reference string) (mediaType string, body []byte, err error)
	// Referrers lists the manifests that have the subject d. It may omit those that Images lists. It omits those
	// that don't pass an oci.ReferrerFilter.
	Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error)
}

// Source is a ManifestSource that also provides the blobs, as Copy requires.
type Source interface {
	ManifestSource
	// Blob opens a blob, and returns its size in bytes, or -1 if that is unknown.
	Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error)
}

// BlobChecker is implemented by a Source that can check for a blob without opening it.
type BlobChecker interface {
	// CheckBlob returns nil if the repository has the blob, and an error that matches fs.ErrNotExist if it doesn't.
	CheckBlob(ctx context.Context, repo string, d digest.Digest) error
}

// ManifestParser is implemented by a ManifestSource that has to limit the memory used for parsing, as a node does. The
// transfer then uses these methods for all parsing of the source's manifests.
type ManifestParser interface {
	// ParseManifest does the work of oci.ParseManifest.
	ParseManifest(ctx context.Context, repo, mediaType string, body []byte) (oci.Parsed, error)
	// SelectPlatforms does the work of the function with that name.
	SelectPlatforms(
		ctx context.Context, index []byte, platforms []string,
	) (excluded map[digest.Digest]bool, matched []string, err error)
}

// defaultParser is a ManifestParser without a memory limit.
type defaultParser struct{}

func (defaultParser) ParseManifest(_ context.Context, _, mediaType string, body []byte) (oci.Parsed, error) {
	return oci.ParseManifest(mediaType, body)
}

func (defaultParser) SelectPlatforms(
	_ context.Context, index []byte, platforms []string,
) (map[digest.Digest]bool, []string, error) {
	excluded, matched := SelectPlatforms(index, platforms)
	return excluded, matched, nil
}

// SelectPlatforms returns the results of inspect.Manifest.Excluded and Matched for an index. If the index doesn't
// decode, no entry is known to be for another platform, so all of them are copied.
func SelectPlatforms(index []byte, platforms []string) (excluded map[digest.Digest]bool, matched []string) {
	decoded, err := inspect.DecodeManifest(index)
	if err != nil {
		return nil, nil
	}
	return decoded.Excluded(platforms), decoded.Matched(platforms)
}

func parserOf(source ManifestSource) ManifestParser {
	if parser, ok := source.(ManifestParser); ok {
		return parser
	}
	return defaultParser{}
}

// Image is a tag or an untagged manifest in a source. Bundles store it as JSON.
type Image struct {
	Tag    string        `json:"tag,omitempty"`
	Digest digest.Digest `json:"digest"`
	// Pushed is when the tag was pushed. If it is zero, the tag gets the creation time of its image.
	Pushed time.Time `json:"pushed,omitzero"`
	// Replaces is the tag's previous image. If the destination's tag still points at that image, the tag is moved
	// without comparing push times.
	Replaces digest.Digest `json:"replaces,omitempty"`
	// Subject is set for an untagged referrer.
	Subject digest.Digest `json:"subject,omitempty"`
	// Expires leaves an untagged manifest to the rules of the destination. Other untagged images are pinned.
	Expires bool `json:"expires,omitempty"`
	// Origin says how an untagged manifest became untagged. Only a Pier registry and its backups know that.
	Origin model.Origin `json:"-"`
	// Size is the size of the image with its layers, in bytes. Only a Listing knows it.
	Size int64 `json:"-"`
	// Err explains why the source can't read this tag.
	Err error `json:"-"`

	discovered bool // The image comes from an UntaggedLister.
	// wasTagged is true if the source directory records that a tag has pointed to the image.
	wasTagged       bool
	onlyWithSubject bool // The attachment is wanted only if its subject is copied.
}

// check returns an error unless the image has a valid tag, a valid digest, or both.
func (i Image) check() error {
	if i.Tag != "" {
		if _, err := oci.ParseTag(i.Tag); err != nil {
			return err
		}
		if i.Digest == "" {
			return nil
		}
	}

	_, err := oci.ParseDigest(string(i.Digest))
	return err
}

// nameIn returns the image's name as REPOSITORY:TAG or REPOSITORY@DIGEST, and truncates overlong parts.
func (i Image) nameIn(repo string) string {
	if i.Tag == "" {
		return fmt.Sprintf("%.255s@%.135s", repo, i.Digest)
	}
	return fmt.Sprintf("%.255s:%.128s", repo, i.Tag)
}

// IsAttachment reports whether the image is a referrer, or has a tag such as sha256-….sig.
func (i Image) IsAttachment() bool { return i.subject() != "" }

// subject returns the image to which a referrer or a tag such as sha256-….sig is attached, or "" for other images.
func (i Image) subject() digest.Digest {
	if d, attached := fsm.SubjectOfTag(oci.Tag(i.Tag)); attached {
		return d
	}
	return i.Subject
}

// ImagesOfTags converts a registry's tag list to a result for ManifestSource.Images. Such a list doesn't say when the
// tags were pushed, so they are ordered by version.
func ImagesOfTags(tags []oci.Tag) []Image {
	images := make([]Image, len(tags))
	for i, tag := range tags {
		images[i].Tag = string(tag)
	}

	sortByVersion(images)
	return images
}

// sortByVersion guesses the order in which tags were pushed: first the versions in ascending order, then other tags
// such as latest, and finally the attachment tags.
func sortByVersion(images []Image) {
	const (
		versionRank = iota
		otherRank
		attachmentRank
	)

	rank := func(tag oci.Tag) (oci.Version, int) {
		if version, ok := oci.ParseVersion(tag); ok {
			return version, versionRank
		}
		if inspect.IsAttachmentTag(tag) {
			return oci.Version{}, attachmentRank
		}
		return oci.Version{}, otherRank
	}

	slices.SortStableFunc(images, func(a, b Image) int {
		versionA, rankA := rank(oci.Tag(a.Tag))
		versionB, rankB := rank(oci.Tag(b.Tag))
		if rankA == versionRank && rankB == versionRank {
			return versionA.Compare(versionB)
		}
		return cmp.Compare(rankA, rankB)
	})
}

// manifest is a manifest from the source that has been verified against its digest.
type manifest struct {
	oci.Parsed
	digest digest.Digest
	body   []byte
	tag    string // the tag by which the manifest was found, if any
	atDest bool   // The destination is known to have the manifest.
}

// parse verifies and parses a manifest. If d is empty, the digest is computed from the body.
func (r *repository) parse(ctx context.Context, d digest.Digest, mediaType string, body []byte) (manifest, error) {
	if d == "" {
		d = digest.FromBytes(body)
	} else if d.Algorithm().FromBytes(body) != d {
		return manifest{}, fmt.Errorf("the source has wrong bytes for the manifest %s", d)
	}

	parsed, err := parserOf(r.from).ParseManifest(ctx, r.name, mediaType, body)
	if err != nil {
		return manifest{}, err
	}
	return manifest{Parsed: parsed, digest: d, body: body}, nil
}

// push returns the request that stores the manifest without a tag.
func (m manifest) push() model.ManifestPush {
	return model.ManifestPush{MediaType: m.MediaType, Digest: m.digest, Body: m.body}
}
