package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	oras "oras.land/oras-go/v2/registry/remote"

	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

const (
	// maxListed bounds the number of tags in a repository, and of repositories in a catalog.
	maxListed = 100_000
	// maxPages bounds the number of pages in a list.
	maxPages = 2000
	// maxReferrers bounds the number of referrers of one manifest.
	maxReferrers = 1000
	// maxListBytes bounds one page of tags or repositories. It is large because the distribution registry (registry:2)
	// sends all tags at once.
	maxListBytes = 8 << 20
)

// Tags returns the valid tags of a repository, in byte order. It fails with ErrNotFound or an *Error.
func (c *Client) Tags(ctx context.Context, repo string) ([]oci.Tag, error) {
	lister := c.lister(repo)
	lister.MaxMetadataBytes = maxListBytes

	var tags []oci.Tag
	err := c.list(ctx, repo, func(ctx context.Context) error {
		return lister.Tags(ctx, "", eachEntry(func(entry string) {
			if tag, err := oci.ParseTag(entry); err == nil {
				tags = append(tags, tag)
			}
		}))
	})
	if err != nil {
		return nil, err
	}

	slices.Sort(tags)
	return slices.Compact(tags), nil
}

// Catalog returns the valid repository names below the path of Config.Name, relative to that path. It fails with
// ErrNotFound or an *Error. Many public registries have no catalog, which IsUnsupported detects.
func (c *Client) Catalog(ctx context.Context) ([]string, error) {
	var lister oras.Registry
	lister.Client = listClient{c}
	lister.Reference.Registry = c.base.Host
	lister.PlainHTTP = c.usesPlainHTTP()
	lister.MaxMetadataBytes = maxListBytes

	var names []string
	err := c.list(ctx, "", func(ctx context.Context) error {
		return lister.Repositories(ctx, "", eachEntry(func(entry string) {
			name, isBelow := c.cfg.Name.Relative(entry)
			if _, err := oci.ParseRepo(name); isBelow && err == nil {
				names = append(names, name)
			}
		}))
	})
	if err != nil {
		return nil, err
	}

	return names, nil
}

// eachEntry returns a page callback for oras-go that calls visit for each entry, and fails if the list gets too long.
func eachEntry(visit func(string)) func(page []string) error {
	var entries, pages int

	return func(page []string) error {
		entries += len(page)
		pages++
		if entries > maxListed || pages > maxPages {
			return invalidContent(fmt.Sprintf("the registry's list has more than %d entries or %d pages", maxListed, maxPages))
		}

		for _, entry := range page {
			visit(entry)
		}
		return nil
	}
}

// lister returns the oras-go client that pages through a repository's tags and referrers.
func (c *Client) lister(repo string) *oras.Repository {
	return &oras.Repository{
		Client:               listClient{c},
		Reference:            c.reference(repo),
		PlainHTTP:            c.usesPlainHTTP(),
		TagListMaxPages:      maxPages,
		ReferrerListMaxPages: maxPages,
	}
}

// list is like do, for a request that reads a list.
func (c *Client) list(ctx context.Context, repo string, request func(context.Context) error) error {
	return c.do(ctx, scope{Lists, repo}, func(ctx context.Context) error {
		return c.readList(ctx, request)
	})
}

// readList runs a request for a list. It limits how many of them run at a time, to bound memory use.
func (c *Client) readList(ctx context.Context, request func(context.Context) error) error {
	if err := c.listReads.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.listReads.Release(1)

	// oras-go silently stops reading at its size limit, so an oversized list looks truncated.
	err := request(ctx)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return invalidContent(fmt.Sprintf("the registry's list is truncated, or larger than %d MiB", maxListBytes>>20))
	}
	return err
}

// listClient sends the requests of oras-go v2.7.0, which expects the API at the root of its host, and a Content-Type
// without parameters.
type listClient struct{ *Client }

func (c listClient) Do(req *http.Request) (*http.Response, error) {
	if req.URL.Host == c.base.Host && strings.HasPrefix(req.URL.Path, "/v2/") {
		req = req.Clone(req.Context())
		req.URL.Path = c.base.Path + req.URL.Path
	}

	resp, err := c.authorize(req)
	if err != nil {
		return nil, err
	}

	trace := traceOf(req.Context())
	trace.listStatus = resp.StatusCode

	resp.Header.Set("Content-Type", mediaTypeOf(resp))
	if resp.StatusCode != http.StatusOK {
		return resp, nil
	}

	var page any = new([]string)
	if mediaTypeOf(resp) == oci.TypeOCIIndex {
		page = new(v1.Index)
		trace.isPaged = trace.isPaged || resp.Header.Get("Link") != ""
	}

	body, err := readPage(resp, page)
	if err != nil {
		return nil, err
	}

	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// readPage reads up to maxListBytes of a list, and closes the response. It fails if decoding the list into page would
// take more memory than that.
func readPage(resp *http.Response, page any) ([]byte, error) {
	defer func() { _ = resp.Body.Close() }()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxListBytes))
	if err != nil {
		return nil, err
	}

	if len(body) == maxListBytes {
		return nil, io.ErrUnexpectedEOF // readList explains this.
	}
	if jsonlimit.Check(body, page, maxListBytes) != nil {
		return nil, invalidContent("a page of the registry's list has too many entries")
	}
	return body, nil
}
