package ui

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
)

// upstreamPages lists and edits upstream registries. If an upstream has a scheduled sync, the visitor is offered the
// option to remove it only after a final sync run.
type upstreamPages struct{ *UI }

func (p upstreamPages) route() {
	p.mux.Handle("GET /-/upstreams", p.page(needs(httpguard.AdminUnlessOpen), p.list))
	p.mux.Handle("GET /-/upstream", p.page(needs(httpguard.AdminUnlessOpen), p.describe))
	p.mux.Handle("GET /-/upstream/edit", p.page(needs(httpguard.Admin), p.edit))

	p.mux.Handle("POST /-/upstream/add", p.form(p.save(client.AddUpstream)))
	p.mux.Handle("POST /-/upstream/set", p.form(p.save(client.SetUpstream)))
	p.mux.Handle("POST /-/upstream/sync", p.UI.submit(client.SyncUpstream, parseUpstreamName))
	p.mux.Handle("POST /-/upstream/test",
		submitWithNotice(p.UI, client.TestUpstream, parseUpstreamName, upstreamTestedNotice))
	p.mux.Handle("POST /-/upstream/remove",
		submitWithNotice(p.UI, client.RemoveUpstream, parseUpstreamRemoval, upstreamRemovedNotice))
	p.mux.Handle("POST /-/upstream/accept",
		submitWithNotice(p.UI, client.AcceptMove, parsePendingUpdate, updateAcceptedNotice))
	p.mux.Handle("POST /-/upstream/unblock", p.UI.submit(client.UnblockImage, parseBlockedImage))
}

func parseBlockedImage(form url.Values) client.BlockedImage {
	return client.BlockedImage{Repository: form.Get("repository"), Digest: form.Get("digest")}
}

func parseUpstreamName(form url.Values) client.UpstreamName {
	return client.UpstreamName{Name: form.Get("name")}
}

func parseUpstreamRemoval(form url.Values) client.UpstreamRemoval {
	return client.UpstreamRemoval{Name: form.Get("name"), Force: form.Has("force")}
}

func upstreamTestedNotice(_ url.Values, req client.UpstreamName, result client.UpstreamTest) html.Notice {
	// A failed test needs no notice, because the next page shows the failure as the upstream's status.
	if result.Failure != "" {
		return nil
	}
	return html.Say(html.UpstreamAnswers, req.Name, strconv.FormatInt(result.Milliseconds, 10))
}

func upstreamRemovedNotice(form url.Values, req client.UpstreamRemoval, _ client.None) html.Notice {
	form.Set("to", "/-/upstreams")
	return html.Say(html.RemovedUpstream, req.Name)
}

func parsePendingUpdate(form url.Values) client.MoveRequest {
	return client.MoveRequest{Repository: form.Get("repository"), Tag: form.Get("tag"), Digest: form.Get("digest")}
}

func updateAcceptedNotice(_ url.Values, _ client.MoveRequest, update client.WaitingMove) html.Notice {
	return html.Say(html.AcceptedMove, update.Repository+":"+update.Tag, html.Short(update.Digest))
}

func (p upstreamPages) list(r *http.Request, s *httpguard.Session) (html.Body, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListUpstreams, client.None{})
	return html.Upstreams{Rows: all, MayChange: s.Stale == nil && s.IsAdmin()}, err
}

// lookUp returns the upstream that is named in the "name" query parameter.
func (p upstreamPages) lookUp(r *http.Request, s *httpguard.Session) (client.Upstream, error) {
	in := client.NameRequest{Name: r.URL.Query().Get("name")}
	return admin.CallFromPage(p.admin, s.Request, r, client.GetUpstream, in)
}

func (p upstreamPages) describe(r *http.Request, s *httpguard.Session) (html.Body, error) {
	upstream, err := p.lookUp(r, s)
	if err != nil {
		return nil, err
	}
	upstream.Moves = upstream.Moves[:min(len(upstream.Moves), PageRows)]

	page := html.UpstreamPage{Upstream: upstream, MayChange: s.Stale == nil && s.IsAdmin()}
	page.Removing = page.MayChange && r.URL.Query().Has("remove")
	return page, nil
}

