package ui

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/oci"
)

// repositoryForms handles the forms that change repositories and their tags.
type repositoryForms struct{ *UI }

func (p repositoryForms) route() {
	p.mux.Handle("POST /-/tag/add", submitWithNotice(p.UI, client.SetTags, parseNewTag, tagAddedNotice))
	p.mux.Handle("POST /-/tag/set", submitWithNotice(p.UI, client.SetTags, parseTags, tagsSetNotice))
	p.mux.Handle("POST /-/tag/delete", submitWithNotice(p.UI, client.DeleteImages, parseDeletion, tagsDeletedNotice))

	p.mux.Handle("GET /-/tags/delete", p.page(needsOnRepository(access.Delete), p.confirmDeletion))
	p.mux.Handle("POST /-/tags/delete", submitWithNotice(p.UI, client.DeleteImages, parseSelection, tagsDeletedNotice))

	p.mux.Handle("GET /-/purge", p.page(needsOnRepository(access.Purge), p.confirmPurge))
	p.mux.Handle("POST /-/purge", submitWithNotice(p.UI, client.Purge, parsePurge, p.purgedNotice))

	p.mux.Handle("POST /-/repository/set", request.Handle(p.saveTexts))
	p.mux.Handle("POST /-/repository/rename", p.form(p.rename))
	p.mux.Handle("POST /-/repository/delete",
		submitWithNotice(p.UI, client.DeleteRepository, parseRepository, repoDeletedNotice))
}

// needsOnRepository requires a permission on the repository that is named in the "repository" query parameter.
func needsOnRepository(need access.Need) permission {
	return func(r *http.Request) (access.Permission, error) {
		repo, err := oci.ParseRepo(r.URL.Query().Get("repository"))
		if err != nil {
			return access.Permission{Need: access.Catalog}, err
		}
		return access.Permission{Need: need, Repo: repo}, nil
	}
}

// selection builds a confirmation page that lists up to limit of the images in the query, each with its tags.
func (p repositoryForms) selection(query url.Values, limit int) (html.Confirmation, error) {
	repo := query.Get("repository")
	page := html.Confirmation{Repository: repo, Back: html.Path(repo, "")}

	selected := query["image"]
	for _, image := range selected[:min(limit, len(selected))] {
		d, err := oci.ParseDigest(image)
		if err != nil {
			return html.Confirmation{}, err
		}

		tags := p.catalog.Names(oci.Repo(repo), d)
		page.Images = append(page.Images, html.Selected{Digest: image, Tags: tags})
	}
	return page, nil
}

// confirmDeletion lists every tag of the selected images, and asks the visitor to confirm their deletion.
func (p repositoryForms) confirmDeletion(r *http.Request, _ *access.Session) (html.Body, error) {
	page, err := p.selection(r.URL.Query(), 2*PageRows)
	if err != nil {
		return nil, err
	}

	page.Images = slices.DeleteFunc(page.Images, func(image html.Selected) bool { return len(image.Tags) == 0 })
	return page, nil
}

// confirmPurge asks the visitor to confirm the permanent removal of one image.
func (p repositoryForms) confirmPurge(r *http.Request, _ *access.Session) (html.Body, error) {
	page, err := p.selection(r.URL.Query(), 1)
	if err != nil {
		return nil, err
	}
	if len(page.Images) == 0 {
		return nil, fsm.ErrManifestUnknown
	}

	page.Purge = true
	return page, nil
}

// parseTags reads a form that rolls a tag back or restores it.
func parseTags(form url.Values) client.SetTagsRequest {
	return client.SetTagsRequest{
		Repository: form.Get("repository"),
		Digest:     form.Get("digest"),
		Tags:       splitNames(form.Get("tag")),
		Replace:    form.Get("replace") != "",
	}
}

// parseNewTag reads a form that adds exactly one tag, so that an empty name is refused.
func parseNewTag(form url.Values) client.SetTagsRequest {
	req := parseTags(form)
	req.Tags = []string{strings.TrimSpace(form.Get("tag"))}
	return req
}

func tagAddedNotice(_ url.Values, req client.SetTagsRequest, _ client.None) html.Notice {
	return html.Say(html.AcceptedMove, req.Repository+":"+req.Tags[0], html.Short(req.Digest))
}

func tagsSetNotice(_ url.Values, req client.SetTagsRequest, _ client.None) html.Notice {
	if len(req.Tags) == 0 {
		return html.Say(html.Restored, req.Repository+"@"+html.Short(req.Digest))
	}

	tags := req.Repository + ":" + strings.Join(req.Tags, ", ")
	if req.Replace {
		return html.Say(html.RolledBack, tags, html.Short(req.Digest))
	}
	return html.Say(html.Restored, tags)
}

