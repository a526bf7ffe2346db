package ui

import (
	"cmp"
	"net/http"
	"net/url"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/html"
	"pier/fsm"
	"pier/images"
)

// trashPage shows and restores what was deleted.
type trashPage struct{ *UI }

func (p trashPage) route() {
	p.mux.Handle("GET /-/trash", p.page(needs(access.Catalog), p.list))
	p.mux.Handle("POST /-/repository/restore", submitWithNotice(p.UI, client.RestoreRepository, parseRepository, restoredNotice))
	p.mux.Handle("POST /-/trash/empty", submitWithNotice(p.UI, client.Collect, parseEmptying, emptiedNotice))
}

// list shows what was deleted in the repositories that the visitor may push to.
func (p trashPage) list(r *http.Request, s *access.Session) (html.Body, error) {
	if s.Caller().Kind == auth.KindAnonymous && !p.access.HasPublic() {
		return nil, access.ErrLogin
	}
	in := client.ListRequest{Pattern: r.URL.Query().Get("pattern"), After: r.URL.Query().Get("after")}
	page, err := admin.CallFromPage(p.admin, s.Request, r, client.ListTrash, in)
	out := html.Trash{Pattern: in.Pattern}
	one, invalid := fsm.ParseRepo(in.Pattern)
	out.MayEmpty = s.Stale == nil && (in.Pattern == "" && s.IsAdmin() || invalid == nil && s.MayAdmin(one))
	for _, d := range page.Deleted {
		repo := fsm.Repo(d.Repository)
		taken := p.catalog.IsTaken(images.Reference{Repo: repo, Tag: fsm.Tag(d.Tag), Digest: digest.Digest(d.Digest)})
		out.Items = append(out.Items, html.TrashItem{
			Deleted:    d,
			Taken:      taken,
			MayPurge:   d.Digest != "" && s.MayAdmin(repo),
			MayRestore: mayChange(s, repo) && (d.Digest != "" || !taken || s.MayDelete(repo)),
		})
	}
	if page.Next != "" {
		out.Next = "/-/trash?" + url.Values{"pattern": {in.Pattern}, "after": {page.Next}}.Encode()
	}
	return out, err
}

func restoredNotice(_ url.Values, in client.RepositoryRequest, out client.RuleChange) html.Notice {
	return append(html.Say(html.Restored, cmp.Or(in.To, in.Repository)), rulesNotice(out)...)
}

func parseEmptying(form url.Values) client.CollectRequest {
	return client.CollectRequest{Repository: form.Get("repository"), Trash: true}
}

func emptiedNotice(_ url.Values, _ client.CollectRequest, out client.Collected) html.Notice {
	return append(html.Say(html.EmptiedTrash), leftoversNotice(out)...)
}
