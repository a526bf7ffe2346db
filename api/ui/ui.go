package ui

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/images"
	"pier/images/overview"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/limits"
	"pier/internal/oci"
)

const (
	// MaxPages limits how many pages a node renders concurrently, because a single page may read every repository.
	MaxPages = 8
	// PageRows is the number of rows per page in a paginated list.
	PageRows = 50

	// maxWaiting is how many requests may queue for a render slot or a scan, and maxWait is how long each one waits.
	maxWaiting = 2048
	maxWait    = limits.QueueWait

	// detailTimeout is how long a page waits for image configurations from other nodes before it omits them.
	detailTimeout = 2 * time.Second
)

// Config holds what the UI needs to know about its node.
type Config struct {
	httpguard.Node
	// Version is the version of Pier, which appears in the footer of the pages.
	Version string
	// Certs holds the certificates that this node presents to clients.
	Certs *certs.Set
	// Images provides the images that the pages show.
	Images *images.Images
	// Overview counts the findings of all images.
	Overview *overview.Overview
	// Status returns the status of the cluster. It must enforce its own timeout.
	Status func(ctx context.Context) (client.Status, error)
}

// UI serves the web pages. It is safe for concurrent use. Each group of pages is a separate type, which embeds the UI
// to share its helpers.
type UI struct {
	// Scans limits concurrent searches that read all repositories or tags, so that they use at most half of the CPUs.
	Scans limits.Pool
	// Finds does the same for searches of the reports, which take seconds and must not hold up the lists.
	Finds limits.Pool

	cfg     Config
	catalog *images.Catalog
	images  imageViews
	access  *httpguard.Control
	admin   *admin.Admin
	views   *html.Renderer
	mux     *router
	health  healthCache

	// renderSlots enforces MaxPages.
	renderSlots limits.Pool
}

// New returns a UI with all of its routes registered. It fails only if html.New can't set up the renderer.
func New(cfg Config, control *httpguard.Control, calls *admin.Admin) (*UI, error) {
	views, err := html.New()
	if err != nil {
		return nil, err
	}

	p := &UI{
		Finds:       limits.Pool{Size: int64(limits.HalfOfCores()), Queue: maxWaiting, Wait: maxWait},
		Scans:       limits.Pool{Size: int64(limits.HalfOfCores()), Queue: maxWaiting, Wait: maxWait},
		cfg:         cfg,
		catalog:     cfg.Images.Catalog,
		images:      imageViews{Images: cfg.Images, admin: calls},
		access:      control,
		admin:       calls,
		views:       views,
		mux:         &router{},
		renderSlots: limits.Pool{Size: MaxPages, Queue: maxWaiting, Wait: maxWait},
	}
	p.routeAll()
	return p, nil
}

// routeAll registers the handlers of all assets, pages and forms.
func (p *UI) routeAll() {
	p.mux.Handle("GET "+html.Assets, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request.SendBuffered(w, func(w http.ResponseWriter) { p.views.ServeAsset(w, r) })
	}))
	p.mux.Handle("POST /-/preferences", p.form(func(w http.ResponseWriter, r *http.Request) error {
		html.SetPreferences(w, r)
		return nil
	}))
	p.mux.Handle("GET /-/", p.page(needs(httpguard.Catalog), func(*http.Request, *httpguard.Session) (html.Body, error) {
		return nil, apierr.New(http.StatusNotFound, apierr.Unsupported, "no such page")
	}))
	p.routeLogin()

	homePage{p}.route()
	repositoryPages{p}.route()
	fileDownloads{p}.route()
	securityPages{p}.route()
	findPage{p}.route()
	repositoryForms{p}.route()
	policyPages{p}.route()
	signerPages{p}.route()
	allowlistPages{p}.route()
	inUsePage{p}.route()
	upstreamPages{p}.route()
	webhookPages{p}.route()
	trashPage{p}.route()
	activityPages{p}.route()
	accessPages{p}.route()
	trustPages{p}.route()
	limitsPage{p}.route()
	namespaceList{p}.route()
	inventoryPage{p}.route()
	accountPage{p}.route()
	clusterPage{p}.route()
	connectPage{p}.route()
}

// Handles reports whether a request belongs to the web UI rather than to one of the APIs, judging by its method and
// path. The requested page doesn't have to exist.
func Handles(r *http.Request) bool {
	read := r.Method == http.MethodGet || r.Method == http.MethodHead
	post := r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/-/")
	return (read || post) && !html.IsTaken(strings.TrimPrefix(r.URL.Path, "/"))
}