// edit shows the form for the upstream that the query names, or for a new one.
func (p upstreamPages) edit(r *http.Request, s *httpguard.Session) (html.Body, error) {
	if !r.URL.Query().Has("name") {
		return html.UpstreamForm{New: true}, nil
	}

	upstream, err := p.lookUp(r, s)
	if err != nil {
		return nil, err
	}
	return html.UpstreamForm{Name: upstream.Name, Values: upstream.Settings}, nil
}

// save returns a form handler that adds or changes an upstream, depending on call.
func (p upstreamPages) save(
	call client.Call[client.UpstreamRequest, client.UpstreamChange],
) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		req := parseUpstream(r.PostForm)

		blocks, err := p.unconfirmedBlocks(w, r, call, req)
		if err != nil {
			return err
		}

		readers, err := p.newReaders(w, r, req)
		if err != nil {
			return err
		}

		publishesUnasked := readers.IsPublic() && !r.PostForm.Has("publish")
		if len(blocks) > 0 || publishesUnasked {
			return p.write(w, r, http.StatusOK, nil, html.UpstreamForm{
				Name:      req.Name,
				New:       call.Path == client.AddUpstream.Path,
				Values:    req.Settings,
				Blocks:    blocks,
				Publishes: readers.IsPublic(),
			})
		}

		saved, err := admin.CallFromPage(p.admin, request.Of(w), r, call, req)
		if err != nil {
			return err
		}

		r.PostForm.Set("to", "/-/upstream?name="+url.QueryEscape(saved.Name))
		collisions := listNotice(html.NotCopied, saved.Collisions)
		excluded := listNotice(html.NotAllowed, saved.Excluded)
		notice := slices.Concat(html.Say(html.SavedUpstream, saved.Name), html.ReadersNotice(readers), collisions, excluded)
		if saved.RequiresSignatures {
			notice = append(notice, fallbackNotice(saved.Name)...)
		}

		html.SetNotice(w, notice)
		return nil
	}
}

// newReaders says who gains access to the images that an upstream's credentials can read.
func (p upstreamPages) newReaders(
	w http.ResponseWriter, r *http.Request, req client.UpstreamRequest,
) (client.NewReaders, error) {
	preview := client.UpstreamReadersRequest{Steps: []client.UpstreamStep{req.Preview()}}

	gains, err := admin.CallFromPage(p.admin, request.Of(w), r, client.PreviewUpstreamReaders, preview)
	if err != nil || len(gains) == 0 {
		return client.NewReaders{}, err
	}
	return gains[0].Readers(), nil
}

// unconfirmedBlocks returns the mirrored repositories that a change would block, unless the visitor has confirmed
// exactly this selection.
func (p upstreamPages) unconfirmedBlocks(
	w http.ResponseWriter, r *http.Request, call client.Call[client.UpstreamRequest, client.UpstreamChange],
	req client.UpstreamRequest,
) ([]string, error) {
	if call.Path == client.AddUpstream.Path || r.PostForm.Get("confirmed") == html.Selection(req.Settings) {
		return nil, nil
	}

	return req.NewlyExcluded(func(plan client.PlanRequest) (client.UpstreamChange, error) {
		return admin.CallFromPage(p.admin, request.Of(w), r, client.PlanUpstream, plan)
	})
}

func parseUpstream(form url.Values) client.UpstreamRequest {
	req := client.UpstreamRequest{
		Name:     strings.TrimSpace(form.Get("name")),
		Password: form.Get("password"),
		Settings: client.UpstreamSettings{},
	}

	for _, name := range client.UpstreamSettingNames {
		// Browsers omit unchecked checkboxes, so a missing field turns such a setting off.
		if form.Has(name) || name == "offline" || name == "also-public" {
			req.Settings[name] = form.Get(name)
		}
	}
	return req
}
