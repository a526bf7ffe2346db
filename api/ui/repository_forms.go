package ui

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/oci"
)

var errNoImageSelected = apierr.New(http.StatusBadRequest, apierr.Invalid,
	"select at least one untagged image in the list first")

// repositoryForms handles the forms that change repositories and their tags.
type repositoryForms struct{ *UI }

func (p repositoryForms) route() {
	p.mux.Handle("POST /-/tag/add", submitWithNotice(p.UI, client.SetTags, parseNewTag, tagAddedNotice))
	p.mux.Handle("POST /-/tag/set", submitWithNotice(p.UI, client.SetTags, parseTags, tagsSetNotice))
	p.mux.Handle("POST /-/tag/delete", submitWithNotice(p.UI, client.DeleteImages, parseDeletion, tagsDeletedNotice))

	p.mux.Handle("GET /-/tags/delete", p.page(needsOnRepository(httpguard.Delete), p.confirmDeletion))
	p.mux.Handle("POST /-/tags/delete", submitWithNotice(p.UI, client.DeleteImages, parseSelection, tagsDeletedNotice))

	p.mux.Handle("GET /-/image/delete", p.page(needsOnRepository(httpguard.Delete), p.confirmImageDeletion))
	p.mux.Handle("POST /-/image/delete", p.form(p.deleteUntagged))

	p.mux.Handle("GET /-/purge", p.page(needsOnRepository(httpguard.Purge), p.confirmPurge))
	p.mux.Handle("POST /-/purge", submitWithNotice(p.UI, client.Purge, parsePurge, p.purgedNotice))

	p.mux.Handle("POST /-/repository/set", request.Handle(p.saveTexts))
	p.mux.Handle("POST /-/repository/rename", p.form(p.rename))
	p.mux.Handle("POST /-/repository/delete", p.form(p.deleteRepository))
}

// needsOnRepository requires a permission on the repository that is named in the "repository" query parameter.
func needsOnRepository(need httpguard.Need) permission {
	return func(r *http.Request) (httpguard.Permission, error) {
		repo, err := oci.ParseRepo(r.URL.Query().Get("repository"))
		if err != nil {
			return httpguard.Permission{Need: httpguard.Catalog}, err
		}
		return httpguard.Permission{Need: need, Repo: repo}, nil
	}
}

// selection builds a confirmation page that lists the given images, each with its tags.
func (p repositoryForms) selection(r *http.Request, s *httpguard.Session, digests []string) (html.Confirmation, error) {
	repo := r.URL.Query().Get("repository")
	page := html.Confirmation{Repository: repo, Back: html.Path(repo, "")}

	selected := client.PreviewRequest{Repository: repo, Digests: strings.TrimSpace(strings.Join(digests, " "))}
	if selected.Digests == "" {
		return page, nil // An empty selection would stand for the whole repository.
	}

	var err error
	page.Preview, err = p.admin.Repositories.PreviewWithEarlier(r.Context(), s, selected)

	for _, entry := range page.Preview.Affected {
		i := slices.IndexFunc(page.Images, func(image html.Selected) bool { return image.Digest == entry.Digest })
		if i < 0 {
			i = len(page.Images)
			page.Images = append(page.Images, html.Selected{Digest: entry.Digest})
		}
		if entry.Tag != "" {
			page.Images[i].Tags = append(page.Images[i].Tags, entry.Tag)
		}
	}
	return page, err
}

// confirmDeletion lists the tags of the selected images, and asks the visitor to confirm their deletion.
func (p repositoryForms) confirmDeletion(r *http.Request, s *httpguard.Session) (html.Body, error) {
	page, err := p.selection(r, s, r.URL.Query()["image"])
	if err != nil {
		return nil, err
	}

	// The form can delete only the tags that it lists.
	if page.Preview.Omitted > 0 {
		return nil, apierr.New(http.StatusBadRequest, apierr.Invalid, "these images have too many tags; select fewer images")
	}

	page.Images = slices.DeleteFunc(page.Images, func(image html.Selected) bool { return len(image.Tags) == 0 })
	if len(page.Images) == 0 {
		return nil, apierr.New(http.StatusBadRequest, apierr.Invalid, "select at least one tag in the list first")
	}
	return page, nil
}