// Serve responds to a request for which Handles returned true. Failures are shown to the visitor as pages.
func (p *UI) Serve(w http.ResponseWriter, r *http.Request) {
	request.Of(w).Route = "ui"
	p.mux.ServeHTTP(w, r)
}

// Refuse responds with the page that explains why this node serves no pages. It fails if it can't send that page.
func (p *UI) Refuse(w http.ResponseWriter, r *http.Request, reason error) error {
	request.Of(w).Route = "ui"
	return p.fail(w, r, nil, reason)
}

// IsAsset reports whether a request is for a file that is the same for all visitors, such as the style sheet.
func IsAsset(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, html.Assets) }

// permission determines which permission a visitor needs to see the requested page. For a malformed request, it returns
// an error together with the permission that is needed to see that error.
type permission func(*http.Request) (httpguard.Permission, error)

// needs returns a permission function that requires the same permission for every request.
func needs(need httpguard.Need) permission {
	return func(*http.Request) (httpguard.Permission, error) {
		return httpguard.Permission{Need: need}, nil
	}
}

// pageFunc builds the content of a page for a visitor who is already authorized.
type pageFunc func(*http.Request, *httpguard.Session) (html.Body, error)

// asPage adapts a function whose result the namespace page needs as a specific type.
func asPage[B html.Body](show func(*http.Request, *httpguard.Session) (B, error)) pageFunc {
	return func(r *http.Request, s *httpguard.Session) (html.Body, error) { return show(r, s) }
}

// pageHandler marks the handlers that only show a page, unlike those for logins and downloads.
type pageHandler struct{ http.Handler }

// page returns a handler that authorizes the visitor, and then renders and sends the content that show builds. If any
// step fails, UI.fail responds.
func (p *UI) page(required permission, show pageFunc) http.Handler {
	return pageHandler{request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		s, _, err := p.admit(w, r, required)
		if err != nil {
			return p.fail(w, r, s, err)
		}

		page, err := p.render(w, r, s, show)
		if err != nil {
			return p.fail(w, r, s, err)
		}

		status := http.StatusOK
		if refusal := refusalOf(r); refusal != nil {
			status = refusal.Status
		}

		if err := p.send(w, r, status, page); err != nil {
			return p.fail(w, r, s, err)
		}
		return nil
	})}
}

// admit authorizes a visitor, and returns the permission that it has checked. It returns the error of a malformed
// request only to a visitor who may see it.
func (p *UI) admit(
	w http.ResponseWriter, r *http.Request, required permission,
) (*httpguard.Session, httpguard.Permission, error) {
	need, parseErr := required(r)
	s, err := p.access.AuthorizePage(request.Of(w), r, need)
	if err != nil {
		return s, need, err
	}

	// Such a page shows what the visitor may pull, so it has nothing for strangers unless something is public.
	isStranger := s.Caller().Kind == auth.KindAnonymous
	if need.Need == httpguard.Catalog && isStranger && !p.access.HasPublic() {
		return s, need, httpguard.ErrLogin
	}

	return s, need, parseErr
}

// render builds and renders a page while holding a render slot. The caller sends the page afterwards, so that a slow
// client can't tie up a slot.
func (p *UI) render(w http.ResponseWriter, r *http.Request, s *httpguard.Session, show pageFunc) (html.Page, error) {
	slot, err := s.Who().AwaitSlot(r.Context(), &p.renderSlots)
	if err != nil {
		return html.Page{}, err
	}
	defer slot.ReleaseAndRest()

	// A page that finds no quorum hides its forms, but a form that has just failed for that reason must stay.
	if s.Request.Fault == nil {
		if err := s.Wait(r.Context(), propose.LatestOrStale); err != nil {
			return html.Page{}, err
		}
	}

	ctx := report.WithClient(r.Context(), report.Client{Name: s.Request.Source})
	body, err := show(r.WithContext(ctx), s)
	if err != nil {
		return html.Page{}, err
	}

	if s.Stale == nil && p.health.claimRefresh() {
		// All visitors share the result, so the refresh continues if this visitor disconnects. Status has its own
		// timeout.
		if status, err := p.cfg.Status(context.WithoutCancel(r.Context())); err == nil {
			p.health.update(status)
		}
	}

	return p.views.Render(p.frame(w, r, s), body)
}

// write renders and sends a page without taking a render slot. It is meant for small pages, such as errors and forms.
func (p *UI) write(w http.ResponseWriter, r *http.Request, status int, s *httpguard.Session, body html.Body) error {
	page, err := p.views.Render(p.frame(w, r, s), body)
	if err != nil {
		return err
	}
	return p.send(w, r, status, page)
}

