package ui

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
	"pier/internal/limits"
	"pier/internal/model"
)

const (
	// MaxPages is how many pages are rendered at a time. A page may read all repositories.
	MaxPages = 8
	// PageRows is how many rows of a list are on one page.
	PageRows = 50

	maxWaiting = 2048
	maxWait    = 10 * time.Second

	// detailTimeout is how long a page waits for image configurations from other nodes. Then it leaves them out.
	detailTimeout = 2 * time.Second
)

// Config configures a UI.
type Config struct {
	access.Node
	Version string
	// Ready returns nil if this node can serve pulls. Otherwise it returns why not.
	Ready func() error
	// CA is the same as in admin.Options.
	CA func() (*certs.CA, error)
	// Images provides the images that the pages show.
	Images *images.Images
	// Status returns the status of the cluster.
	Status func(ctx context.Context) (client.Status, error)
}

// UI serves the web pages. Each group of pages is a type that embeds it for the shared methods.
type UI struct {
	// Scans limits the searches that read all repositories or tags, so that half of the processors stay free.
	Scans limits.Pool

	cfg         Config
	state       *fsm.State
	catalog     *images.Catalog
	access      *access.Control
	admin       *admin.Admin
	views       *html.Renderer
	mux         *http.ServeMux
	health      healthCache
	renderSlots limits.Pool // pages that are being rendered
}

// New returns a UI.
func New(cfg Config, state *fsm.State, control *access.Control, calls *admin.Admin) (*UI, error) {
	views, err := html.New()
	if err != nil {
		return nil, err
	}
	p := &UI{
		cfg: cfg, state: state, access: control, admin: calls, views: views, mux: http.NewServeMux(),
		catalog:     cfg.Images.Catalog,
		renderSlots: limits.Pool{Size: MaxPages, Queue: maxWaiting, Wait: maxWait},
		Scans:       limits.Pool{Size: int64(limits.HalfOfCores()), Queue: maxWaiting, Wait: maxWait},
	}
	p.mux.HandleFunc("GET "+html.Assets, func(w http.ResponseWriter, r *http.Request) {
		request.SendBuffered(w, func(w http.ResponseWriter) { views.ServeAsset(w, r) })
	})
	p.mux.Handle("POST /-/preferences", p.form(func(w http.ResponseWriter, r *http.Request) error {
		html.SetPreferences(w, r)
		return nil
	}))
	p.routeLogin()
	details := imageViews{
		state:      state,
		catalog:    p.catalog,
		inspector:  cfg.Images.Inspector,
		signatures: cfg.Images.Signatures,
		reports:    cfg.Images.Reports,
		isMirrored: p.isMirrored,
	}
	homePage{p, details}.route()
	repositoryPages{p, details}.route()
	fileDownloads{p, details}.route()
	findPage{p}.route()
	repositoryForms{p}.route()
	policyPages{p}.route()
	signerPages{p}.route()
	inUsePage{p}.route()
	upstreamPages{p}.route()
	webhookPages{p}.route()
	trashPage{p}.route()
	activityPages{p}.route()
	accessPages{p}.route()
	accountPage{p}.route()
	clusterPage{p}.route()
	return p, nil
}

// Handles reports whether a request can be for a page, a form or an asset.
func Handles(r *http.Request) bool {
	read := r.Method == http.MethodGet || r.Method == http.MethodHead
	post := r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/-/")
	return (read || post) && !html.IsTaken(strings.TrimPrefix(r.URL.Path, "/"))
}

// Serve answers a request for which Handles is true.
func (p *UI) Serve(w http.ResponseWriter, r *http.Request) error {
	request.Of(w).Route = "ui"
	if err := p.cfg.Ready(); err != nil && !strings.HasPrefix(r.URL.Path, html.Assets) {
		return p.fail(w, r, nil, &model.UnavailableError{Reason: err.Error(), Err: err})
	}
	p.mux.ServeHTTP(w, r)
	return nil
}

// permission returns the permission that a visitor needs to see a page.
type permission func(*http.Request) (access.Permission, error)

func needs(need access.Need) permission {
	return func(*http.Request) (access.Permission, error) { return access.Permission{Need: need}, nil }
}

