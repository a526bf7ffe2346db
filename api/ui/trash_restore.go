package ui

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/units"
)

// deletedSince returns the next page of the trash that has entries which were deleted within the period, such as "2h".
// An empty period selects all entries.
func (p trashPage) deletedSince(
	info *request.Info, r *http.Request, req client.TrashRequest, period string,
) (client.Trash, error) {
	var since time.Time
	if period != "" {
		var err error
		since, err = units.ParseSince(period, time.Now())
		if err != nil {
			return client.Trash{}, model.Blamef("since", apierr.New(http.StatusBadRequest, apierr.Invalid, "since: %v", err),
				"%v", units.ErrDuration)
		}
	}

	for {
		page, err := admin.CallFromPage(p.admin, info, r, client.ListTrash, req)
		if err != nil {
			return page, err
		}

		page.Deleted = slices.DeleteFunc(page.Deleted, func(d client.Deleted) bool { return d.Time.Before(since) })
		if len(page.Deleted) > 0 || page.Next == "" {
			return page, nil
		}
		req.After = page.Next
	}
}

// restorableTags returns the deleted tags that a form's filter selects, and separately those whose names are in use
// again. It stops reading once it has more tags than one call can restore.
func (p trashPage) restorableTags(
	info *request.Info, r *http.Request, repo oci.Repo,
) (tags []client.TagAt, taken []string, err error) {
	req := client.TrashRequest{Pattern: string(repo), Tag: cmp.Or(r.PostForm.Get("tags"), "*")}

	for {
		page, err := p.deletedSince(info, r, req, r.PostForm.Get("since"))
		if err != nil {
			return nil, nil, err
		}

		for _, entry := range page.Deleted {
			if entry.Taken {
				taken = append(taken, entry.Tag)
			} else {
				tags = append(tags, client.TagAt{Tag: entry.Tag, Digest: entry.Digest})
			}
		}

		if page.Next == "" || len(tags) > client.MaxRestoredTags {
			return tags, taken, nil
		}
		req.After = page.Next
	}
}

// restoreAll restores the tags of one repository that match the page's filter. It makes a single change, because a
// request has a single line in the audit log.
func (p trashPage) restoreAll(w http.ResponseWriter, r *http.Request) error {
	repo, err := oci.ParseRepo(r.PostForm.Get("repository"))
	if err != nil {
		return err
	}

	tags, taken, err := p.restorableTags(request.Of(w), r, repo)
	if err != nil {
		return err
	}

	var result client.RestoredTags
	if len(tags) > 0 {
		req := client.RestoreTagsRequest{Repository: string(repo), Tags: tags[:min(len(tags), client.MaxRestoredTags)]}
		result, err = admin.CallFromPage(p.admin, request.Of(w), r, client.RestoreTags, req)
		if err != nil {
			return err
		}
	}

	var failed []string
	for _, failure := range result.Failed {
		failed = append(failed, failure.Tag+" ("+failure.Reason+")")
	}

	notice := slices.Concat(html.Say(html.RestoredTags, string(repo), strconv.Itoa(result.Restored)),
		listNotice(html.TagsAreTaken, taken), listNotice(html.NotRestored, failed))
	if len(tags) > client.MaxRestoredTags {
		notice = append(notice, html.Say(html.MoreToRestore)...)
	}

	html.SetNotice(w, notice)
	return nil
}

func parseDeletedTag(form url.Values) client.RestoreTagsRequest {
	deletion := parseDeletion(form)
	return client.RestoreTagsRequest{Repository: deletion.Repository, Tags: deletion.Tags}
}

func tagRestoredNotice(_ url.Values, in client.RestoreTagsRequest, _ client.RestoredTags) html.Notice {
	return html.Say(html.Restored, in.Repository+":"+in.Tags[0].Tag)
}