// send writes a rendered page to the client. The page counts against the node's memory limit until it has been sent.
func (p *UI) send(w http.ResponseWriter, r *http.Request, status int, page html.Page) error {
	memory, err := request.Of(w).Hold(cap(page.Body))
	if err != nil {
		return err
	}
	defer memory.Release()

	request.SendBuffered(w, func(w http.ResponseWriter) { p.views.Write(w, r, status, page) })
	return nil
}

// frame returns the data for the header, banners and footer that surround every page. The session may be nil.
func (p *UI) frame(w http.ResponseWriter, r *http.Request, s *httpguard.Session) html.Frame {
	scheme, host := p.access.Origin(r)
	frame := html.Frame{
		Host:        html.RegistryName(host, scheme == "http"),
		Node:        p.cfg.Name,
		Version:     p.cfg.Version,
		Stale:       s != nil && s.Stale != nil,
		Problem:     p.health.problem(),
		Notice:      html.TakeNotice(w, r),
		Advice:      request.Of(w).Advice,
		Refusal:     refusalOf(r),
		Entered:     entered(r.PostForm),
		Path:        returnPath(r),
		Query:       r.URL.Query().Get("q"),
		Preferences: html.PreferencesOf(r),
	}

	caller := request.Of(w).Caller
	if caller.Kind != auth.KindAnonymous {
		frame.User = caller.Name
		frame.External = caller.Provider != ""
	}

	if snapshot, err := p.access.Snapshot(); err == nil {
		frame.Closed = snapshot.Permissions.On()
		frame.Admin = !frame.Closed || snapshot.Permissions.IsAdmin(caller)
		frame.Monitor = snapshot.Permissions.HasOnCluster(caller, auth.Monitor)
		frame.Owner = snapshot.Permissions.OwnsAny(caller)
		frame.MayPull = snapshot.Permissions.HasOnAny(caller, auth.Pull)
		frame.MayPush = snapshot.Permissions.HasOnAny(caller, auth.Push)
		frame.Account = caller.OwnsAccount()
		frame.RobotLifetime = images.FormatRobotLifetime(snapshot.OwnerLimits.RobotLifetime)

		if frame.Owner && !frame.Admin {
			frame.Namespaces = snapshot.Permissions.Namespaces(caller)
			frame.AllowedHosts = snapshot.OwnerLimits.Hosts
		}
	}

	// Visitors who may not see the Cluster page learn only whether pushes have stopped.
	if !frame.Admin && !frame.Monitor {
		frame.Problem = html.Problem{NoPushes: frame.Problem.NoPushes}
	}
	return frame
}

// returnPath returns where the visitor should land after logging in or submitting a form. That is normally the current
// page, but form submissions and the login pages pass on their own "to" parameter.
func returnPath(r *http.Request) string {
	path := r.URL.RequestURI()
	switch {
	case r.Method == http.MethodPost:
		path = r.PostForm.Get("to")
	case strings.HasPrefix(r.URL.Path, "/-/log"):
		path = r.URL.Query().Get("to")
	}

	if !isLocal(path) {
		return "/"
	}
	return path
}

// fail shows an error in the form that caused it, or else on an error page. A visitor who has to log in gets the login
// form instead. The session may be nil.
func (p *UI) fail(w http.ResponseWriter, r *http.Request, s *httpguard.Session, err error) error {
	if refusalOf(r) != nil {
		return nil // The visitor needs the form's error, so showFormAgain goes on without this page.
	}

	info := request.Of(w)
	if info.TryForward(r, err) {
		return nil
	}

	response := info.RecordError(r, err)
	status := response.Status

	if status == http.StatusUnauthorized {
		if info.Login {
			// The browser's session is no longer valid, so delete its cookie.
			p.access.DeleteCookie(w, r)
		}
		return p.showLogin(w, r, status, "")
	}

	// An internal error needs the error page, which gives the request ID.
	if status != http.StatusInternalServerError && p.showFormAgain(info, r, status, explain(err, response.Message)) {
		return nil
	}

	// To a visitor, a URL with an invalid image name is simply a page that doesn't exist.
	isImageRoute := r.PathValue("name") != ""
	if isImageRoute && (errors.Is(err, oci.ErrNameInvalid) || errors.Is(err, oci.ErrTagInvalid)) {
		status = http.StatusNotFound
	}

	return p.write(w, r, status, s, html.Failure{
		Missing: status == http.StatusNotFound && isImageRoute,
		Change:  r.Method == http.MethodPost,
		Message: response.Message,
		Request: info.ID,
	})
}
