package images

import (
	"bufio"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
)

// maxTextBytes bounds the layers that are read to learn that a manifest can't run.
const maxTextBytes = 64 << 20

// isAttachment reports whether a manifest is attached to another one, and can't run. Clients need signatures and other
// attachments to verify an image, and those are not signed themselves.
//
// Names and media types prove nothing: Docker and Podman run an image that has a subject, and Podman unpacks a layer
// that has the media type of a signature.
func (c *check) isAttachment(ctx context.Context, d digest.Digest) (bool, error) {
	m, mediaType, err := c.readManifest(ctx, d)
	if err != nil || (m.Subject.Digest == "" && !c.hasAttachmentTag(d)) {
		return false, ignoreUnknown(err)
	}
	if mediaType != fsm.TypeOCIIndex {
		return c.cannotRun(ctx, d)
	}
	// Some clients list the referrers of an image in an index. An index of images must not pass as such a list.
	for _, part := range m.Manifests {
		_, err := c.state.StatManifest(c.repo, part.Digest)
		elsewhere := part.Data != "" || len(part.URLs) > 0 // a client can get it without asking this registry
		if IsUnknown(err) && c.upstream == nil && !elsewhere {
			continue // a deleted referrer
		}
		if inert, err := c.cannotRun(ctx, part.Digest); !inert {
			return false, err
		}
	}
	return true, nil
}

// hasAttachmentTag reports whether a manifest has a tag such as sha256-….sig.
func (c *check) hasAttachmentTag(d digest.Digest) bool {
	tags, _ := c.state.TagsOf(c.repo, d, MaxSignatures) // without them, the manifest needs a signature
	return slices.ContainsFunc(tags, inspect.IsAttachmentTag)
}

// cannotRun reports whether a manifest lacks the configuration of an image, or has only JSON in its layers. Cosign 2
// gives its signatures such a configuration.
func (c *check) cannotRun(ctx context.Context, d digest.Digest) (inert bool, err error) {
	key := resultKey{manifest: d}
	if inert, ok := c.results.Get(key); ok {
		return inert, nil
	}
	if c.reads++; c.reads > maxReads {
		return false, nil
	}
	m, mediaType, err := c.readManifest(ctx, d)
	if err != nil || mediaType != fsm.TypeOCIManifest && mediaType != fsm.TypeDockerManifest {
		return false, ignoreUnknown(err)
	}
	if mediaType == fsm.TypeOCIManifest { // Podman takes each configuration in Docker's format for that of an image
		inert, err = c.isNonImageConfig(ctx, m.Config)
	}
	if !inert && err == nil {
		inert, err = c.areJSON(ctx, m.Layers)
	}
	if err == nil {
		c.results.Add(key, inert)
	}
	return inert, ignoreUnknown(err)
}

// imageConfigTypes are the media types that Docker accepts for the configuration of an image, besides its own.
var imageConfigTypes = []string{
	"application/vnd.oci.image.config.v1+json", "application/octet-stream", "application/json", "text/html", "",
}

// isNonImageConfig reports whether neither the media type nor the content of a configuration is that of an image.
func (c *check) isNonImageConfig(ctx context.Context, config fsm.Descriptor) (bool, error) {
	if slices.Contains(imageConfigTypes, config.MediaType) || strings.Contains(config.MediaType, "vnd.docker.") {
		return false, nil
	}
	data, err := c.readBlob(ctx, config.Digest)
	if err != nil {
		return false, err
	}
	return !inspect.HasRootFS(data), nil
}

// areJSON reports whether all layers look like JSON objects.
func (c *check) areJSON(ctx context.Context, layers []fsm.Descriptor) (bool, error) {
	if len(layers) > maxBundles {
		return false, nil
	}
	left := int64(maxTextBytes)
	for _, l := range layers {
		r, err := c.openBlob(ctx, l.Digest, left)
		if err != nil {
			return false, err
		}
		size, ok, err := scanJSON(r)
		if _ = r.Close(); err != nil {
			return false, unreadable(l.Digest, err)
		}
		if left -= size; !ok {
			return false, nil
		}
	}
	return true, nil
}

// scanJSON reports whether a layer begins with a brace and has no control characters but white space. Such a layer is
// not compressed, and has no program. Unlike a parser, the scan needs no memory for long strings.
func scanJSON(layer io.Reader) (size int64, ok bool, err error) {
	for r := bufio.NewReader(layer); ; size++ {
		b, err := r.ReadByte()
		if err == io.EOF {
			return size, true, nil
		}
		if err != nil || size == 0 && b != '{' || b < ' ' && b != '\t' && b != '\n' && b != '\r' {
			return size, false, err
		}
	}
}