func parseDeletion(form url.Values) client.DeleteRequest {
	return client.DeleteRequest{
		Repository: form.Get("repository"),
		Tags:       []client.TagAt{{Tag: form.Get("tag"), Digest: form.Get("digest")}},
	}
}

// parseSelection reads the form that confirmDeletion shows. Because the number of form fields is limited, all images
// share the "images" field, as space-separated entries of the form DIGEST,TAG,TAG.
func parseSelection(form url.Values) client.DeleteRequest {
	req := client.DeleteRequest{Repository: form.Get("repository")}
	for image := range strings.FieldsSeq(form.Get("images")) {
		digest, tags, _ := strings.Cut(image, ",")
		for _, tag := range splitNames(tags) {
			req.Tags = append(req.Tags, client.TagAt{Tag: tag, Digest: digest})
		}
	}
	return req
}

func tagsDeletedNotice(_ url.Values, req client.DeleteRequest, result client.DeleteAnswer) html.Notice {
	if len(req.Tags) == 1 && result.Deleted == 1 {
		return html.Say(html.DeletedOne, req.Repository+":"+req.Tags[0].Tag)
	}

	var notice html.Notice
	if result.Deleted > 0 {
		notice = html.Say(html.DeletedTags, strconv.Itoa(result.Deleted), strconv.Itoa(len(req.Tags)))
	}
	if result.Deleted < len(req.Tags) {
		notice = append(notice, html.Say(html.SomeTagsHaveMoved)...)
	}
	return notice
}

func parsePurge(form url.Values) client.PurgeRequest {
	return client.PurgeRequest{Repository: form.Get("repository"), Digest: form.Get("digest")}
}

func (p repositoryForms) purgedNotice(form url.Values, req client.PurgeRequest, result client.Collected) html.Notice {
	// Purging the last image also removes the repository, so the visitor can't return to its page.
	if _, err := p.state.RepoInfo(oci.Repo(req.Repository)); err != nil {
		form.Set("to", "/")
	}

	image := req.Repository + "@" + html.Short(req.Digest)
	notice := html.Say(html.Purged, image)
	if result.Blocked {
		notice = append(notice, html.Say(html.ImageIsBlocked)...)
	}
	return append(notice, leftoversNotice(result)...)
}

// leftoversNotice reports what remains after purging an image or emptying the trash: layers that other images share,
// and files on nodes that couldn't be reached.
func leftoversNotice(result client.Collected) html.Notice {
	var layers []string
	for _, d := range result.Shared {
		layers = append(layers, html.Short(d))
	}

	return slices.Concat(listNotice(html.LayersStay, layers), listNotice(html.NodesWillCatchUp, result.Waiting))
}

// listNotice returns a notice that inserts a comma-separated list into text. It returns nil if the list is empty.
func listNotice(text string, list []string) html.Notice {
	if len(list) == 0 {
		return nil
	}
	return html.Say(text, strings.Join(list, ", "))
}

func parseRepository(form url.Values) client.RepositoryRequest {
	return client.RepositoryRequest{Repository: form.Get("repository"), To: strings.TrimSpace(form.Get("name"))}
}

// rename renames a repository. It asks first if the new name's rules could delete or block images.
func (p repositoryForms) rename(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	in := parseRepository(r.PostForm)

	preview, err := in.PreviewRename(func(name client.ListRequest) ([]client.Policy, error) {
		return admin.CallFromPage(p.admin, info, r, client.ExplainPolicy, name)
	})

	// The rename itself says best which permission is missing.
	if err != nil && apierr.From(err).Status != http.StatusForbidden {
		return err
	}

	isRisky := preview.MayDelete() || preview.MayBlock()
	if isRisky && !r.PostForm.Has("confirmed") {
		info.Object = request.Object{} // The question is no change, so it stays out of the audit log.
		return p.write(w, r, http.StatusOK, nil, html.Confirmation{
			Repository: in.Repository, NewName: in.To, Rules: preview, Back: html.Path(in.Repository, ""),
		})
	}

	change, err := admin.CallFromPage(p.admin, info, r, client.RenameRepository, in)
	if err != nil {
		return err
	}

	r.PostForm.Set("to", html.Path(in.To, ""))
	html.SetNotice(w, append(html.Say(html.Renamed, in.Repository, in.To), rulesNotice(change)...))
	return nil
}

func repoDeletedNotice(form url.Values, in client.RepositoryRequest, _ client.None) html.Notice {
	form.Set("to", "/")
	return html.Say(html.DeletedOne, in.Repository)
}
