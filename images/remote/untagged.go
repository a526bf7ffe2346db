package remote

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/jsonlimit"
	"pier/internal/model"
	"pier/internal/oci"
)

// manifestPage is a page of a tag list with the "manifest" extension. Google's registries always send that field, and
// Pier sends it for the query untagged=true.
type manifestPage struct {
	Manifest map[string]struct {
		Tag []string
		UntaggedManifest
	}
	Withheld bool // Only Pier sends this field.
}

// UntaggedManifest is what a registry says about an untagged manifest. Only Pier sends these fields.
type UntaggedManifest struct {
	// Expires reports whether the registry is going to garbage collect the manifest.
	Expires bool
	model.Origin
}

// Untagged returns the untagged manifests of a repository. It fails with ErrNotFound if the registry has no such list,
// as most don't, with model.ErrUntaggedWithheld if the user may not see the list, and otherwise with an *Error.
func (c *Client) Untagged(ctx context.Context, repo string) (map[digest.Digest]UntaggedManifest, error) {
	untagged := make(map[digest.Digest]UntaggedManifest)
	var page manifestPage

	add := eachEntry(func(entry string) {
		if d, err := oci.ParseDigest(entry); err == nil && len(page.Manifest[entry].Tag) == 0 {
			untagged[d] = page.Manifest[entry].UntaggedManifest
		}
	})

	for query := "untagged=true"; query != ""; {
		var next string
		err := c.list(ctx, repo, func(ctx context.Context) (err error) {
			page, next, err = c.readManifestPage(ctx, repo, query)
			if err != nil {
				return err
			}
			return add(slices.Collect(maps.Keys(page.Manifest)))
		})
		if err != nil {
			return nil, err
		}
		if page.Withheld {
			return nil, model.ErrUntaggedWithheld
		}
		if page.Manifest == nil {
			return nil, ErrNotFound
		}
		query = next
	}

	return untagged, nil
}

// readManifestPage returns one page, and the query for the next page if there is one.
func (c *Client) readManifestPage(ctx context.Context, repo, query string) (page manifestPage, next string, err error) {
	resp, err := c.send(ctx, http.MethodGet, repo, "/tags/list?"+query, http.Header{})
	if err != nil {
		return manifestPage{}, "", err
	}

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxListBytes))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return manifestPage{}, "", err
	}

	if err := jsonlimit.Unmarshal(body, &page, oci.MaxDecodedManifest); err != nil {
		return manifestPage{}, "", invalidContent("the list of manifests is invalid, or larger than 8 MiB")
	}

	link, _, _ := strings.Cut(resp.Header.Get("Link"), ">")
	_, next, _ = strings.Cut(link, "?")
	return page, next, nil
}