// page returns the handler of a page for visitors with a permission.
func (p *UI) page(needs permission, show func(*http.Request, *access.Session) (html.Body, error)) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		x := request.Of(w)
		need, invalid := needs(r)
		s, err := p.access.AuthorizePage(x, r, need)
		if err = cmp.Or(err, invalid); err != nil {
			return p.fail(w, r, s, err)
		}
		page, err := p.render(w, r, s, show)
		if err == nil {
			err = p.send(w, r, http.StatusOK, page)
		}
		if err != nil {
			return p.fail(w, r, s, err)
		}
		return nil
	})
}

// render renders a page in one of MaxPages slots. It doesn't send the page, so a slow client holds no slot.
func (p *UI) render(
	w http.ResponseWriter, r *http.Request, s *access.Session,
	show func(*http.Request, *access.Session) (html.Body, error),
) (html.Page, error) {
	turn, err := p.renderSlots.Acquire(r.Context(), request.Of(w).Source, 1, nil)
	if err != nil {
		return html.Page{}, err
	}
	defer turn.Release()
	if err = s.Wait(r.Context(), images.LatestOrStale); err != nil {
		return html.Page{}, err
	}
	body, err := show(r, s)
	if err != nil {
		return html.Page{}, err
	}
	if s.Stale == nil && p.health.claimRefresh() {
		if status, err := p.cfg.Status(context.WithoutCancel(r.Context())); err == nil { // it has its own time limit
			p.health.update(status)
		}
	}
	return p.views.Render(p.frame(w, r, s), body)
}

// write renders a short page and answers with it.
func (p *UI) write(w http.ResponseWriter, r *http.Request, status int, s *access.Session, body html.Body) error {
	page, err := p.views.Render(p.frame(w, r, s), body)
	if err != nil {
		return err
	}
	return p.send(w, r, status, page)
}

func (p *UI) send(w http.ResponseWriter, r *http.Request, status int, page html.Page) error {
	memory, err := request.Of(w).Hold(cap(page.Body))
	if err != nil {
		return err
	}
	defer memory.Release()
	request.SendBuffered(w, func(w http.ResponseWriter) { p.views.Write(w, r, status, page) })
	return nil
}

// frame returns the data that every page shows around its content. The session may be nil.
func (p *UI) frame(w http.ResponseWriter, r *http.Request, s *access.Session) html.Frame {
	f := html.Frame{
		Node: p.cfg.Name, Version: p.cfg.Version, Path: r.URL.RequestURI(), Query: r.URL.Query().Get("q"),
		Preferences: html.PreferencesOf(r),
	}
	if r.Method == http.MethodPost {
		f.Path = r.PostForm.Get("to")
	} else if strings.HasPrefix(r.URL.Path, "/-/log") {
		f.Path = r.URL.Query().Get("to")
	}
	if !isLocal(f.Path) {
		f.Path = "/"
	}
	_, f.Host = p.access.Origin(r)
	c := request.Of(w).Caller
	if c.Kind != auth.KindAnonymous {
		f.User = c.Name
	}
	if now, err := p.access.Snapshot(); err == nil {
		f.Closed = now.Permissions.On()
		f.Admin = !f.Closed || now.Permissions.IsAdmin(c)
		f.Monitor, f.Account = now.Permissions.HasOnCluster(c, auth.Monitor), c.OwnsAccount()
	}
	f.Stale = s != nil && s.Stale != nil
	if f.Problem = p.health.problem(); !f.Admin && !f.Monitor {
		f.Problem = html.Problem{NoPushes: f.Problem.NoPushes}
	}
	f.Notice = html.TakeNotice(w, r)
	return f
}

// fail answers with a page about the error, or with the login form after a 401.
func (p *UI) fail(w http.ResponseWriter, r *http.Request, s *access.Session, err error) error {
	x, answer := request.Of(w), apierr.From(err)
	if answer.Status >= http.StatusInternalServerError {
		x.Fault = err
	}
	if answer.Status == http.StatusUnauthorized {
		if x.Login {
			p.access.LogOut(w, r) // the session has ended
		}
		return p.showLogin(w, r, answer.Status, "")
	}
	missing := answer.Status == http.StatusNotFound || errors.Is(err, fsm.ErrNameInvalid) ||
		errors.Is(err, fsm.ErrTagInvalid)
	status := answer.Status
	if missing {
		status = http.StatusNotFound
	}
	missing = missing && !errors.Is(err, fsm.ErrPrincipalUnknown)
	return p.write(w, r, status, s, html.Failure{
		Missing: missing, Change: r.Method == http.MethodPost, Message: answer.Message, Request: x.ID,
	})
}
