package images

import (
	"bufio"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// maxTextBytes is the size of the largest layer that is read to prove that a manifest isn't a runnable image.
const maxTextBytes = 64 << 20

// isAttachment reports whether a manifest is attached to another manifest and can't be run as a container. Such
// manifests are exempt from signature policies: clients need signatures and other attachments to verify an image, and
// attachments aren't signed themselves.
//
// The content has to be inspected, because names and media types prove nothing. Docker and Podman run an image even if
// it has a subject, and Podman unpacks a layer even if it has the media type of a signature.
func (c *check) isAttachment(ctx context.Context, d digest.Digest) (bool, error) {
	if err := c.awaitTurn(ctx); err != nil {
		return false, err
	}
	defer c.endTurn()

	manifest, mediaType, err := c.readManifest(ctx, d)
	if err != nil {
		return false, IgnoreUnknown(err)
	}
	if manifest.Subject.Digest == "" && !c.hasAttachmentTag(d) {
		return false, nil
	}

	if mediaType != oci.TypeOCIIndex {
		return c.cannotRun(ctx, d)
	}

	// Some clients list the referrers of an image in an index. Check every entry, so that an index of runnable images
	// can't pass as such a list. A missing entry proves nothing, because a client may already have it from elsewhere.
	for _, entry := range manifest.Manifests {
		if inert, err := c.cannotRun(ctx, entry.Digest); !inert {
			return false, err
		}
	}
	return true, nil
}

// hasAttachmentTag reports whether a manifest has a tag such as sha256-….sig.
func (c *check) hasAttachmentTag(d digest.Digest) bool {
	tags, _ := c.state.TagsOf(c.repo, d, MaxSignatures) // After an error, the manifest just isn't exempt.
	return slices.ContainsFunc(tags, inspect.IsAttachmentTag)
}

// cannotRun reports whether a manifest is certain not to be a runnable image. It caches the result.
func (c *check) cannotRun(ctx context.Context, d digest.Digest) (bool, error) {
	key := resultKey{manifest: d}
	if inert, ok := c.results.Get(key); ok {
		return inert, nil
	}

	manifest, mediaType, err := c.readManifest(ctx, d)
	if err != nil {
		return false, IgnoreUnknown(err)
	}
	if mediaType != oci.TypeOCIManifest && mediaType != oci.TypeDockerManifest {
		return false, nil
	}

	inert, err := c.hasInertContent(ctx, manifest, mediaType)
	if err != nil {
		return false, IgnoreUnknown(err)
	}

	c.results.Add(key, inert)
	return inert, nil
}

// hasInertContent reports whether a manifest has no image configuration, or has only a placeholder configuration and
// JSON layers. The second test is needed because cosign 2 and BuildKit give their attachments an image configuration.
func (c *check) hasInertContent(ctx context.Context, manifest inspect.Manifest, mediaType string) (bool, error) {
	// In a Docker manifest, Podman treats any configuration as an image configuration, so only the layers count there.
	if mediaType == oci.TypeOCIManifest {
		notAnImage, err := c.isNonImageConfig(ctx, manifest.Config)
		if err != nil {
			return false, err
		}
		if notAnImage {
			return true, nil
		}
	}

	if isJSON, err := c.areJSON(ctx, manifest.Layers); !isJSON {
		return false, err
	}
	return c.hasPlaceholderConfig(ctx, manifest)
}

// hasPlaceholderConfig reports whether a manifest has neither a command nor any files besides its own layers. Harmless
// layers alone prove nothing, because a runtime doesn't fetch a layer if it already has the one that the configuration
// names.
func (c *check) hasPlaceholderConfig(ctx context.Context, manifest inspect.Manifest) (bool, error) {
	var layers []digest.Digest
	for _, layer := range manifest.Layers {
		if namesOtherContent(layer) {
			return false, nil
		}
		layers = append(layers, layer.Digest)
	}

	config, err := c.readBlob(ctx, manifest.Config.Digest)
	if err != nil {
		return false, err
	}
	return inspect.IsPlaceholder(config, layers), nil
}

// namesOtherContent reports whether a layer has the annotations of lazy or partial pulls, by which containerd's
// snapshotters and Podman can look up its files without using its digest.
func namesOtherContent(layer oci.Descriptor) bool {
	for name := range layer.Annotations {
		if strings.HasPrefix(name, "containerd.io/snapshot") || strings.HasPrefix(name, "io.github.containers.") {
			return true
		}
	}
	return false
}

// isNonImageConfig reports whether both the media type and the content of a configuration rule out a container image.
func (c *check) isNonImageConfig(ctx context.Context, config oci.Descriptor) (bool, error) {
	if inspect.MayBeImageConfig(config.MediaType) {
		return false, nil
	}

	data, err := c.readBlob(ctx, config.Digest)
	if err != nil {
		return false, err
	}
	return !inspect.HasRootFS(data), nil
}

// areJSON reports whether all layers look like JSON objects.
func (c *check) areJSON(ctx context.Context, layers []oci.Descriptor) (bool, error) {
	for _, layer := range layers {
		if isJSON, err := c.isJSON(ctx, layer.Digest); !isJSON {
			return false, err
		}
	}
	return true, nil
}

// isJSON reports whether a layer looks like a JSON object. It caches the result, because manifests can repeat a layer.
func (c *check) isJSON(ctx context.Context, d digest.Digest) (bool, error) {
	key := resultKey{subject: d}
	if isJSON, ok := c.results.Get(key); ok {
		return isJSON, nil
	}

	content, err := c.openBlob(ctx, d, maxTextBytes, 1)
	if err != nil {
		return false, err
	}
	defer func() { _ = content.Close() }()

	isJSON, err := scanJSON(content)
	if err != nil {
		return false, unreadable(d, err)
	}

	c.results.Add(key, isJSON)
	return isJSON, nil
}

// scanJSON reports whether a layer begins with a brace and contains no control characters other than white space. Such
// a layer isn't compressed and holds no executable. Unlike a JSON parser, the scan needs no memory for long strings.
func scanJSON(layer io.Reader) (bool, error) {
	reader := bufio.NewReader(layer)

	for isFirst := true; ; isFirst = false {
		b, err := reader.ReadByte()
		if err == io.EOF {
			return true, nil
		}
		if err != nil {
			return false, err
		}

		isWrongStart := isFirst && b != '{'
		isControl := b < ' ' && b != '\t' && b != '\n' && b != '\r'
		if isWrongStart || isControl {
			return false, nil
		}
	}
}
