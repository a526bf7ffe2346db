package images

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// Clients need signatures and other attachments to verify an image, and those aren't signed themselves. A signature
// policy therefore exempts an attachment, but only if its content proves it to be a document; see inspect.Format.
// Whatever can't be read or understood isn't exempt. Tags, subjects and declared types only narrow this rule.

// maxTextBytes is the size of the largest layer that is read to prove that it is a document.
const maxTextBytes = 64 << 20

// exemption is the result of checking whether a manifest needs no signature.
type exemption int

const (
	notAttached      exemption = iota // The manifest doesn't claim to be an attachment.
	notADocument                      // It does, but its content isn't proven to be a document.
	attachedDocument                  // It is an attached document.
)

// exemptionOf decides whether the manifest d needs no signature. It fails if content can't be read now, and returns
// inspect.ErrBudget if there is too much of it.
func (c *check) exemptionOf(ctx context.Context, d digest.Digest) (exemption, error) {
	if err := c.awaitTurn(ctx); err != nil {
		return notAttached, err
	}
	defer c.endTurn()

	_, subject, err := c.state.ReferencesOf(c.repo, d)
	if err != nil {
		return notAttached, IgnoreUnknown(err)
	}

	tags, err := c.state.TagsOf(c.repo, d, MaxSignatures)
	if err != nil {
		return notAttached, err
	}
	if subject == "" && !slices.ContainsFunc(tags, inspect.IsDigestTag) {
		return notAttached, nil
	}

	isProven, err := c.isDocument(ctx, d)
	if !isProven && err == nil && slices.ContainsFunc(tags, isFallbackTag) {
		isProven, err = c.listsOnlyDocuments(ctx, d)
	}

	switch {
	case isProven:
		return attachedDocument, nil
	case subject == "" && !slices.ContainsFunc(tags, inspect.IsAttachmentTag):
		return notAttached, ignoreUnproven(err) // A tag such as sha256-….imgpkg names an ordinary image.
	}
	return notADocument, ignoreUnproven(err)
}

// isFallbackTag reports whether a tag is the one under which clients without the referrers API list an image's
// attachments. It is named after the image's digest, and has no suffix.
func isFallbackTag(tag oci.Tag) bool {
	subject, ok := fsm.SubjectOfTag(tag)
	return ok && len(tag) == len(subject)
}

// ignoreUnproven drops the errors for content that is missing or can't be understood. Such content proves nothing, and
// trying again wouldn't help.
func ignoreUnproven(err error) error {
	if errors.Is(err, inspect.ErrUnreadable) {
		return nil
	}
	return IgnoreUnknown(err)
}

// listsOnlyDocuments reports whether the manifest d is an index whose entries are all stored, and are all documents. A
// missing entry proves nothing, because a client may already have it from elsewhere.
func (c *check) listsOnlyDocuments(ctx context.Context, d digest.Digest) (bool, error) {
	index, mediaType, err := c.readManifest(ctx, d)
	if err != nil || mediaType != oci.TypeOCIIndex || index.Config.Digest != "" {
		return false, err
	}

	for _, entry := range index.Manifests {
		// Clients interpret an entry by the type that the index gives it.
		info, err := c.inspection.Stat(entry.Digest)
		if err != nil || info.MediaType != entry.MediaType {
			return false, err
		}

		if isDocument, err := c.isDocument(ctx, entry.Digest); !isDocument {
			return false, err
		}
		c.inspection.Refund()
	}
	return true, nil
}

// isDocument reports whether the manifest d is proven to hold nothing but documents. It caches the result.
func (c *check) isDocument(ctx context.Context, d digest.Digest) (bool, error) {
	info, err := c.inspection.Stat(d)
	if err != nil || !inspect.IsImageManifest(info.MediaType) {
		return false, err
	}

	key := documentKey{manifest: d, mediaType: info.MediaType}
	if isDocument, ok := c.documents.Get(key); ok {
		return isDocument, nil
	}

	manifest, mediaType, err := c.readManifest(ctx, d)
	if err != nil {
		return false, err
	}

	isDocument, err := c.isNoImage(ctx, manifest, mediaType, inspect.FormatDocument)
	if err != nil {
		return false, err
	}

	c.documents.Add(key, isDocument)
	return isDocument, nil
}

// documentKey identifies a cached result of isDocument. Repositories can store the same bytes with different types.
type documentKey struct {
	manifest  digest.Digest
	mediaType string
}

// isNoImage reports whether a manifest is proven not to be a container image, and all its layers have at least the
// given format.
func (c *check) isNoImage(
	ctx context.Context, manifest inspect.Manifest, mediaType string, atLeast inspect.Format,
) (bool, error) {
	config, err := c.readBlob(ctx, manifest.Config.Digest)
	if err != nil {
		return false, err
	}

	needed, ok := manifest.LayerFormat(mediaType, config)
	needed = max(needed, atLeast)
	if !ok || needed == inspect.FormatUnknown {
		return ok, nil
	}

	for _, layer := range manifest.Layers {
		if format, err := c.formatOf(ctx, layer.Digest); format < needed {
			return false, err
		}
		c.inspection.Refund()
	}
	return true, nil
}

// formatOf reads a layer, and returns its format. It caches the result, because manifests can repeat a layer.
func (c *check) formatOf(ctx context.Context, d digest.Digest) (inspect.Format, error) {
	if format, ok := c.formats.Get(d); ok {
		return format, nil
	}

	content, err := c.openBlob(ctx, d, maxTextBytes, 1)
	if err != nil {
		return inspect.FormatUnknown, err
	}
	defer func() { _ = content.Close() }()

	format, err := inspect.ReadFormat(content)
	if err != nil {
		return inspect.FormatUnknown, unreadable(d, err)
	}

	c.formats.Add(d, format)
	return format, nil
}
