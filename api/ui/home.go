package ui

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/html"
	"pier/fsm"
)

const (
	// maxFound is the maximum number of tags in the results of a search.
	maxFound = 20
	// maxListing is the maximum number of repositories that a visitor can page through.
	maxListing = 10_000
)

// homePage lists and searches the repositories.
type homePage struct {
	*UI
	images imageViews
}

func (p homePage) route() {
	p.mux.Handle("GET /{$}", p.openPasted(p.page(needs(access.Catalog), p.repositories)))
}

// repositories lists the repositories that the visitor may pull, most recently pushed first. If there are none, the
// visitor gets the welcome page.
func (p homePage) repositories(r *http.Request, s *access.Session) (html.Body, error) {
	if len(s.PullPrefixes()) == 0 {
		return p.welcome(r, s)
	}

	page, err := p.list(r, s, "")
	if err != nil {
		return nil, err
	}

	isSearch := strings.TrimSpace(r.URL.Query().Get("q")) != ""
	if page.Total == 0 && !isSearch {
		return p.welcome(r, s)
	}
	return page, nil
}

// list returns one page of the repositories whose names start with prefix. If the prefix is empty, list searches
// repositories and tags for the text in the "q" parameter.
func (p homePage) list(r *http.Request, s *access.Session, prefix string) (html.Repositories, error) {
	page := html.Repositories{Prefix: prefix}

	var search string
	if prefix == "" {
		search = strings.TrimSpace(r.URL.Query().Get("q"))
	}

	from, _ := strconv.Atoi(r.URL.Query().Get("from"))
	from = min(max(from, 0), maxListing-PageRows)

	scan, err := p.Scans.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return page, err
	}
	defer scan.Release()

	found, err := p.find(r.Context(), s, strings.ToLower(search), from+PageRows, &page)
	if err != nil {
		return page, err
	}

	if search != "" {
		page.Found, err = p.findTags(r.Context(), s, search)
		if err != nil {
			return page, err
		}
		page.More = len(page.Found) == maxFound
	}

	// Building the rows may have to wait for other nodes, so let the next search start now.
	scan.Release()

	from = min(from, max(len(found)-1, 0))
	paginate(&page, search, from, len(found))
	page.Repositories = p.rows(r.Context(), found[from:])
	return page, nil
}

// paginate sets the row numbers and the Previous and Next links of a page that shows the range [from, to) of a list.
func paginate(page *html.Repositories, search string, from, to int) {
	page.First = min(from+1, to)
	page.Last = to

	linkTo := func(offset int) string {
		return html.Path(page.Prefix, "") + "?" + url.Values{"q": {search}, "from": {strconv.Itoa(offset)}}.Encode()
	}
	if from > 0 {
		page.Previous = linkTo(max(from-PageRows, 0))
	}
	if to < min(page.Total, maxListing) {
		page.Next = linkTo(to)
	}
}

// rows builds a row for each repository, including the details of its newest tag.
func (p homePage) rows(ctx context.Context, repos []client.Repository) []html.Repository {
	ctx, cancel := context.WithTimeout(ctx, detailTimeout)
	defer cancel()

	var rows []html.Repository
	for _, repo := range repos {
		newest, _, err := p.catalog.NewestTags(fsm.Repo(repo.Name), "", 1)
		if err != nil {
			// The repository was deleted after it was listed.
			continue
		}

		row := html.Repository{Name: repo.Name, Tags: repo.Tags, Bytes: repo.Bytes, Pushed: repo.Pushed}
		if len(newest) > 0 {
			tag := p.images.tag(ctx, fsm.Repo(repo.Name), newest[0])
			row.Newest = &tag
		}
		rows = append(rows, row)
	}
	return rows
}

// find searches under page.Prefix for repositories whose names contain text. It returns up to limit of them, most
// recently pushed first, but counts every match in the totals of page.
func (p homePage) find(
	ctx context.Context, s *access.Session, text string, limit int, page *html.Repositories,
) ([]client.Repository, error) {
	var found []client.Repository
	req := client.ListRequest{Pattern: page.Prefix + "**"}

	for {
		batch, err := p.admin.Repositories.List(ctx, s, req)
		if err != nil {
			return nil, err
		}

		for _, repo := range batch.Repositories {
			if strings.Contains(repo.Name, text) {
				found = append(found, repo)
				page.Total++
				page.Tags += int(repo.Tags)
				page.Bytes += repo.Bytes
			}
		}

		// Trim after every batch, so that memory use doesn't grow with the number of repositories.
		slices.SortStableFunc(found, func(a, b client.Repository) int { return b.Pushed.Compare(a.Pushed) })
		found = found[:min(limit, len(found))]

		if batch.Next == "" {
			return found, nil
		}
		req.After = batch.Next
	}
}

// findTags returns the rows for tags that contain text, in the repositories that the visitor may pull.
func (p homePage) findTags(ctx context.Context, s *access.Session, text string) ([]html.Tag, error) {
	found, err := p.catalog.FindTags(s, text, maxFound)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, detailTimeout)
	defer cancel()

	var rows []html.Tag
	for _, ref := range found {
		tag, ok := p.catalog.Tag(ref.Repo, ref.Tag)
		if !ok {
			continue
		}

		ref.Digest = tag.Digest
		missing, err := p.images.signatures.MissingForPull(ctx, ref)

		rows = append(rows, html.Tag{
			Repository: string(ref.Repo),
			Name:       string(ref.Tag),
			Kind:       p.images.kind(ref.Repo, tag.Digest),
			Bytes:      tag.ImageSize,
			Pushed:     tag.Pushed,
			By:         tag.By,
			Signed:     html.Signed{Missing: missing, Unread: err != nil},
		})
	}
	return rows, nil
}

// welcome explains how to push a first image, for visitors who can't see any repository. If access control is on,
// anonymous visitors are asked to log in instead.
func (p homePage) welcome(r *http.Request, s *access.Session) (html.Body, error) {
	snapshot, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}
	if snapshot.Permissions.On() && s.Caller().Kind == auth.KindAnonymous {
		return nil, access.ErrLogin
	}

	scheme, _ := p.access.Origin(r)
	_, caErr := p.cfg.CA()
	page := html.First{CA: scheme == "https" && caErr == nil}

	// The example commands need a repository name that this visitor can push to.
	for _, prefix := range s.PullPrefixes() {
		for _, name := range []string{prefix, prefix + "debian", prefix + "/debian"} {
			repo, err := fsm.ParseRepo(name)
			if err == nil && s.MayPush(repo) && !p.isMirrored(repo) {
				page.Repository = name
			}
		}
	}
	return page, nil
}