// confirmImageDeletion asks the visitor to confirm the deletion of a selection from the list of untagged images.
func (p repositoryForms) confirmImageDeletion(r *http.Request, s *httpguard.Session) (html.Body, error) {
	page, err := p.selection(r, s, r.URL.Query()["image"])
	if err != nil {
		return nil, err
	}

	page.Images = slices.DeleteFunc(page.Images, func(image html.Selected) bool { return len(image.Tags) > 0 })
	if len(page.Images) == 0 {
		return nil, errNoImageSelected
	}

	page.WholeImage = true
	page.Back += "?tab=untagged"
	return page, nil
}

// confirmPurge asks the visitor to confirm the permanent removal of one image.
func (p repositoryForms) confirmPurge(r *http.Request, s *httpguard.Session) (html.Body, error) {
	page, err := p.selection(r, s, []string{r.URL.Query().Get("image")})
	if err != nil {
		return nil, err
	}
	if len(page.Images) != 1 {
		return nil, fsm.ErrManifestUnknown
	}

	page.Purge = true
	return page, nil
}

// parseTags reads a form that rolls a tag back or restores it.
func parseTags(form url.Values) client.SetTagsRequest {
	// Only the form that restores a tag under a new name has this hidden field.
	pushed, _ := time.Parse(time.RFC3339, form.Get("pushed"))

	return client.SetTagsRequest{
		Repository: form.Get("repository"),
		Digest:     form.Get("digest"),
		Tags:       splitNames(form.Get("tag")),
		Replace:    form.Get("replace") != "",
		Rollback:   form.Get("replace") != "",
		Pushed:     pushed,
	}
}

