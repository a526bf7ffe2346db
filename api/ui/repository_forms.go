package ui

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access"
	"pier/api/client"
	"pier/api/html"
	"pier/fsm"
)

// repositoryForms changes repositories and their tags.
type repositoryForms struct{ *UI }

func (p repositoryForms) route() {
	p.mux.Handle("POST /-/tag/set", submitWithNotice(p.UI, client.SetTags, parseTags, tagsSetNotice))
	p.mux.Handle("POST /-/tag/delete", submitWithNotice(p.UI, client.DeleteImages, parseDeletion, tagsDeletedNotice))
	p.mux.Handle("GET /-/tags/delete", p.page(needsOnRepository(access.Delete), p.confirmDeletion))
	p.mux.Handle("POST /-/tags/delete", submitWithNotice(p.UI, client.DeleteImages, parseSelection, tagsDeletedNotice))
	p.mux.Handle("GET /-/purge", p.page(needsOnRepository(access.Purge), p.confirmPurge))
	p.mux.Handle("POST /-/purge", submitWithNotice(p.UI, client.Purge, parsePurge, p.purgedNotice))
	p.mux.Handle("POST /-/repository/rename", submitWithNotice(p.UI, client.RenameRepository, parseRepository, renamedNotice))
	p.mux.Handle("POST /-/repository/delete", submitWithNotice(p.UI, client.DeleteRepository, parseRepository, repoDeletedNotice))
}

// needsOnRepository returns the permission of a page with the query parameter repository.
func needsOnRepository(need access.Need) permission {
	return func(r *http.Request) (access.Permission, error) {
		repo, err := fsm.ParseRepo(r.URL.Query().Get("repository"))
		if err != nil {
			return access.Permission{Need: access.Catalog}, err
		}
		return access.Permission{Need: need, Repo: repo}, nil
	}
}

// selection returns the first n images that the query names, with their tags.
func (p repositoryForms) selection(query url.Values, n int) (html.Confirmation, error) {
	repo := query.Get("repository")
	out := html.Confirmation{Repository: repo, Back: html.Path(repo, "")}
	for _, image := range query["image"][:min(n, len(query["image"]))] {
		d, err := fsm.ParseDigest(image)
		if err != nil {
			return out, err
		}
		out.Images = append(out.Images, html.Selected{
			Digest: image, Tags: p.catalog.Names(fsm.Repo(repo), d),
		})
	}
	return out, nil
}

// confirmDeletion lists all tags of the selected rows, before they are deleted.
func (p repositoryForms) confirmDeletion(r *http.Request, _ *access.Session) (html.Body, error) {
	out, err := p.selection(r.URL.Query(), 2*PageRows)
	out.Images = slices.DeleteFunc(out.Images, func(image html.Selected) bool { return len(image.Tags) == 0 })
	return out, err
}

func (p repositoryForms) confirmPurge(r *http.Request, _ *access.Session) (html.Body, error) {
	out, err := p.selection(r.URL.Query(), 1)
	if out.Purge = true; err == nil && len(out.Images) == 0 {
		err = fsm.ErrManifestUnknown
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

func tagsSetNotice(_ url.Values, in client.SetTagsRequest, _ client.None) html.Notice {
	tags := in.Repository + ":" + strings.Join(in.Tags, ", ")
	switch {
	case len(in.Tags) == 0:
		return html.Say(html.Restored, in.Repository+"@"+html.Short(in.Digest))
	case in.Replace:
		return html.Say(html.RolledBack, tags, html.Short(in.Digest))
	}
	return html.Say(html.Restored, tags)
}

func parseDeletion(form url.Values) client.DeleteRequest {
	return client.DeleteRequest{
		Repository: form.Get("repository"), Tags: []client.TagAt{{Tag: form.Get("tag"), Digest: form.Get("digest")}},
	}
}

// parseSelection reads the form of confirmDeletion. Its field images has a word DIGEST,TAG,TAG for each image, since a
// form may have only few fields.
func parseSelection(form url.Values) client.DeleteRequest {
	out := client.DeleteRequest{Repository: form.Get("repository")}
	for image := range strings.FieldsSeq(form.Get("images")) {
		digest, tags, _ := strings.Cut(image, ",")
		for _, tag := range splitNames(tags) {
			out.Tags = append(out.Tags, client.TagAt{Tag: tag, Digest: digest})
		}
	}
	return out
}

func tagsDeletedNotice(_ url.Values, in client.DeleteRequest, out client.DeleteAnswer) (n html.Notice) {
	if len(in.Tags) == 1 && out.Deleted == 1 {
		return html.Say(html.DeletedOne, in.Repository+":"+in.Tags[0].Tag)
	}
	if out.Deleted > 0 {
		n = html.Say(html.DeletedTags, strconv.Itoa(out.Deleted), strconv.Itoa(len(in.Tags)))
	}
	if out.Deleted < len(in.Tags) {
		n = append(n, html.Say(html.SomeTagsHaveMoved)...)
	}
	return n
}

func parsePurge(form url.Values) client.PurgeRequest {
	return client.PurgeRequest{Repository: form.Get("repository"), Digest: form.Get("digest")}
}

func (p repositoryForms) purgedNotice(form url.Values, in client.PurgeRequest, out client.Collected) html.Notice {
	if _, err := p.state.RepoInfo(fsm.Repo(in.Repository)); err != nil { // it was the last image
		form.Set("to", "/")
	}
	return append(html.Say(html.Purged, in.Repository+"@"+html.Short(in.Digest)), leftoversNotice(out)...)
}

// leftoversNotice names what a purge or the emptying of the trash has not removed.
func leftoversNotice(out client.Collected) html.Notice {
	var layers []string
	for _, d := range out.Shared {
		layers = append(layers, html.Short(d))
	}
	return slices.Concat(listNotice(html.LayersStay, layers), listNotice(html.NodesWillCatchUp, out.Waiting))
}

// listNotice returns a sentence about a list, or none if the list is empty.
func listNotice(text string, list []string) html.Notice {
	if len(list) == 0 {
		return nil
	}
	return html.Say(text, strings.Join(list, ", "))
}

func parseRepository(form url.Values) client.RepositoryRequest {
	return client.RepositoryRequest{Repository: form.Get("repository"), To: strings.TrimSpace(form.Get("name"))}
}

func renamedNotice(form url.Values, in client.RepositoryRequest, out client.RuleChange) html.Notice {
	form.Set("to", html.Path(in.To, ""))
	return append(html.Say(html.Renamed, in.Repository, in.To), rulesNotice(out)...)
}

func repoDeletedNotice(form url.Values, in client.RepositoryRequest, _ client.None) html.Notice {
	form.Set("to", "/")
	return html.Say(html.DeletedOne, in.Repository)
}
