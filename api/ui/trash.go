package ui

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/internal/oci"
)

// trashPage lists deleted tags, images and repositories, and lets visitors restore them or empty the trash.
type trashPage struct{ *UI }

func (p trashPage) route() {
	p.mux.Handle("GET /-/trash", p.page(needs(httpguard.Catalog), p.list))
	p.mux.Handle("POST /-/repository/restore", p.form(p.restoreRepository))
	p.mux.Handle("POST /-/tag/restore", submitWithNotice(p.UI, client.RestoreTags, parseDeletedTag, tagRestoredNotice))
	p.mux.Handle("POST /-/trash/restore", p.form(p.restoreAll))
	p.mux.Handle("POST /-/trash/empty", submitWithNotice(p.UI, client.Collect, parseEmptying, emptiedNotice))
}

// list shows what was deleted in the repositories that the visitor may push to.
func (p trashPage) list(r *http.Request, s *httpguard.Session) (html.Body, error) {
	query := r.URL.Query()
	req := client.TrashRequest{Pattern: query.Get("pattern"), Tag: query.Get("tags"), After: query.Get("after")}
	trash, err := p.deletedSince(s.Request, r, req, query.Get("since"))
	if err != nil {
		return nil, err
	}

	page := html.Trash{Pattern: req.Pattern, Tags: req.Tag, Since: query.Get("since")}

	// Emptying the trash would remove more than a narrowed page shows.
	isNarrowed := page.Tags != "" || page.Since != ""
	page.MayEmpty = !isNarrowed && mayEmptyTrash(s, req.Pattern)

	for _, deleted := range trash.Deleted {
		page.Items = append(page.Items, p.item(s, deleted))
	}
	if trash.Next != "" {
		query.Set("after", trash.Next)
		page.Next = "/-/trash?" + query.Encode()
	}
	return page, nil
}

// mayEmptyTrash reports whether the page offers to empty the trash. That is possible for the whole registry or for a
// single repository, but not for a pattern with wildcards.
func mayEmptyTrash(s *httpguard.Session, pattern string) bool {
	if s.Stale != nil {
		return false
	}
	if pattern == "" {
		return s.IsAdmin()
	}

	repo, err := oci.ParseRepo(pattern)
	return err == nil && s.MayAdmin(repo)
}

// item returns the row for an entry in the trash, with the actions that the visitor may take.
func (p trashPage) item(s *httpguard.Session, deleted client.Deleted) html.TrashItem {
	repo := oci.Repo(deleted.Repository)

	// A repository whose name has been reused must be restored under a new name, which requires the delete permission.
	isRepository := deleted.Digest == ""
	needsRename := isRepository && deleted.Taken

	return html.TrashItem{
		Deleted:    deleted,
		MayPurge:   !isRepository && s.MayAdmin(repo),
		MayRestore: mayChange(s, repo) && (!needsRename || s.MayDelete(repo)),
	}
}

// restoreRepository restores a deleted repository. It asks first if the repository would be public, or would lose
// untagged images under its new name.
func (p trashPage) restoreRepository(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	in := parseRepository(r.PostForm)
	name := cmp.Or(in.To, in.Repository)

	readers, err := admin.CallFromPage(p.admin, info, r, client.PreviewReaders, client.ReadersRequest{Repository: name})
	if isUnexpected(err) {
		return err
	}

	limit, err := p.previewUntaggedLimit(info, r, in)
	if isUnexpected(err) {
		return err
	}

	isRisky := readers.IsPublic() || limit != ""
	if isRisky && !r.PostForm.Has("confirmed") {
		return p.ask(w, r, html.Confirmation{
			Repository: in.Repository,
			NewName:    name,
			Restore:    true,
			Rules:      client.RuleChange{NewReaders: readers, UntaggedLimit: limit},
			Back:       "/-/trash",
		})
	}

	change, err := admin.CallFromPage(p.admin, info, r, client.RestoreRepository, in)
	if err != nil {
		return err
	}

	html.SetNotice(w, append(html.Say(html.Restored, name), rulesNotice(change)...))
	return nil
}

func parseEmptying(form url.Values) client.CollectRequest {
	return client.CollectRequest{Repository: form.Get("repository"), Trash: true}
}

func emptiedNotice(_ url.Values, _ client.CollectRequest, out client.Collected) html.Notice {
	return slices.Concat(html.Say(html.EmptiedTrash), listNotice(html.ImagesStay, out.Kept), leftoversNotice(out))
}
