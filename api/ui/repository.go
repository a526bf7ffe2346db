package ui

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/client"
	"pier/api/html"
	"pier/fsm"
	"pier/images"
)

// repositoryPages shows the tags of one repository, or one of its images.
type repositoryPages struct {
	*UI
	images imageViews
}

func (p repositoryPages) route() {
	p.mux.Handle("GET /{name...}", p.page(needsForPath, p.named))
	p.mux.Handle("GET /-/r/{name...}", p.page(needsForPath, p.named))
}

// named shows the repository or the image that the path names. If the visitor sees no such repository, or if the path
// ends with a slash, it lists the repositories below the name.
func (p repositoryPages) named(r *http.Request, s *access.Session) (html.Body, error) {
	name, slash := strings.CutSuffix(r.PathValue("name"), "/")
	ref, err := parseReference(name)
	if err != nil {
		return nil, err
	}
	if ref.tag != "" || ref.digest != "" {
		return p.images.image(r, s, ref)
	}
	if err = s.Also(access.Pull, ref.repo); err == nil {
		_, err = p.state.RepoInfo(ref.repo)
	}
	if (slash || err != nil) && hasBelow(r.Context(), s, ref.repo) {
		return homePage(p).list(r, s, name+"/")
	}
	if err != nil {
		return nil, err
	}
	return p.repository(r, s, ref.repo)
}

// hasBelow reports whether the visitor may pull a repository below a name.
func hasBelow(ctx context.Context, s *access.Session, name fsm.Repo) (found bool) {
	_ = s.EachRepository(ctx, string(name)+"/**", "", func(fsm.Repo) (bool, error) {
		found = true
		return false, nil
	})
	return found
}

// repository shows the tags of a repository. An image with several tags has one row.
func (p repositoryPages) repository(r *http.Request, s *access.Session, repo fsm.Repo) (html.Body, error) {
	if s.Stale == nil {
		p.admin.Repositories.Pulls.Gather(r.Context())
		if err := s.Wait(r.Context(), images.LatestOrStale); err != nil {
			return nil, err
		}
	}
	info, err := p.state.RepoInfo(repo)
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	out := html.Tags{
		Name: string(repo), Count: info.Tags, Bytes: info.Bytes, Pulled: info.Pulled, Filter: query.Get("filter"),
		HasBelow: hasBelow(r.Context(), s, repo), MayDelete: s.Stale == nil && s.MayDelete(repo),
	}
	if upstream, home := p.admin.Repositories.Origin(repo); upstream != "" {
		out.Origin = &html.Origin{Upstream: upstream, Home: home}
	}
	if s.MayPush(repo) {
		out.History = p.images.history(s, repo, "latest")
	}
	if out.Policy, err = p.policy(repo); err != nil {
		return nil, err
	}
	if out.Trash, err = p.trash(s, repo); err != nil {
		return nil, err
	}
	tags, err := p.rows(r, s, &out)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), detailTimeout)
	defer cancel()
	out.Description = p.images.description(ctx, repo)
	shown := map[digest.Digest]bool{}
	for _, t := range tags {
		if shown[t.Digest] || (query.Get("after") != "" && p.catalog.HasNewerTag(repo, t)) {
			continue
		}
		shown[t.Digest] = true
		row := p.images.tag(ctx, repo, t)
		if i := slices.Index(row.Aliases, string(t.Tag)); i >= 0 && out.Sort != "" { // the order must be visible
			row.Name, row.Aliases[i] = row.Aliases[i], row.Name
		}
		if row.Kind == html.KindImage {
			row.Reports = p.images.listedScan(repo, t.Digest)
		}
		out.Tags = append(out.Tags, row)
	}
	return out, nil
}

// rows returns the tags for one page, in the order that the visitor asked for. It also sets the fields of page that
// say how the list continues.
func (p repositoryPages) rows(r *http.Request, s *access.Session, page *html.Tags) ([]fsm.TagInfo, error) {
	repo := fsm.Repo(page.Name)
	query := r.URL.Query()
	order := images.TagOrder(query.Get("sort"))

	if !order.IsValid() && page.Filter == "" {
		tags, next, err := p.catalog.NewestTags(repo, query.Get("after"), PageRows)
		if next != "" {
			page.Next = html.Path(page.Name, "") + "?" + url.Values{"after": {next}}.Encode()
		}
		return tags, err
	}

	// Sorting and filtering both read all tags of the repository.
	scan, err := p.Scans.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()

	if order.IsValid() {
		from, _ := strconv.Atoi(query.Get("from"))
		return p.sortedRows(page, order, max(from, 0))
	}

	tags, err := p.catalog.FilterTags(s, repo, page.Filter, PageRows)
	page.More = len(tags) == PageRows
	return tags, err
}

// sortedRows returns one page of a sorted list of tags, starting at the row with the index from.
func (p repositoryPages) sortedRows(page *html.Tags, order images.TagOrder, from int) ([]fsm.TagInfo, error) {
	repo := fsm.Repo(page.Name)
	names, truncated, err := p.catalog.SortedTags(repo, page.Filter, order)
	if err != nil {
		return nil, err
	}
	page.Sort = string(order)
	page.More = truncated

	names = names[min(from, len(names)):]
	if len(names) > PageRows {
		names = names[:PageRows]
		next := url.Values{"sort": {page.Sort}, "filter": {page.Filter}, "from": {strconv.Itoa(from + PageRows)}}
		page.Next = html.Path(page.Name, "") + "?" + next.Encode()
	}

	var tags []fsm.TagInfo
	for _, name := range names {
		if tag, ok := p.catalog.Tag(repo, name); ok {
			tags = append(tags, tag)
		}
	}
	return tags, nil
}

// policy returns the combined rules of the policies that match a repository.
func (p repositoryPages) policy(repo fsm.Repo) (html.Policy, error) {
	all, rules, err := p.state.PoliciesOf(repo)
	out := html.Policy{
		Immutable: rules.Immutable, KeepLast: rules.KeepLast, KeepUsed: time.Duration(rules.KeepUsed) * time.Hour,
		KeepTags: rules.KeepTags, KeepVersions: rules.KeepVersions, SparseIndexes: rules.SparseIndexes,
		Signers: rules.Signers, SignedTags: rules.SignedTags,
	}
	for _, policy := range all {
		if policy.Quota > 0 {
			out.Quotas = append(out.Quotas, html.Quota{Pattern: policy.Pattern, Used: policy.Used, Limit: policy.Quota})
		}
	}
	return out, err
}

// trash returns the tags of a repository that were deleted last, if the visitor may restore them.
func (p repositoryPages) trash(s *access.Session, repo fsm.Repo) ([]client.Deleted, error) {
	if !mayChange(s, repo) {
		return nil, nil
	}
	return p.admin.Repositories.DeletedTags(repo, historyRows)
}
