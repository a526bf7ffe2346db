package ui

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/client"
	"pier/api/html"
	"pier/fsm"
)

// repositoryPages shows the tags of one repository, or one of its images.
type repositoryPages struct {
	*UI
	images imageViews
}

func (p repositoryPages) route() {
	p.mux.Handle("GET /{name...}", p.page(pullNamed, p.named))
	p.mux.Handle("GET /-/r/{name...}", p.page(pullNamed, p.named))
	p.mux.Handle("POST /-/tag/set", submit(p.UI, client.SetTags, parseTags))
	p.mux.Handle("POST /-/tag/delete", submit(p.UI, client.DeleteImages, parseDeletion))
}

// named shows the repository or the image that the path names.
func (p repositoryPages) named(r *http.Request, s *access.Session) (html.Body, error) {
	ref, err := parseReference(r.PathValue("name"))
	if err != nil {
		return nil, err
	}
	if ref.tag == "" && ref.digest == "" {
		return p.repository(r, s, ref.repo)
	}
	return p.images.image(r, s, ref)
}

// repository shows the tags of a repository, the newest first. An image with several tags has one row.
func (p repositoryPages) repository(r *http.Request, s *access.Session, repo fsm.Repo) (html.Body, error) {
	info, err := p.state.RepoInfo(repo)
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	out := html.Tags{
		Name: string(repo), Count: info.Tags, Bytes: info.Bytes, Pulled: info.Pulled, Filter: query.Get("filter"),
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
	var tags []fsm.TagInfo
	if out.Filter != "" {
		tags, err = p.filterTags(r.Context(), s, repo, out.Filter)
		out.More = len(tags) == PageRows
	} else {
		var next string
		tags, next, err = p.images.newestTags(repo, query.Get("after"), PageRows)
		if next != "" {
			out.Next = html.Path(string(repo), "") + "?" + url.Values{"after": {next}}.Encode()
		}
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), detailTime)
	defer cancel()
	shown := map[digest.Digest]bool{}
	for _, t := range tags {
		if !shown[t.Digest] && (query.Get("after") == "" || !p.hasNewerName(repo, t)) {
			shown[t.Digest] = true
			out.Tags = append(out.Tags, p.images.tag(ctx, repo, t))
		}
	}
	return out, nil
}

// hasNewerName reports whether the image has a newer tag, under which it is already listed.
func (p repositoryPages) hasNewerName(repo fsm.Repo, t fsm.TagInfo) bool {
	names, err := p.state.TagsOf(repo, t.Digest, maxAliases)
	return err == nil && len(names) > 1 && slices.ContainsFunc(names, func(name fsm.Tag) bool {
		moves, err := p.state.History(repo, name, 1)
		return err == nil && len(moves) > 0 && moves[0].Time.After(t.Time)
	})
}

// filterTags returns tags that contain a text, the newest first. If more tags match than fit on a page, it takes the
// first ones by name.
func (p repositoryPages) filterTags(
	ctx context.Context, s *access.Session, repo fsm.Repo, text string,
) (found []fsm.TagInfo, err error) {
	scan, err := p.Scans.Acquire(ctx, s.Request.Source, 1, nil)
	if err != nil {
		return nil, err
	}
	defer scan.Release()
	after := ""
	for more := true; more && len(found) < PageRows; {
		var names []fsm.Tag
		if names, more, err = p.state.Tags(repo, after, 1000); err != nil {
			return nil, err
		}
		for _, name := range names {
			after = string(name)
			if !strings.Contains(strings.ToLower(after), strings.ToLower(text)) || len(found) == PageRows ||
				s.HidesTag(repo, name) {
				continue
			}
			if moves, err := p.state.History(repo, name, 1); err == nil && len(moves) > 0 {
				found = append(found, fsm.TagInfo{Tag: name, Move: moves[0]})
			}
		}
	}
	slices.SortStableFunc(found, func(a, b fsm.TagInfo) int { return b.Time.Compare(a.Time) })
	return found, nil
}

// policy returns the combined rules of the policies that match a repository.
func (p repositoryPages) policy(repo fsm.Repo) (html.Policy, error) {
	all, rules, err := p.state.PoliciesOf(repo)
	out := html.Policy{
		Immutable: rules.Immutable, KeepLast: rules.KeepLast, KeepUsed: time.Duration(rules.KeepUsed) * time.Hour,
		KeepTags: rules.KeepTags,
	}
	for _, policy := range all {
		if policy.Quota > 0 {
			out.Quotas = append(out.Quotas, html.Quota{Pattern: policy.Pattern, Used: policy.Used, Limit: policy.Quota})
		}
	}
	return out, err
}

// maxTrash is how many deleted tags a repository's page looks at.
const maxTrash = 1000

// trash returns the tags of a repository that were deleted last, if the visitor may restore them.
func (p repositoryPages) trash(s *access.Session, repo fsm.Repo) (out []html.Deleted, err error) {
	if !mayChange(s, repo) {
		return nil, nil
	}
	deleted, _, err := p.state.Trash(repo, "", maxTrash)
	slices.SortStableFunc(deleted, func(a, b fsm.Deleted) int {
		return cmp.Compare(b.Time.UnixMilli(), a.Time.UnixMilli())
	})
	for _, d := range deleted {
		if d.Tag != "" && len(out) < historyRows {
			out = append(out, html.Deleted{
				Repository: string(repo), Tag: string(d.Tag), Digest: d.Digest.String(), Time: d.Time, By: d.By,
			})
		}
	}
	return out, err
}

// parseTags reads a form that rolls a tag back or restores it.
func parseTags(form url.Values) client.SetTagsRequest {
	return client.SetTagsRequest{
		Repository: form.Get("repository"), Digest: form.Get("digest"), Tags: splitNames(form.Get("tag")),
		Replace: form.Get("replace") != "",
	}
}

func parseDeletion(form url.Values) client.DeleteRequest {
	return client.DeleteRequest{
		Repository: form.Get("repository"), Tags: []client.TagAt{{Tag: form.Get("tag"), Digest: form.Get("digest")}},
	}
}
