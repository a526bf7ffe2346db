package ui

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// repositoryPages shows the tags of one repository, or one of its images.
type repositoryPages struct{ *UI }

func (p repositoryPages) route() {
	p.mux.Handle("GET /{name...}", p.page(needsForPath, p.named))
	p.mux.Handle("GET /-/r/{name...}", p.page(needsForPath, p.named))
}

// named shows the repository or image that the URL path names. If the path ends with a slash, or names no repository
// that the visitor can see, the page shows the namespace of that name instead, if there is one.
func (p repositoryPages) named(r *http.Request, s *httpguard.Session) (html.Body, error) {
	name, endsWithSlash := strings.CutSuffix(r.PathValue("name"), "/")
	ref, err := parseReference(name)
	if err != nil {
		return nil, err
	}
	if ref.isImage() && s.Hides(ref.repo) {
		return nil, fsm.ErrManifestUnknown
	}
	if ref.isImage() {
		return p.images.image(r, s, ref)
	}

	err = p.checkVisible(s, ref.repo)
	treatAsPrefix := endsWithSlash || err != nil
	namespace := pattern.Namespace(name)

	// Owners can set up a namespace before its first push.
	showsEmpty := slices.Contains(s.Namespaces(), namespace) || (endsWithSlash && err != nil && s.Owns(namespace))
	if treatAsPrefix && (showsEmpty || firstBelow(r.Context(), s, ref.repo) != "") {
		return namespacePage{homePage(p), namespace}.show(r, s)
	}
	if err != nil {
		return nil, err
	}

	return p.repository(r, s, ref.repo)
}

// checkVisible returns an error unless the visitor may pull from the repository and the repository exists.
func (p repositoryPages) checkVisible(s *httpguard.Session, repo oci.Repo) error {
	if err := s.Also(httpguard.Pull, repo); err != nil {
		return err
	}
	if s.Hides(repo) {
		return fsm.ErrNameUnknown
	}

	_, err := p.catalog.RepoInfo(repo)
	return err
}

// firstBelow returns the first repository that the visitor can see nested under name, such as team/app under team. It
// returns "" if there is none.
func firstBelow(ctx context.Context, s *httpguard.Session, name oci.Repo) (first oci.Repo) {
	_ = s.EachRepository(ctx, string(name)+"/**", "", func(repo oci.Repo) (bool, error) {
		first = repo
		return false, nil
	})
	return first
}

// repository shows one tab of a repository's page.
func (p repositoryPages) repository(r *http.Request, s *httpguard.Session, repo oci.Repo) (html.Body, error) {
	// The page shows the time of the last pull, so have all nodes report their recent pulls first.
	if s.Stale == nil && s.Request.Fault == nil {
		p.admin.Repositories.Pulls.Gather(r.Context())
		if err := s.Wait(r.Context(), propose.LatestOrStale); err != nil {
			return nil, err
		}
	}

	info, err := p.catalog.RepoInfo(repo)
	if err != nil {
		return nil, err
	}

	query := r.URL.Query()
	page := html.Tags{
		Name:      string(repo),
		Bytes:     info.Bytes,
		Pulled:    info.Pulled,
		Filter:    query.Get("filter"),
		HasBelow:  firstBelow(r.Context(), s, repo) != "",
		Tab:       query.Get("tab"),
		Texts:     client.RepositoryTexts{Description: info.Description},
		MayPush:   s.MayPush(repo),
		MayChange: mayChange(s, repo),
		MayTag:    p.images.mayTag(s, repo),
		MayManage: s.Manages(string(repo)),
		MayDelete: s.Stale == nil && s.MayDelete(repo),
	}

	attachmentTags, isCounted := p.catalog.CountAttachmentTags(repo)
	page.AttachmentTags = min(attachmentTags, info.Tags) // Tags may have been pushed since info was read.
	page.Count = info.Tags - page.AttachmentTags
	page.CountIncludesAttachments = !isCounted

	if upstream, home := p.admin.Repositories.Origin(repo); upstream != "" {
		page.Origin = &html.Origin{Upstream: upstream, Home: home}
	}

	if page.MayTag {
		page.Rollbacks, err = p.rollbacks(s, repo)
		if err != nil {
			return nil, err
		}
	}

	if err := p.addTab(r, s, &page); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(r.Context(), detailTimeout)
	defer cancel()

	page.Description = p.images.description(ctx, repo)
	return page, nil
}

