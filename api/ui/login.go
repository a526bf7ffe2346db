package ui

import (
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/api/ui/html"
)

func (p *UI) routeLogin() {
	p.mux.Handle("GET /-/login", request.Handle(p.getLogin))
	p.mux.Handle("GET /-/login/provider", request.Handle(p.sendToProvider))
	p.mux.Handle("GET "+httpguard.LoginCallback, request.Handle(p.logInFromProvider))
	p.mux.Handle("POST /-/login", p.form(p.access.LogIn))
	p.mux.Handle("POST /-/logout", p.form(p.admin.LogOutFromPage))
}

// getLogin shows the login form, or redirects to the home page if access control is off.
func (p *UI) getLogin(w http.ResponseWriter, r *http.Request) error {
	snapshot, err := p.access.Snapshot()
	if err != nil || !snapshot.Permissions.On() {
		http.Redirect(w, r, "/", http.StatusSeeOther)
		return nil
	}

	return p.showLogin(w, r, http.StatusOK, "")
}

// sendToProvider starts an OpenID Connect login by redirecting the browser to the identity provider.
func (p *UI) sendToProvider(w http.ResponseWriter, r *http.Request) error {
	if err := p.access.SendToProvider(w, r); err != nil {
		return p.refuseLogin(w, r, err)
	}
	return nil
}

// logInFromProvider completes an OpenID Connect login when the identity provider redirects the browser back.
func (p *UI) logInFromProvider(w http.ResponseWriter, r *http.Request) error {
	to, err := p.access.LogInFromProvider(w, r)
	if err != nil {
		return p.refuseLogin(w, r, err)
	}
	redirect(w, r, to)
	return nil
}

// refuseLogin shows the login form with the reason why the login failed. Server errors get an error page instead.
func (p *UI) refuseLogin(w http.ResponseWriter, r *http.Request, err error) error {
	response := apierr.From(err)
	if response.Status >= http.StatusInternalServerError {
		return p.fail(w, r, nil, err)
	}
	return p.showLogin(w, r, response.Status, response.Message)
}

// showLogin responds with the login form and an optional error message. If the registry has no users yet, the form
// says so instead of showing that message.
func (p *UI) showLogin(w http.ResponseWriter, r *http.Request, status int, failure string) error {
	if snapshot, err := p.access.Snapshot(); err == nil && snapshot.NoUser {
		failure = p.access.NoUser()
	}

	scheme, _ := p.access.Origin(r)
	return p.write(w, r, status, nil, html.Login{
		Failure:   failure,
		Public:    p.access.HasPublic(),
		Encrypted: scheme == "https",
		Providers: p.access.OpenIDProviders(),
	})
}
