package ui

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/overview"
	"pier/images/report"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// listBatch is how many repositories are read in one transaction.
const listBatch = 500

// listEntry holds what is needed to filter, sort and group a repository. A list builds an entry for every repository
// that the visitor may pull, so nothing in it may depend on reading images. A group of repositories is an entry too.
type listEntry struct {
	html.Totals
	name string
	// upstream is empty unless the repository is mirrored.
	upstream string
	// members holds the repositories of a group.
	members []*listEntry
}

// listOrders maps the values of the "sort" parameter to comparisons. Entries that compare equal are sorted by name.
var listOrders = map[string]func(a, b *listEntry) int{
	"":     func(a, b *listEntry) int { return b.Pushed.Compare(a.Pushed) },
	"name": func(_, _ *listEntry) int { return 0 },
	"size": func(a, b *listEntry) int { return cmp.Compare(b.Bytes, a.Bytes) },
	"findings": func(a, b *listEntry) int {
		return cmp.Or(b.Images.Critical-a.Images.Critical, b.Images.High-a.Images.High, b.Images.Lower-a.Images.Lower)
	},
}

func sortEntries(entries []*listEntry, order string) {
	compare := listOrders[order]
	slices.SortFunc(entries, func(a, b *listEntry) int { return cmp.Or(compare(a, b), strings.Compare(a.name, b.name)) })
}

// parseListView reads the filters and the order of the list at a URL path.
func parseListView(path string, query url.Values) (html.ListView, error) {
	from, _ := strconv.Atoi(query.Get("from"))
	view := html.ListView{
		Path:     path,
		Filter:   strings.TrimSpace(query.Get("filter")),
		Show:     query.Get("show"),
		Sort:     query.Get("sort"),
		Upstream: query.Get("upstream"),
		TopLevel: query.Has("top-level"),
		From:     max(from, 0),
	}

	if listOrders[view.Sort] == nil {
		return view, apierr.New(http.StatusBadRequest, apierr.Invalid, `the "sort" parameter must be name, size or findings`)
	}
	if !slices.Contains([]string{"", "local", "mirrored", "public", "critical"}, view.Show) {
		return view, apierr.New(http.StatusBadRequest, apierr.Invalid,
			`the "show" parameter must be local, mirrored, public or critical`)
	}
	return view, nil
}

// repositoryList builds one page of a list of repositories for one visitor.
type repositoryList struct {
	homePage
	session     *httpguard.Session
	permissions *auth.Permissions
	page        html.Repositories
}

// list returns one page of the repositories in a namespace that the visitor may pull.
func (p homePage) list(
	ctx context.Context, s *httpguard.Session, namespace pattern.Namespace, view html.ListView,
) (html.Repositories, error) {
	snapshot, err := p.access.Snapshot()
	if err != nil {
		return html.Repositories{}, err
	}

	l := repositoryList{homePage: p, session: s, permissions: snapshot.Permissions, page: html.Repositories{View: view}}
	entries, err := l.search(ctx, namespace)
	if err != nil {
		return html.Repositories{}, err
	}

	if err := l.addCounts(ctx, entries); err != nil {
		return html.Repositories{}, err
	}
	if view.Show == "critical" {
		entries = slices.DeleteFunc(entries, func(entry *listEntry) bool { return entry.Images.Critical == 0 })
	}

	sortEntries(entries, view.Sort)
	for _, entry := range entries {
		l.page.Add(entry.Totals)
	}

	ctx, cancel := inspect.WithPageTimeout(ctx, detailTimeout)
	defer cancel()

	isOneGroup := namespace != "" || view.Upstream != "" || view.TopLevel
	if isOneGroup || view.Search != "" {
		l.page.Rows, err = l.rows(ctx, l.paginate(entries, PageRows))
	} else {
		err = l.addGroups(ctx, entries)
	}
	return l.page, err
}

// maxSearchWords bounds the cost of a search, which compares each word with each repository. A longer search is treated
// as one phrase.
const maxSearchWords = 10