// addTags adds one page of the list of tags.
func (p repositoryPages) addTags(r *http.Request, s *httpguard.Session, page *html.Tags) error {
	tags, err := p.rows(r, s, page)
	if err != nil {
		return err
	}

	_, rules, err := p.catalog.PoliciesOf(oci.Repo(page.Name))
	if err != nil {
		return err
	}

	usage, err := p.catalog.Usage(s, oci.Repo(page.Name))
	if err != nil {
		return err
	}

	ctx, cancel := inspect.WithPageTimeout(r.Context(), detailTimeout)
	defer cancel()

	isOlderPage := r.URL.Query().Get("after") != ""
	p.addImages(ctx, page, tags, isOlderPage)

	isMutable := func(name string) bool { return !rules.IsImmutable(oci.Tag(name)) }
	for i, row := range page.Tags {
		page.Tags[i].Immutable = slices.DeleteFunc(row.Names(), isMutable)
		page.Tags[i].InUse = len(usage.Of(oci.Repo(page.Name), "", digest.Digest(row.Digest))) > 0
	}

	page.Suggested = p.suggestedTag(ctx, page)

	// A repository whose images are all pushed by digest must not look empty.
	if len(page.Tags) == 0 && page.Filter == "" && page.Next == "" {
		return p.addUntagged(r, s, page, "")
	}
	return nil
}

// suggestedTag chooses the tag for the main pull command, since the newest one is often a test build. It prefers
// "latest" unless the list is filtered, then the first listed version, and then the first row. It skips blocked images
// and build caches.
func (p repositoryPages) suggestedTag(ctx context.Context, page *html.Tags) *html.Tag {
	var preferred []html.Tag

	repo := oci.Repo(page.Name)
	if tag, ok := p.catalog.Tag(repo, "latest"); ok && page.Filter == "" {
		row := p.images.tag(ctx, repo, tag)
		row.Name = "latest"
		preferred = append(preferred, row)
	}

	for _, row := range page.Tags {
		if _, ok := oci.ParseVersion(oci.Tag(row.Name)); ok {
			preferred = append(preferred, row)
		}
	}

	for _, row := range slices.Concat(preferred, page.Tags) {
		if len(row.Signed.Missing) == 0 && !row.IsBuildCache {
			return &row
		}
	}

	// Build caches may have pushed all images off the page.
	if newest, _ := p.catalog.NewestImage(ctx, repo); newest != nil && page.Filter == "" {
		if row := p.images.tag(ctx, repo, *newest); len(row.Signed.Missing) == 0 {
			return &row
		}
	}
	return nil
}

// addImages adds one row to the page for each distinct image among tags. When the visitor pages through older tags,
// addImages skips images that also have a newer tag, because those have already been listed.
func (p repositoryPages) addImages(ctx context.Context, page *html.Tags, tags []fsm.TagInfo, isOlderPage bool) {
	repo := oci.Repo(page.Name)
	shown := map[digest.Digest]bool{}

	for _, tag := range tags {
		if shown[tag.Digest] || (isOlderPage && p.catalog.HasNewerTag(repo, tag)) {
			continue
		}
		shown[tag.Digest] = true

		ctx := inspect.WithBudget(ctx)
		row := p.images.tag(ctx, repo, tag)

		// In a sorted list, name the row after the tag that it was sorted by. Otherwise the order would look wrong.
		if i := slices.Index(row.Aliases, string(tag.Tag)); i >= 0 && page.Sort != "" {
			row.Name, row.Aliases[i] = row.Aliases[i], row.Name
		}

		if row.Kind == html.KindImage {
			row.Reports = p.images.listedScan(ctx, repo, tag.Digest)
		}
		page.Tags = append(page.Tags, row)
	}
}

