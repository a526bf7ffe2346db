package ui

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
	"pier/fsm"
)

// upstreamPages lists and edits upstreams. An upstream that copies ahead makes one more pass before its page offers to
// remove it.
type upstreamPages struct{ *UI }

func (p upstreamPages) route() {
	p.mux.Handle("GET /-/upstreams", p.page(needs(access.AdminUnlessOpen), p.list))
	p.mux.Handle("GET /-/upstream", p.page(needs(access.AdminUnlessOpen), p.describe))
	p.mux.Handle("GET /-/upstream/edit", p.page(needs(access.Admin), p.edit))
	p.mux.Handle("POST /-/upstream/add", p.form(p.save(client.AddUpstream)))
	p.mux.Handle("POST /-/upstream/set", p.form(p.save(client.SetUpstream)))
	named := func(form url.Values) client.UpstreamName {
		return client.UpstreamName{Name: form.Get("name"), Force: form.Has("force")}
	}
	p.mux.Handle("POST /-/upstream/sync", submit(p.UI, client.SyncUpstream, named))
	p.mux.Handle("POST /-/upstream/test", submitWithNotice(p.UI, client.TestUpstream, named,
		func(_ url.Values, in client.UpstreamName, out client.UpstreamTest) html.Notice {
			if out.Failure != "" {
				return nil // the page shows the failure as the upstream's state
			}
			return html.Say(html.UpstreamAnswers, in.Name, strconv.FormatInt(out.Milliseconds, 10))
		}))
	p.mux.Handle("POST /-/upstream/remove", submitWithNotice(p.UI, client.RemoveUpstream, named,
		func(form url.Values, in client.UpstreamName, _ client.None) html.Notice {
			form.Set("to", "/-/upstreams")
			return html.Say(html.RemovedUpstream, in.Name)
		}))
	p.mux.Handle("POST /-/upstream/accept", submitWithNotice(p.UI, client.AcceptMove,
		func(form url.Values) client.MoveRequest {
			return client.MoveRequest{Repository: form.Get("repository"), Tag: form.Get("tag"), Digest: form.Get("digest")}
		},
		func(_ url.Values, _ client.MoveRequest, m client.WaitingMove) html.Notice {
			return html.Say(html.AcceptedMove, m.Repository+":"+m.Tag, html.Short(m.Digest))
		}))
}

func (p upstreamPages) list(r *http.Request, s *access.Session) (html.Body, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListUpstreams, client.None{})
	return html.Upstreams{Rows: all, MayChange: s.Stale == nil && s.IsAdmin()}, err
}

func (p upstreamPages) lookUp(r *http.Request, s *access.Session) (client.Upstream, error) {
	in := client.NameRequest{Name: r.URL.Query().Get("name")}
	return admin.CallFromPage(p.admin, s.Request, r, client.GetUpstream, in)
}

func (p upstreamPages) describe(r *http.Request, s *access.Session) (html.Body, error) {
	u, err := p.lookUp(r, s)
	u.Moves = u.Moves[:min(len(u.Moves), PageRows)]

	may := s.Stale == nil && s.IsAdmin()
	return html.UpstreamPage{Upstream: u, MayChange: may, Removing: may && r.URL.Query().Has("remove")}, err
}

// edit shows the form for the upstream that the query names, or for a new one.
func (p upstreamPages) edit(r *http.Request, s *access.Session) (html.Body, error) {
	if !r.URL.Query().Has("name") {
		return html.UpstreamForm{New: true}, nil
	}
	u, err := p.lookUp(r, s)
	return html.UpstreamForm{Name: u.Name, Values: u.Settings}, err
}

// save returns the function that submits the form. If a setting is wrong, it shows the form again.
func (p upstreamPages) save(
	call client.Call[client.UpstreamRequest, client.UpstreamChange],
) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		form := r.PostForm
		in := client.UpstreamRequest{
			Name: strings.TrimSpace(form.Get("name")), Password: form.Get("password"), Settings: client.UpstreamSettings{},
		}
		for _, name := range client.UpstreamSettingNames {
			if form.Has(name) || name == "offline" { // browsers don't send a box without a tick
				in.Settings[name] = form.Get(name)
			}
		}
		out, err := admin.CallFromPage(p.admin, request.Of(w), r, call, in)
		if err == nil {
			form.Set("to", "/-/upstream?name="+url.QueryEscape(out.Name))
			html.SetNotice(w, append(html.Say(html.SavedUpstream, out.Name), listNotice(html.NotCopied, out.Collisions)...))
			return nil
		}
		refusal := apierr.From(err)
		if refusal.Status != http.StatusBadRequest && refusal.Status != http.StatusConflict {
			return err
		}
		return p.write(w, r, refusal.Status, nil, html.UpstreamForm{
			Name: in.Name, New: call.Path == client.AddUpstream.Path, Values: in.Settings, Failure: refusal.Message,
		})
	}
}

// isMirrored reports whether a name belongs to an upstream. Pages offer no push and no rollback for such a name.
func (p *UI) isMirrored(repo fsm.Repo) bool {
	upstream, _ := p.admin.Repositories.Origin(repo)
	return upstream != ""
}