// search returns the repositories that the view selects regardless of findings, and fills in the tags and
// digests that match the search.
func (l *repositoryList) search(ctx context.Context, namespace pattern.Namespace) ([]*listEntry, error) {
	scan, err := l.Scans.Acquire(ctx, l.session.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()

	names, err := l.matchingNames(ctx, namespace)
	if err != nil {
		return nil, err
	}

	words := strings.Fields(strings.ToLower(l.page.View.Search))
	if len(words) > maxSearchWords {
		words = []string{strings.Join(words, " ")}
	}

	var entries []*listEntry
	for batch := range slices.Chunk(names, listBatch) {
		repos, err := l.catalog.ListedRepos(batch...)
		if err != nil {
			return nil, err
		}

		for _, repo := range repos {
			if entry := l.entry(repo); l.selects(entry) && containsAll(repo, words) {
				entries = append(entries, entry)
			}
		}
	}

	text := l.page.View.Search
	if short, err := fsm.ParseShortDigest(text); err == nil {
		l.page.Digests, err = l.findDigest(ctx, l.session, short)
		if err != nil {
			return nil, err
		}
	}

	if text != "" {
		l.page.Found, err = l.findTags(ctx, l.session, text)
		l.page.More = max(len(l.page.Found), len(l.page.Digests)) == maxFound
	}
	return entries, err
}

// containsAll reports whether each word, which must be in lower case, occurs in a repository's name or description.
func containsAll(repo fsm.ListedRepo, words []string) bool {
	if len(words) == 0 {
		return true
	}

	text := string(repo.Name) + " " + strings.ToLower(repo.Description)
	return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
}

// matchingNames returns the repositories that the visitor may pull, and whose names pass the view's filter.
func (l *repositoryList) matchingNames(ctx context.Context, namespace pattern.Namespace) ([]oci.Repo, error) {
	filter := strings.ToLower(l.page.View.Filter)

	var names []oci.Repo
	err := l.session.EachRepository(ctx, string(namespace.Pattern()), "", func(name oci.Repo) (bool, error) {
		if strings.Contains(string(name), filter) {
			names = append(names, name)
		}
		return true, nil
	})
	return names, err
}

func (l *repositoryList) entry(repo fsm.ListedRepo) *listEntry {
	entry := &listEntry{
		name:   string(repo.Name),
		Count:  1,
		Tags:   repo.Tags,
		Bytes:  repo.Bytes,
		Pushed: repo.LastPush,
	}

	// A repository keeps the name of an upstream that has been removed, as it is after a migration.
	if repo.Upstream != "" && l.images.isMirrored(repo.Name) {
		entry.upstream = repo.Upstream
	}
	return entry
}

// addCounts fills in the image counts of the entries, and subtracts the attachment tags from their tag counts. It may
// wait for the overview, so it holds no slot of Scans.
func (l *repositoryList) addCounts(ctx context.Context, entries []*listEntry) error {
	names := make([]oci.Repo, len(entries))
	for i, entry := range entries {
		names[i] = oci.Repo(entry.name)
	}

	findings, err := l.cfg.Overview.ViewOf(ctx, l.session, names)
	if err != nil {
		return err
	}

	for i, entry := range entries {
		tally := findings.Of(names[i])
		entry.Images = imageCountsOf(tally)
		entry.Tags -= min(tally.AttachmentTags, entry.Tags) // The two numbers were read at different times.
		l.page.Counting = l.page.Counting || entry.Images.Counting
	}
	return nil
}

func imageCountsOf(tally overview.Tally) html.ImageCounts {
	counts := html.ImageCounts{
		Scanned:    tally.Images - tally.Unscanned,
		Unscanned:  tally.Unscanned,
		Incomplete: tally.Incomplete,
		Dismissed:  tally.Dismissed,
		Critical:   tally.BySeverity[report.Critical],
		High:       tally.BySeverity[report.High],
		Unreadable: tally.Unreadable,
		Failed:     tally.Failed,
		Counting:   tally.Counting > 0,
	}
	for _, count := range tally.BySeverity[:report.High] {
		counts.Lower += count
	}
	return counts
}

// selects reports whether a repository passes the view's filters, other than those for its name and findings.
func (l *repositoryList) selects(entry *listEntry) bool {
	view := l.page.View
	if view.Upstream != "" && entry.upstream != view.Upstream {
		return false
	}
	if view.TopLevel && entry.groupName() != "" {
		return false
	}

	switch view.Show {
	case "local":
		return entry.upstream == ""
	case "mirrored":
		return entry.upstream != ""
	case "public":
		return visibilityOf(l.permissions, entry.name) == html.VisibilityPublic
	default:
		return true
	}
}

// visibilityOf says who can pull from a repository. It is empty while access control is off.
func visibilityOf(permissions *auth.Permissions, repo string) html.Visibility {
	switch {
	case !permissions.On():
		return ""
	case permissions.IsGranted(auth.Anonymous, auth.Pull, repo):
		return html.VisibilityPublic
	case permissions.IsGranted(auth.Authenticated, auth.Pull, repo):
		return html.VisibilityInternal
	default:
		return html.VisibilityPrivate
	}
}

// paginate returns the up to size entries that the page shows, and sets its positions and its Previous and Next links.
func (l *repositoryList) paginate(entries []*listEntry, size int) []*listEntry {
	l.page.Paging = pageAt(l.page.View.From, size, len(entries), l.page.View.URL)
	return entries[l.page.First-1 : l.page.Last]
}

// rows builds a row for each repository, including the details of its newest tag.
func (l *repositoryList) rows(ctx context.Context, entries []*listEntry) ([]html.Repository, error) {
	var rows []html.Repository
	for _, entry := range entries {
		repo := oci.Repo(entry.name)
		newest, err := l.catalog.NewestImage(ctx, repo)
		if err != nil {
			// The repository was deleted after it was listed.
			continue
		}

		quotas, err := l.quotasOn(l.session, repo, entry.name)
		if err != nil {
			return nil, err
		}

		row := html.Repository{
			Totals:      entry.Totals,
			Name:        entry.name,
			Description: l.images.description(ctx, repo),
			Visibility:  visibilityOf(l.permissions, entry.name),
			Quotas:      quotas,
		}
		if newest != nil {
			row.Newest = new(l.images.tag(ctx, repo, *newest))
		}
		rows = append(rows, row)
	}
	return rows, nil
}
