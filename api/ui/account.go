package ui

import (
	"net/http"
	"net/url"
	"slices"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/internal/model"
)

// accountPage lets users change their own password and their personal tokens.
type accountPage struct{ *UI }

func (p accountPage) route() {
	p.mux.Handle("GET /-/account", p.page(needs(httpguard.Account), p.account))
	p.mux.Handle("POST /-/account/password", p.form(p.changePassword))
	p.mux.Handle("POST /-/account/token", p.form(p.addToken))
	p.mux.Handle("POST /-/account/token/revoke", p.UI.submit(client.RevokeToken, parseName))
}

func parseName(form url.Values) client.NameRequest {
	return client.NameRequest{Name: form.Get("name")}
}

// account shows the visitor's own groups, permissions and personal tokens.
func (p accountPage) account(r *http.Request, s *httpguard.Session) (html.Body, error) {
	user, err := admin.CallFromPage(p.admin, s.Request, r, client.GetAccount, client.None{})
	if err != nil {
		return nil, err
	}

	isTooLong := func(days int) bool { return days > user.MaxTokenDays }
	page := html.Account{
		Name:      user.Name,
		Provider:  user.Provider,
		Groups:    user.Groups,
		Tokens:    user.Tokens,
		Lifetimes: slices.DeleteFunc([]int{7, 30, 90, 365}, isTooLong),
		MayChange: s.Stale == nil,
	}

	// The user may get the same permission through several groups. The page shows it once.
	for _, grant := range user.Grants {
		grant.Subject = ""
		if !slices.Contains(page.Grants, grant) {
			page.Grants = append(page.Grants, grant)
		}
	}
	return page, nil
}

// changePassword changes the visitor's own password.
func (p accountPage) changePassword(w http.ResponseWriter, r *http.Request) error {
	form := r.PostForm
	if form.Get("password") != form.Get("again") {
		return model.Blame("again", apierr.New(http.StatusBadRequest, apierr.Invalid, "the new passwords differ"))
	}

	info := request.Of(w)
	change := client.PasswordChange{Current: form.Get("current"), New: form.Get("password")}
	if _, err := admin.CallFromPage(p.admin, info, r, client.ChangePassword, change); err != nil {
		return err
	}

	// Changing the password revokes all of the user's sessions, so log this browser in again with the new password.
	form.Set("name", info.Caller.Name)
	if err := p.access.LogIn(w, r); err != nil {
		return err
	}

	html.SetNotice(w, html.Say(html.ChangedPassword))
	return nil
}

// addToken creates a personal token for the visitor, and displays its secret.
func (p accountPage) addToken(w http.ResponseWriter, r *http.Request) error {
	req := client.TokenRequest{
		Name:     r.PostForm.Get("name"),
		TTL:      r.PostForm.Get("ttl"),
		ReadOnly: r.PostForm.Get("read-only") == "yes",
	}
	added, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddToken, req)
	if err != nil {
		return err
	}

	secret := html.Secret{Name: added.User, Secret: added.Secret, Token: added.Name}
	return p.write(w, r, http.StatusOK, nil, secret)
}
