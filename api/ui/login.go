package ui

import (
	"net/http"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/html"
	"pier/api/request"
)

func (p *UI) routeLogin() {
	p.mux.Handle("GET /-/login", request.Handle(p.getLogin))
	p.mux.Handle("GET /-/login/provider", request.Handle(p.sendToProvider))
	p.mux.Handle("GET "+access.LoginCallback, request.Handle(p.logInFromProvider))
	p.mux.Handle("POST /-/login", p.form(p.access.LogIn))
	p.mux.Handle("POST /-/logout", p.form(func(w http.ResponseWriter, r *http.Request) error {
		p.access.LogOut(w, r)
		return nil
	}))
}

func (p *UI) getLogin(w http.ResponseWriter, r *http.Request) error {
	now, err := p.access.Snapshot()
	if err == nil && now.Permissions.On() {
		return p.showLogin(w, r, http.StatusOK, "")
	}
	http.Redirect(w, r, "/", http.StatusSeeOther)
	return nil
}

func (p *UI) sendToProvider(w http.ResponseWriter, r *http.Request) error {
	if err := p.access.SendToProvider(w, r); err != nil {
		return p.refuseLogin(w, r, err)
	}
	return nil
}

func (p *UI) logInFromProvider(w http.ResponseWriter, r *http.Request) error {
	to, err := p.access.LogInFromProvider(w, r)
	if err != nil {
		return p.refuseLogin(w, r, err)
	}
	redirect(w, r, to)
	return nil
}

// refuseLogin shows the form to log in, and why the last attempt failed.
func (p *UI) refuseLogin(w http.ResponseWriter, r *http.Request, err error) error {
	answer := apierr.From(err)
	if answer.Status >= http.StatusInternalServerError {
		return p.fail(w, r, nil, err)
	}
	return p.showLogin(w, r, answer.Status, answer.Message)
}

func (p *UI) showLogin(w http.ResponseWriter, r *http.Request, status int, failure string) error {
	if now, err := p.access.Snapshot(); err == nil && now.NoUser {
		failure = access.NoUser
	}
	scheme, _ := p.access.Origin(r)
	return p.write(w, r, status, nil, html.Login{
		Failure: failure, Public: p.access.HasPublic(), Encrypted: scheme == "https",
		Providers: p.access.OpenIDProviders(),
	})
}