// rows returns the tags for one page, in the order that the visitor asked for. It also sets the pagination fields of
// page.
func (p repositoryPages) rows(r *http.Request, s *httpguard.Session, page *html.Tags) ([]fsm.TagInfo, error) {
	repo := oci.Repo(page.Name)
	query := r.URL.Query()
	order := images.TagOrder(query.Get("sort"))

	if !order.IsValid() && page.Filter == "" {
		tags, next, err := p.catalog.NewestTags(repo, query.Get("after"), PageRows)
		if next != "" {
			page.Next = html.Path(page.Name, "") + "?" + url.Values{"after": {next}}.Encode()
		}
		return tags, err
	}

	// Sorting and filtering may both read all tags of the repository.
	scan, err := p.Scans.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()

	if order == images.ByName {
		return p.rowsByName(page, query.Get("last"))
	}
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
	repo := oci.Repo(page.Name)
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

	return p.describeTags(repo, names), nil
}

// rowsByName returns one page of the tags in name order. last is the last tag of the previous page, if there is one.
func (p repositoryPages) rowsByName(page *html.Tags, last string) ([]fsm.TagInfo, error) {
	repo := oci.Repo(page.Name)
	names, more, err := p.catalog.TagsByName(repo, page.Filter, last, PageRows)
	if err != nil {
		return nil, err
	}

	page.Sort = string(images.ByName)
	if more {
		next := url.Values{"sort": {page.Sort}, "filter": {page.Filter}, "last": {string(names[len(names)-1])}}
		page.Next = html.Path(page.Name, "") + "?" + next.Encode()
	}

	return p.describeTags(repo, names), nil
}

// describeTags looks tags up by name, and skips those that were deleted in the meantime.
func (p repositoryPages) describeTags(repo oci.Repo, names []oci.Tag) []fsm.TagInfo {
	var tags []fsm.TagInfo
	for _, name := range names {
		if tag, ok := p.catalog.Tag(repo, name); ok {
			tags = append(tags, tag)
		}
	}
	return tags
}

// policy returns the combined rules of the policies that match a repository.
func (p repositoryPages) policy(r *http.Request, s *httpguard.Session, repo oci.Repo) (html.Policy, error) {
	applied, rules, err := p.catalog.PoliciesOf(repo)
	if err != nil {
		return html.Policy{}, err
	}

	view := html.Policy{
		Undo:          time.Duration(cmp.Or(rules.Undo, fsm.DefaultUndo)) * time.Hour,
		Immutable:     rules.Immutable,
		SparseIndexes: rules.SparseIndexes,
		Signers:       rules.Signers,
		SignedTags:    rules.SignedTags,
	}

	name := client.AppliedPoliciesRequest{Repository: string(repo)}
	untagged, err := admin.CallFromPage(p.admin, s.Request, r, client.ExplainUntagged, name)
	if err != nil {
		return html.Policy{}, err
	}

	view.Mirrored = untagged.Mirrored
	if !rules.KeepsUntaggedForever() {
		view.UntaggedLimit = time.Duration(rules.UntaggedHours()) * time.Hour
	}

	for _, gate := range fsm.ScanGatesOf(applied) {
		view.ScannedTags = view.ScannedTags.Union(gate.Tags)
	}

	for _, rule := range rules.RetentionRules() {
		view.Retention = append(view.Retention, html.RetentionRule{
			Tags:         rule.Tags,
			KeepLast:     rule.KeepLast,
			KeepVersions: rule.KeepVersions,
			KeepUsed:     time.Duration(rule.KeepUsed) * time.Hour,
			KeepTags:     rule.KeepTags,
		})
	}

	for _, rule := range rules.Spared {
		view.Spared = append(view.Spared, html.RetentionRule{Tags: rule.Tags, KeepTags: rule.KeepTags})
	}

	for _, policy := range applied {
		if len(policy.Except) > 0 {
			view.Excepted = append(view.Excepted, policy.Pattern)
		}
	}

	view.Quotas, err = p.quotasOn(s, repo, fsm.PatternsOf(repo)...)
	return view, err
}
