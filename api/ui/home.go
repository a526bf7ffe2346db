package ui

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// maxFound is the maximum number of tags, and of digests, in the results of a search.
const maxFound = 20

// homePage lists and searches the repositories.
type homePage struct{ *UI }

func (p homePage) route() {
	p.mux.Handle("GET /{$}", p.openPasted(p.page(needs(httpguard.Catalog), p.repositories)))
}

// repositories lists the repositories that the visitor may pull, grouped by namespace. If there are none, the
// visitor gets the welcome page.
func (p homePage) repositories(r *http.Request, s *httpguard.Session) (html.Body, error) {
	if len(s.PullPrefixes()) == 0 {
		return p.welcome(r, s)
	}

	view, err := parseListView("/", r.URL.Query())
	if err != nil {
		return nil, err
	}
	view.Search = strings.TrimSpace(r.URL.Query().Get("q"))

	page, err := p.list(r.Context(), s, "", view)
	if err != nil {
		return nil, err
	}

	if page.Count == 0 && !view.IsNarrowed() {
		return p.welcome(r, s)
	}

	// Searching the reports of a large registry takes seconds. If there are other results, the browser shows those
	// first, and then loads the packages and vulnerabilities.
	hasResults := page.Count+len(page.Found)+len(page.Digests) > 0
	if view.Search != "" && !hasResults {
		// After an error, the page links to that search instead.
		page.Packages, _ = findPage(p).search(r.Context(), s, url.Values{"text": {view.Search}})
	}
	return page, nil
}

// findDigest returns up to maxFound images whose digest starts with short, from the repositories that the visitor may
// pull. It costs one index lookup for each repository.
func (p homePage) findDigest(ctx context.Context, s *httpguard.Session, short fsm.ShortDigest) ([]html.Tag, error) {
	var rows []html.Tag
	err := s.EachRepository(ctx, "", "", func(repo oci.Repo) (bool, error) {
		// Layers and deleted images have digests too, but no page.
		d, err := p.catalog.CompleteDigest(s, repo, short)
		if err == nil && p.images.Inspector.Has(repo, d) {
			rows = append(rows, html.Tag{Repository: string(repo), Digest: d.String(), Aliases: p.catalog.ListedNames(repo, d)})
		}
		return len(rows) < maxFound, nil
	})
	return rows, err
}

// findTags returns the rows for tags that contain text, in the repositories that the visitor may pull.
func (p homePage) findTags(ctx context.Context, s *httpguard.Session, text string) ([]html.Tag, error) {
	found, err := p.catalog.FindTags(s, text, maxFound)
	if err != nil {
		return nil, err
	}

	ctx, cancel := inspect.WithPageTimeout(ctx, detailTimeout)
	defer cancel()

	var rows []html.Tag
	for _, ref := range found {
		tag, ok := p.catalog.Tag(ref.Repo, ref.Tag)
		if !ok {
			continue
		}

		ref.Digest = tag.Digest
		missing, err := p.images.Signatures.MissingForPull(ctx, ref)
		kind, _ := p.images.kind(ctx, ref.Repo, tag.Digest)

		rows = append(rows, html.Tag{
			Repository: string(ref.Repo),
			Name:       string(ref.Tag),
			Kind:       kind,
			Bytes:      p.images.Inspector.SizeForDisplay(ref.Repo, tag.Digest, tag.ImageSize),
			Pushed:     tag.Pushed,
			By:         tag.By,
			Signed:     html.Signed{Missing: missing, Unread: err != nil},
		})
	}
	return rows, nil
}

// welcome leads to the Connect page, for visitors who can't see any repository. If access control is on,
// anonymous visitors are asked to log in instead.
func (p homePage) welcome(r *http.Request, s *httpguard.Session) (html.Body, error) {
	snapshot, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}
	if snapshot.Permissions.On() && s.Caller().Kind == auth.KindAnonymous {
		return nil, httpguard.ErrLogin
	}

	return html.First{CanPush: p.exampleRepository(s) != ""}, nil
}
