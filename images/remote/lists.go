package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	oras "oras.land/oras-go/v2/registry/remote"

	"pier/fsm"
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
func (c *Client) Tags(ctx context.Context, repo string) ([]fsm.Tag, error) {
	lister := c.lister(repo)
	lister.MaxMetadataBytes = maxListBytes

	var tags []fsm.Tag
	err := c.fetch(ctx, Lists, func(ctx context.Context) error {
		return lister.Tags(ctx, "", eachEntry(func(entry string) {
			if tag, err := fsm.ParseTag(entry); err == nil {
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
	lister.Client = c.http
	lister.Reference.Registry = c.host()
	lister.PlainHTTP = c.usesPlainHTTP()
	lister.MaxMetadataBytes = maxListBytes

	var names []string
	err := c.fetch(ctx, Lists, func(ctx context.Context) error {
		return lister.Repositories(ctx, "", eachEntry(func(entry string) {
			name, isBelow := c.cfg.Name.Relative(entry)
			if _, err := fsm.ParseRepo(name); isBelow && err == nil {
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
		Client:               c.http,
		Reference:            c.reference(repo),
		PlainHTTP:            c.usesPlainHTTP(),
		TagListMaxPages:      maxPages,
		ReferrerListMaxPages: maxPages,
	}
}

// Referrers returns the manifests that have the given subject. If the registry lacks the referrers API, it reads the
// index under the subject's fallback tag (sha256-…) instead. It fails with ErrNotFound or an *Error.
func (c *Client) Referrers(ctx context.Context, repo string, subject digest.Digest) ([]fsm.Descriptor, error) {
	return c.listReferrers(ctx, c.lister(repo), subject)
}

// listReferrers collects a subject's referrers. On failure, it also returns those that it has received so far.
func (c *Client) listReferrers(
	ctx context.Context, lister *oras.Repository, subject digest.Digest,
) ([]fsm.Descriptor, error) {
	var list referrerList
	err := c.fetch(ctx, Lists, func(ctx context.Context) error {
		err := lister.Referrers(ctx, v1.Descriptor{Digest: subject}, "", list.addPage)
		if errors.Is(err, errdef.ErrUnsupported) {
			return errdef.ErrNotFound
		}
		return err
	})
	return list.referrers, err
}

// referrerList accumulates pages of referrers, and bounds their number and size.
type referrerList struct {
	referrers []fsm.Descriptor
	bytes     int
}

func (l *referrerList) addPage(page []v1.Descriptor) error {
	for _, d := range page {
		l.bytes += len(d.MediaType) + len(d.ArtifactType) + len(fmt.Sprint(d.Annotations))
		if len(l.referrers) == maxReferrers || l.bytes > fsm.MaxManifest {
			return invalidContent(fmt.Sprintf("the registry lists more than %d referrers, or 4 MiB of them", maxReferrers))
		}

		if _, err := fsm.ParseDigest(string(d.Digest)); err != nil {
			continue
		}

		l.referrers = append(l.referrers, fsm.Descriptor{
			MediaType:    d.MediaType,
			Digest:       d.Digest,
			Size:         d.Size,
			ArtifactType: d.ArtifactType,
			Annotations:  d.Annotations,
		})
	}
	return nil
}

// ReferrerFinder lists referrers during one transfer. Unlike Client.Referrers, it doesn't read fallback tags, because a
// transfer copies those as tags. It is safe for concurrent use.
type ReferrerFinder struct {
	Client *Client

	unsupported sync.Map // set of the repositories that lack the referrers API
}

// Find returns the digests of the manifests that have the given subject. If a repository lacks the referrers API, Find
// returns no digests and doesn't query that repository again. On failure, Find returns an *Error together with the
// digests received so far.
func (f *ReferrerFinder) Find(ctx context.Context, repo string, subject digest.Digest) ([]digest.Digest, error) {
	if _, unsupported := f.unsupported.Load(repo); unsupported {
		return nil, nil
	}

	lister := f.Client.lister(repo)
	_ = lister.SetReferrersCapability(true) // This disables the fallback, and can't fail on a new lister.

	referrers, err := f.Client.listReferrers(ctx, lister, subject)
	if IsUnsupported(err) {
		f.unsupported.Store(repo, true)
		return nil, nil
	}

	var digests []digest.Digest
	for _, referrer := range referrers {
		digests = append(digests, referrer.Digest)
	}
	return digests, err
}
