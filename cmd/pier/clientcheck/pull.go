package clientcheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/units"
)

// minLayerSize is the size in bytes below which a download proves little, because it fits into the buffers on its way.
const minLayerSize = 1 << 20

const altersContent = "a proxy or a cache on the way changes the content"

var manifestTypes = []string{oci.TypeOCIIndex, oci.TypeOCIManifest, oci.TypeDockerList, oci.TypeDockerManifest}

// pull downloads the image for one platform, and verifies every digest. It keeps nothing.
func (c *checker) pull(ctx context.Context) (string, error) {
	blobs, err := c.listBlobs(ctx)
	if err != nil {
		return "", err
	}

	// Clients begin with a HEAD request. It comes second here, because only a GET request's error has an explanation.
	head := c.manifestRequest(c.Reference)
	head.method = http.MethodHead
	if _, err := c.send(ctx, head); err != nil {
		return "", err
	}

	var total, largest int64
	for _, blob := range blobs {
		if err := c.pullBlob(ctx, blob); err != nil {
			return "", err
		}
		total += blob.Size
		largest = max(largest, blob.Size)
	}

	if largest < minLayerSize {
		c.warn("the image is too small to show whether large downloads work; choose one with a layer of 2 MiB or more")
	}
	return "pulled and verified " + units.FormatSize(total), nil
}

// listBlobs returns the configuration and the layers of the image, or of one platform if the image is an index.
func (c *checker) listBlobs(ctx context.Context) ([]oci.Descriptor, error) {
	reference := c.Reference

	for range inspect.MaxDepth + 1 {
		mediaType, body, err := c.pullManifest(ctx, reference)
		if err != nil {
			return nil, err
		}

		parsed, err := oci.ParseManifest(mediaType, body)
		if err != nil {
			return nil, explain(err, altersContent)
		}
		if len(parsed.Manifests) == 0 {
			return parsed.Blobs, nil
		}

		index, err := inspect.DecodeManifest(body)
		if err != nil {
			return nil, explain(fmt.Errorf("read the image's index: %w", err), "choose an ordinary image")
		}
		reference = choosePlatform(index.Manifests).String()
	}

	return nil, explain(errors.New("the image's indexes are nested too deeply"), "choose an ordinary image")
}

// choosePlatform returns the manifest that a container runtime on this machine would pull, or else the first one.
func choosePlatform(entries []inspect.Entry) digest.Digest {
	isNative := func(entry inspect.Entry) bool {
		return entry.Platform.OS == "linux" && entry.Platform.Architecture == runtime.GOARCH
	}
	return entries[max(slices.IndexFunc(entries, isNative), 0)].Digest
}

func (c *checker) manifestRequest(reference string) request {
	return request{
		method: http.MethodGet,
		url:    c.at("/v2/" + c.Repository + "/manifests/" + reference),
		header: http.Header{"Accept": manifestTypes},
		limit:  oci.MaxManifest + 1,
	}
}

func (c *checker) pullManifest(ctx context.Context, reference string) (mediaType string, body []byte, err error) {
	var content bytes.Buffer
	manifest := c.manifestRequest(reference)
	manifest.into = &content

	header, err := c.send(ctx, manifest)
	if err != nil {
		return "", nil, err
	}

	// Clients can do without the digest of a tag, so a missing header is no fault.
	want := header.Get("Docker-Content-Digest")
	if strings.Contains(reference, ":") {
		want = reference
	}
	if want != "" && !hasDigest(content.Bytes(), want) {
		return "", nil, explain(fmt.Errorf("the manifest doesn't match its digest %.80s", want), altersContent)
	}

	mediaType, _, _ = strings.Cut(header.Get("Content-Type"), ";")
	return mediaType, content.Bytes(), nil
}

func hasDigest(content []byte, text string) bool {
	want, err := oci.ParseDigest(text)
	return err == nil && oci.MatchesDigest(content, want)
}

func (c *checker) pullBlob(ctx context.Context, blob oci.Descriptor) error {
	verifier := blob.Digest.Verifier() // oci.ParseManifest has validated the digest.

	_, err := c.send(ctx, request{
		method: http.MethodGet,
		url:    c.at("/v2/" + c.Repository + "/blobs/" + blob.Digest.String()),
		into:   verifier,
		limit:  blob.Size + 1,
	})
	if err != nil {
		return err
	}

	if !verifier.Verified() {
		return explain(fmt.Errorf("the blob %s doesn't match its digest", blob.Digest), altersContent)
	}
	return nil
}
