package ui

import (
	"net/http"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// maxMovedTags is the number of tags in the rollback menu and on the History tab.
	maxMovedTags = 5
	// longHistoryRows is how many changes are read for the history of a chosen tag, and to find a rollback's target.
	longHistoryRows = 100
	// maxTextsForm is the size limit of the README form, in bytes. A browser sends a line break as six bytes.
	maxTextsForm = 7 * fsm.MaxReadme
)

// addTab adds the content of the page's selected tab, if the visitor may see it.
func (p repositoryPages) addTab(r *http.Request, s *httpguard.Session, page *html.Tags) error {
	repo := oci.Repo(page.Name)

	snapshot, err := p.access.Snapshot()
	if err != nil {
		return err
	}
	page.Visibility = visibilityOf(snapshot.Permissions, page.Name)

	switch page.Tab {
	case "untagged":
		err = p.addUntagged(r, s, page, r.URL.Query().Get("after"))
	case "readme", "edit":
		page.Texts.Readme, err = p.catalog.Readme(repo)
	case "history":
		err = p.addHistory(s, page, strings.TrimSpace(r.URL.Query().Get("tag")))
	case "access":
		page.Grants, err = p.accessTo(s, repo)
	case "settings":
		err = p.addSettings(r, s, page)
	default:
		page.Tab = ""
		err = p.addTags(r, s, page)
	}
	return err
}

// addSettings adds the repository's rules, and the space that its untagged images hold.
func (p repositoryPages) addSettings(r *http.Request, s *httpguard.Session, page *html.Tags) error {
	repo := oci.Repo(page.Name)

	var err error
	page.Policy, err = p.policy(r, s, repo)
	if err != nil || !page.MayPush {
		return err
	}

	// Measuring may read the whole repository.
	scan, err := p.Scans.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return err
	}
	defer scan.Release()

	unused, err := p.admin.Repositories.Unused(s, repo)
	page.Space = &html.Space{Reclaimable: unused.Reclaimable, Untagged: unused.Untagged}
	return err
}

// addUntagged adds the page of untagged images that follows a cursor.
func (p repositoryPages) addUntagged(r *http.Request, s *httpguard.Session, page *html.Tags, after string) error {
	request := client.UntaggedRequest{Repository: page.Name, After: after}
	untagged, err := p.admin.Repositories.Untagged(r.Context(), s, request)
	page.Untagged = untagged
	return err
}

// addHistory adds the recently deleted tags, and the history of the chosen tag or else of the recently moved ones.
func (p repositoryPages) addHistory(s *httpguard.Session, page *html.Tags, chosen string) error {
	repo := oci.Repo(page.Name)
	if err := s.Also(httpguard.Push, repo); err != nil {
		return err
	}

	page.Filter = chosen
	tags := []oci.Tag{oci.Tag(chosen)}
	rows := longHistoryRows

	var err error
	if chosen == "" {
		rows = historyRows
		tags, err = p.catalog.MovedTags(repo, maxMovedTags)
		if err != nil {
			return err
		}
	}

	for _, tag := range tags {
		if history := p.images.history(s, repo, tag, rows); history != nil {
			page.Histories = append(page.Histories, history)
		}
	}

	if page.MayChange {
		page.Trash, page.HasLargeTrash, err = p.admin.Repositories.DeletedTags(repo, historyRows)
	}
	return err
}

// rollbacks returns what `pier image rollback` would do to each of the recently moved tags.
func (p repositoryPages) rollbacks(s *httpguard.Session, repo oci.Repo) ([]html.Rollback, error) {
	tags, err := p.catalog.MovedTags(repo, maxMovedTags)
	if err != nil {
		return nil, err
	}

	var offers []html.Rollback
	for _, tag := range tags {
		stored, err := p.catalog.Moves(repo, tag, longHistoryRows)
		if err != nil {
			return nil, err
		}

		moves := make([]client.Move, len(stored))
		for i, move := range stored {
			moves[i] = client.Move{Digest: move.Digest.String(), Returned: move.Returned, Rollback: move.Rollback}
		}

		i := client.PreviousMove(moves)
		if i < 0 {
			continue
		}

		// The tag may have changed between the two reads.
		history := p.images.history(s, repo, tag, i+1)
		isUnchanged := history != nil && len(history.Moves) > i && history.Moves[i].Digest == moves[i].Digest
		if isUnchanged && history.Moves[i].CanReturn {
			offers = append(offers, html.Rollback{Tag: string(tag), To: history.Moves[i]})
		}
	}
	return offers, nil
}

// accessTo says who may access a repository. As on the Access page, owners see no grant from outside their namespaces.
func (p repositoryPages) accessTo(s *httpguard.Session, repo oci.Repo) ([]client.Grant, error) {
	if !s.Manages(string(repo)) {
		return nil, apierr.New(http.StatusForbidden, apierr.Denied,
			"only administrators and the owners of its namespace can see who may access %s", repo)
	}

	snapshot, err := p.access.Snapshot()
	if err != nil {
		return nil, err
	}

	var grants []client.Grant
	for _, grant := range snapshot.Stored.Grants {
		applies := grant.Right != auth.Monitor.String() && pattern.Pattern(grant.Pattern).Match(string(repo))
		if applies && s.Manages(grant.Pattern) && !snapshot.IsSuspended(grant) {
			grants = append(grants, client.Grant{Subject: grant.Subject, Right: grant.Right, Pattern: grant.Pattern})
		}
	}
	return grants, nil
}

// saveTexts handles the form for the description and the README, which is too large for UI.form.
func (p repositoryForms) saveTexts(w http.ResponseWriter, r *http.Request) error {
	if err := p.submitTexts(w, r); err != nil {
		return p.fail(w, r, nil, err)
	}

	redirect(w, r, html.Path(r.PostForm.Get("repository"), "")+"?tab=readme")
	return nil
}

func (p repositoryForms) submitTexts(w http.ResponseWriter, r *http.Request) error {
	// Strangers must not make the node wait for a form of this size, so the URL names the repository too.
	need, err := needsOnRepository(httpguard.Push)(r)
	if err != nil {
		return err
	}

	info := request.Of(w)
	info.Object = request.Object{Action: client.Prefix + client.SetRepository.Path, Repository: string(need.Repo)}
	if _, err := p.access.AuthorizePage(info, r, need); err != nil {
		return err
	}

	memory, err := info.Hold(maxTextsForm)
	if err != nil {
		return err
	}
	defer memory.Release()

	if err := httpguard.ReadLargeForm(w, r, maxTextsForm); err != nil {
		return err
	}

	_, err = admin.CallFromPage(p.admin, info, r, client.SetRepository, client.RepositoryChange{
		Repository:  r.PostForm.Get("repository"),
		Description: new(r.PostForm.Get("description")),
		Readme:      new(r.PostForm.Get("readme")),
	})
	return err
}
