package images

import (
	"bufio"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/oci"
)

// maxTextBytes limits the total size of the layers that are scanned to prove that a manifest isn't a runnable image.
const maxTextBytes = 64 << 20

// isAttachment reports whether a manifest is attached to another manifest and can't be run as a container. Such
// manifests are exempt from signature policies: clients need signatures and other attachments to verify an image, and
// attachments aren't signed themselves.
//
// The content has to be inspected, because names and media types prove nothing. Docker and Podman run an image even if
// it has a subject, and Podman unpacks a layer even if it has the media type of a signature.
func (c *check) isAttachment(ctx context.Context, d digest.Digest) (bool, error) {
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
	// can't pass as such a list.
	for _, entry := range manifest.Manifests {
		_, err := c.state.StatManifest(c.repo, entry.Digest)
		availableElsewhere := c.upstream != nil || entry.Data != "" || len(entry.URLs) > 0
		if IsUnknown(err) && !availableElsewhere {
			continue // The referrer was deleted, and a client has no other way to get it.
		}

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

// inertTimeout limits how long isInert waits for content from other nodes.
const inertTimeout = 5 * time.Second

// isInert is cannotRun for stored content. It returns false if that content can't be read now.
func (s *Signatures) isInert(repo oci.Repo, d digest.Digest) bool {
	ctx, cancel := context.WithTimeout(context.Background(), inertTimeout)
	defer cancel()

	inert, _ := s.newCheck(propose.Internal("a check of an artifact"), repo, nil).cannotRun(ctx, d)
	return inert
}

// cannotRun reports whether a manifest is certain not to be a runnable image. It caches the result, and reports false
// once the check has made maxReads reads.
func (c *check) cannotRun(ctx context.Context, d digest.Digest) (bool, error) {
	key := resultKey{manifest: d}
	if inert, ok := c.results.Get(key); ok {
		return inert, nil
	}

	c.reads++
	if c.reads > maxReads {
		return false, nil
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

// imageConfigTypes are the media types that Docker accepts for the configuration of an image, in addition to Docker's
// own media types.
var imageConfigTypes = []string{
	"application/vnd.oci.image.config.v1+json", "application/octet-stream", "application/json", "text/html", "",
}

// isNonImageConfig reports whether both the media type and the content of a configuration rule out a container image.
func (c *check) isNonImageConfig(ctx context.Context, config oci.Descriptor) (bool, error) {
	if slices.Contains(imageConfigTypes, config.MediaType) || strings.Contains(config.MediaType, "vnd.docker.") {
		return false, nil
	}

	data, err := c.readBlob(ctx, config.Digest)
	if err != nil {
		return false, err
	}
	return !inspect.HasRootFS(data), nil
}

// areJSON reports whether all layers look like JSON objects. It reads at most maxTextBytes in total.
func (c *check) areJSON(ctx context.Context, layers []oci.Descriptor) (bool, error) {
	if len(layers) > maxBundles {
		return false, nil
	}

	bytesLeft := int64(maxTextBytes)
	for _, layer := range layers {
		content, err := c.openBlob(ctx, layer.Digest, bytesLeft)
		if err != nil {
			return false, err
		}

		size, isJSON, err := scanJSON(content)
		_ = content.Close()
		if err != nil {
			return false, unreadable(layer.Digest, err)
		}
		if !isJSON {
			return false, nil
		}

		bytesLeft -= size
	}
	return true, nil
}

// scanJSON reports whether a layer begins with a brace and contains no control characters other than white space. Such
// a layer isn't compressed and holds no executable. Unlike a JSON parser, the scan needs no memory for long strings.
func scanJSON(layer io.Reader) (size int64, ok bool, err error) {
	reader := bufio.NewReader(layer)

	for {
		b, err := reader.ReadByte()
		if err == io.EOF {
			return size, true, nil
		}
		if err != nil {
			return size, false, err
		}

		isWrongStart := size == 0 && b != '{'
		isControl := b < ' ' && b != '\t' && b != '\n' && b != '\r'
		if isWrongStart || isControl {
			return size, false, nil
		}

		size++
	}
}