// parseNewTag reads a form that adds exactly one tag, so that an empty name is refused.
func parseNewTag(form url.Values) client.SetTagsRequest {
	req := parseTags(form)
	req.Tags = []string{strings.TrimSpace(form.Get("tag"))}
	req.Rollback = false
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
	if req.Rollback {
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

// deleteUntagged moves the images in the space-separated "digest" field to the trash. It skips those that have been
// tagged since the visitor selected them, for example by a rollback, because their tags would go too.
func (p repositoryForms) deleteUntagged(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	repo := r.PostForm.Get("repository")

	selected := strings.Fields(r.PostForm.Get("digest"))
	if len(selected) == 0 {
		return errNoImageSelected
	}

	selection := client.PreviewRequest{Repository: repo, Digests: strings.Join(selected, " ")}
	preview, err := admin.CallFromPage(p.admin, info, r, client.PreviewChange, selection)
	if err != nil {
		return err
	}

	deleted := 0
	for _, image := range preview.Affected {
		if image.Tag != "" {
			continue
		}

		deletion := client.DeleteRequest{Repository: repo, Digest: image.Digest}
		_, err := admin.CallFromPage(p.admin, info, r, client.DeleteImages, deletion)
		if errors.Is(err, fsm.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			return err
		}
		deleted++
	}

	html.SetNotice(w, imagesDeletedNotice(repo, selected, deleted))
	return nil
}

func imagesDeletedNotice(repo string, selected []string, deleted int) html.Notice {
	if len(selected) == 1 && deleted == 1 {
		return html.Say(html.DeletedOne, repo+"@"+html.Short(selected[0]))
	}

	var notice html.Notice
	if deleted > 0 {
		notice = html.Say(html.DeletedImages, strconv.Itoa(deleted), strconv.Itoa(len(selected)))
	}
	if deleted < len(selected) {
		notice = append(notice, html.Say(html.ImagesHaveChanged)...)
	}
	return notice
}

func parsePurge(form url.Values) client.PurgeRequest {
	return client.PurgeRequest{Repository: form.Get("repository"), Digest: form.Get("digest")}
}

func (p repositoryForms) purgedNotice(form url.Values, req client.PurgeRequest, result client.Collected) html.Notice {
	// Purging the last image also removes the repository, so the visitor can't return to its page.
	if _, err := p.catalog.RepoInfo(oci.Repo(req.Repository)); err != nil {
		form.Set("to", "/")
	}

	image := req.Repository + "@" + html.Short(req.Digest)
	notice := html.Say(html.Purged, image)
	if result.Blocked {
		notice = append(notice, html.Say(html.ImageIsBlocked)...)
	}
	return slices.Concat(notice, html.EarlierNotice(result.Earlier), leftoversNotice(result))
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

// askIfRisky shows the question before a change to a whole repository, if the change could harm running images or
// immutable tags, if the question's rules could, or if it publishes them. It reports whether it has handled
// the request.
func (p repositoryForms) askIfRisky(w http.ResponseWriter, r *http.Request, question html.Confirmation) (bool, error) {
	if r.PostForm.Has("confirmed") {
		return false, nil
	}

	info := request.Of(w)
	whole := client.PreviewRequest{Repository: question.Repository}

	preview, err := admin.CallFromPage(p.admin, info, r, client.PreviewChange, whole)
	if isUnexpected(err) {
		return true, err
	}

	if !preview.NeedsWarning() && !question.HasRiskyRules() && !question.Rules.NewReaders.IsPublic() {
		return false, nil
	}

	question.Preview = preview
	question.Back = html.Path(question.Repository, "") + "?tab=settings"
	return true, p.ask(w, r, question)
}

// ask responds to a form with a question.
func (p *UI) ask(w http.ResponseWriter, r *http.Request, question html.Confirmation) error {
	question.Form = r.PostForm.Get("form")
	return p.write(w, r, http.StatusOK, nil, question)
}

// isUnexpected reports whether a preview has failed for another reason than a missing permission. The change itself
// says best which permission is missing, and its refusal belongs in the audit log.
func isUnexpected(err error) bool {
	return err != nil && apierr.From(err).Status != http.StatusForbidden
}

// previewUntaggedLimit returns the client.RuleChange.UntaggedLimit of giving a repository a new name.
func (p *UI) previewUntaggedLimit(info *request.Info, r *http.Request, in client.RepositoryRequest) (string, error) {
	return in.PreviewUntaggedLimit(func(name client.AppliedPoliciesRequest) (client.UntaggedRule, error) {
		return admin.CallFromPage(p.admin, info, r, client.ExplainUntagged, name)
	})
}

// rename renames a repository. It asks first if that is risky.
func (p repositoryForms) rename(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	in := parseRepository(r.PostForm)

	rules, err := in.PreviewRename(func(name client.AppliedPoliciesRequest) ([]client.Policy, error) {
		return admin.CallFromPage(p.admin, info, r, client.ExplainPolicy, name)
	})
	if isUnexpected(err) {
		return err
	}

	names := client.ReadersRequest{Repository: in.To, From: in.Repository}
	rules.NewReaders, err = admin.CallFromPage(p.admin, info, r, client.PreviewReaders, names)
	if isUnexpected(err) {
		return err
	}

	rules.UntaggedLimit, err = p.previewUntaggedLimit(info, r, in)
	if isUnexpected(err) {
		return err
	}

	question := html.Confirmation{Repository: in.Repository, NewName: in.To, Rules: rules}
	if handled, err := p.askIfRisky(w, r, question); handled {
		return err
	}

	change, err := admin.CallFromPage(p.admin, info, r, client.RenameRepository, in)
	if err != nil {
		return err
	}

	r.PostForm.Set("to", html.Path(in.To, ""))
	html.SetNotice(w, append(html.Say(html.Renamed, in.Repository, in.To), rulesNotice(change)...))
	return nil
}

// deleteRepository moves a repository to the trash. It asks first if that is risky.
func (p repositoryForms) deleteRepository(w http.ResponseWriter, r *http.Request) error {
	in := client.RepositoryName{Repository: parseRepository(r.PostForm).Repository}

	question := html.Confirmation{Repository: in.Repository, WholeRepository: true}
	if handled, err := p.askIfRisky(w, r, question); handled {
		return err
	}

	if _, err := admin.CallFromPage(p.admin, request.Of(w), r, client.DeleteRepository, in); err != nil {
		return err
	}

	r.PostForm.Set("to", "/")
	html.SetNotice(w, html.Say(html.DeletedOne, in.Repository))
	return nil
}
