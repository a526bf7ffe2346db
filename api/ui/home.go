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
	maxFound   = 20     // tags that a search shows
	maxListing = 10_000 // the list of repositories ends after this many, on whatever page
)

// homePage lists and searches the repositories.
type homePage struct {
	*UI
	images imageViews
}

func (p homePage) route() {
	p.mux.Handle("GET /{$}", p.openPasted(p.page(needs(access.Catalog), p.repositories)))
}

// repositories shows the repositories that the visitor may pull, those with the latest push first.
func (p homePage) repositories(r *http.Request, s *access.Session) (html.Body, error) {
	if len(s.PullPrefixes()) == 0 {
		return p.welcome(r, s)
	}
	list, err := p.list(r, s, "")
	if err == nil && list.Total == 0 && strings.TrimSpace(r.URL.Query().Get("q")) == "" {
		return p.welcome(r, s)
	}
	return list, err
}

// list returns a page of the repositories that begin with a prefix. Without a prefix, it applies the visitor's search.
func (p homePage) list(r *http.Request, s *access.Session, prefix string) (html.Repositories, error) {
	out, query := html.Repositories{Prefix: prefix}, ""
	if prefix == "" {
		query = strings.TrimSpace(r.URL.Query().Get("q"))
	}
	scan, err := p.Scans.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return out, err
	}
	defer scan.Release()
	from, _ := strconv.Atoi(r.URL.Query().Get("from"))
	from = min(max(from, 0), maxListing-PageRows)
	found, err := p.find(r.Context(), s, strings.ToLower(query), from+PageRows, &out)
	if err != nil {
		return out, err
	}
	if query != "" {
		if out.Found, err = p.findTags(s, query); err != nil {
			return out, err
		}
		out.More = len(out.Found) == maxFound
	}
	scan.Release()
	from = min(from, max(len(found)-1, 0))
	to := len(found)
	out.First, out.Last = min(from+1, to), to
	address := func(from int) string {
		return html.Path(prefix, "") + "?" + url.Values{"q": {query}, "from": {strconv.Itoa(from)}}.Encode()
	}
	if from > 0 {
		out.Previous = address(max(from-PageRows, 0))
	}
	if to < min(out.Total, maxListing) {
		out.Next = address(to)
	}
	ctx, cancel := context.WithTimeout(r.Context(), detailTimeout)
	defer cancel()
	for _, repo := range found[from:to] {
		row := html.Repository{Name: repo.Name, Tags: repo.Tags, Bytes: repo.Bytes, Pushed: repo.Pushed}
		newest, _, err := p.catalog.NewestTags(fsm.Repo(repo.Name), "", 1)
		if err != nil {
			continue // it was deleted meanwhile
		}
		if len(newest) > 0 {
			tag := p.images.tag(ctx, fsm.Repo(repo.Name), newest[0])
			row.Newest = &tag
		}
		out.Repositories = append(out.Repositories, row)
	}
	return out, nil
}

// find searches below sum.Prefix for repositories with text in their names. It returns the n most recently pushed ones,
// and adds the totals of all matches to sum.
func (p homePage) find(
	ctx context.Context, s *access.Session, text string, n int, sum *html.Repositories,
) (found []client.Repository, err error) {
	for in := (client.ListRequest{Pattern: sum.Prefix + "**"}); ; {
		page, err := p.admin.Repositories.List(ctx, s, in)
		if err != nil {
			return nil, err
		}
		for _, repo := range page.Repositories {
			if strings.Contains(repo.Name, text) {
				found = append(found, repo)
				sum.Total++
				sum.Tags += int(repo.Tags)
				sum.Bytes += repo.Bytes
			}
		}
		slices.SortStableFunc(found, func(a, b client.Repository) int { return b.Pushed.Compare(a.Pushed) })
		found = found[:min(n, len(found))]
		if in.After = page.Next; page.Next == "" {
			break
		}
	}
	return found, nil
}

// findTags returns the rows for tags that contain text, in the repositories that the visitor may pull.
func (p homePage) findTags(s *access.Session, text string) ([]html.Tag, error) {
	found, err := p.catalog.FindTags(s, text, maxFound)
	if err != nil {
		return nil, err
	}

	var rows []html.Tag
	for _, ref := range found {
		tag, ok := p.catalog.Tag(ref.Repo, ref.Tag)
		if !ok {
			continue
		}

		rows = append(rows, html.Tag{
			Repository: string(ref.Repo),
			Name:       string(ref.Tag),
			Kind:       p.images.kind(ref.Repo, tag.Digest),
			Bytes:      tag.ImageSize,
			Moved:      tag.Time,
			By:         tag.By,
		})
	}
	return rows, nil
}

// welcome explains the first push to visitors who see no repository.
func (p homePage) welcome(r *http.Request, s *access.Session) (html.Body, error) {
	now, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}
	if now.Permissions.On() && s.Caller().Kind == auth.KindAnonymous {
		return nil, access.ErrLogin
	}
	scheme, _ := p.access.Origin(r)
	_, err = p.cfg.CA()
	out := html.First{CA: scheme == "https" && err == nil}
	for _, prefix := range s.PullPrefixes() {
		for _, name := range []string{prefix, prefix + "debian", prefix + "/debian"} {
			if repo, err := fsm.ParseRepo(name); err == nil && s.MayPush(repo) && !p.isMirrored(repo) {
				out.Repository = name
			}
		}
	}
	return out, nil
}
