package ui

import (
	"net/http"
	"net/url"
	"slices"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
)

// accountPage lets users change their own password and their personal tokens.
type accountPage struct{ *UI }

func (p accountPage) route() {
	p.mux.Handle("GET /-/account", p.page(needs(access.Account), p.account))
	p.mux.Handle("POST /-/account/password", p.form(p.changePassword))
	p.mux.Handle("POST /-/account/token", p.form(p.addToken))
	p.mux.Handle("POST /-/account/token/revoke", submit(p.UI, client.RevokeToken, parseName))
}

func parseName(form url.Values) client.NameRequest { return client.NameRequest{Name: form.Get("name")} }

func (p accountPage) account(r *http.Request, s *access.Session) (html.Body, error) {
	own, err := admin.CallFromPage(p.admin, s.Request, r, client.GetAccount, client.None{})
	out := html.Account{
		Subject:   html.Subject{Name: own.Name, Provider: own.Provider, Groups: own.Groups, Tokens: own.Tokens},
		Lifetimes: slices.DeleteFunc([]int{7, 30, 90, 365}, func(days int) bool { return days > own.MaxTokenDays }),
		MayChange: s.Stale == nil, Changed: r.URL.Query().Has("changed"),
	}

	// The user may get the same permission through several groups. The page shows it once.
	for _, grant := range own.Grants {
		grant.Subject = ""
		if !slices.Contains(out.Grants, grant) {
			out.Grants = append(out.Grants, grant)
		}
	}
	return out, err
}

// changePassword ends all sessions of the user, so it starts a new one for this browser.
func (p accountPage) changePassword(w http.ResponseWriter, r *http.Request) error {
	x, form := request.Of(w), r.PostForm
	if form.Get("password") != form.Get("again") {
		return apierr.New(400, apierr.Invalid, "the new passwords differ")
	}
	in := client.PasswordChange{Current: form.Get("current"), New: form.Get("password")}
	if _, err := admin.CallFromPage(p.admin, x, r, client.ChangePassword, in); err != nil {
		return err
	}
	form.Set("name", x.Caller.Name)
	return p.access.LogIn(w, r)
}

func (p accountPage) addToken(w http.ResponseWriter, r *http.Request) error {
	form := r.PostForm
	in := client.TokenRequest{Name: form.Get("name"), TTL: form.Get("ttl"), ReadOnly: form.Get("read-only") == "yes"}
	added, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddToken, in)
	if err != nil {
		return err
	}
	return p.write(w, r, http.StatusOK, nil, html.Secret{Name: added.User, Secret: added.Secret, Token: added.Name})
}
