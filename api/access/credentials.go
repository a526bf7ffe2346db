package access

import (
	"cmp"
	"encoding/base64"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/auth"
	"pier/api/identity"
)

// IsEmptyLogin reports whether the value of an Authorization header has no secret. Clients send such headers when they
// have no credentials, so the request is anonymous.
func IsEmptyLogin(header string) bool {
	scheme, value, _ := strings.Cut(strings.TrimSpace(header), " ")
	if !strings.EqualFold(scheme, "Basic") {
		return value == "" && (scheme == "" || strings.EqualFold(scheme, "Bearer"))
	}
	_, password, ok := parseBasic(header)
	return ok && password == ""
}

// parseBasic returns the name and the password of Basic credentials. It accepts base64 without padding or with the
// alphabet for URLs, the newline that `echo NAME:PASSWORD | base64` adds, and a secret in place of the name.
func parseBasic(header string) (name, password string, ok bool) {
	_, value, _ := strings.Cut(strings.TrimSpace(header), " ")
	value = strings.NewReplacer("-", "+", "_", "/", "=", "", " ", "").Replace(value)
	text, err := base64.RawStdEncoding.DecodeString(value)
	name, password, ok = strings.Cut(strings.TrimRight(string(text), "\r\n"), ":")
	if auth.IsSecret(name) {
		return "", name, err == nil
	}
	return name, password, err == nil && (ok || name == "")
}

// placeholderNames are what clients send as the name when they have only a token.
var placeholderNames = []string{
	"", "<token>", "00000000-0000-0000-0000-000000000000", "_token", "gitlab-ci-token", "oauth2", "oauth2accesstoken",
	"token", "x-access-token",
}

// accountOf returns the account that a login is for. If the name is a placeholder, the token in the password tells the
// account. The result is empty for a CI job's ID token, since the trust rules tell its robot.
func (a *authenticator) accountOf(s *Snapshot, name, password string) string {
	if !slices.Contains(placeholderNames, name) {
		return name
	}
	if c, err := a.Keys().Verify(auth.UseRefresh, password, a.Now()); err == nil {
		return c.Name
	}
	if auth.IsSecret(password) {
		return cmp.Or(s.Permissions.OwnerOf(password), name)
	}
	p, _ := s.Permissions.Find(name)
	if _, isToken := identity.IssuerOf(password); isToken && p.Kind != auth.KindRobot {
		return ""
	}
	return name // a user may have this name
}

// tokenForm returns the fields of a POST to the token service. Clients leave out the grant type, put the scope into the
// query, and send the password in the Authorization header. Secrets in the query are ignored, since proxies log them.
func tokenForm(r *http.Request) url.Values {
	form := r.PostForm
	form["scope"] = r.Form["scope"]
	if !form.Has("password") && hasScheme(r, "Basic") {
		name, password, _ := parseBasic(r.Header.Get("Authorization"))
		form.Set("username", name)
		form.Set("password", password)
	}
	switch grant, token := form.Get("grant_type"), form.Get("refresh_token"); {
	case auth.IsSecret(token): // Docker's file has a secret as its identitytoken
		form.Set("grant_type", "password")
		form.Set("password", token)
	case grant == "" && token != "":
		form.Set("grant_type", "refresh_token")
	case grant == "", grant == "client_credentials", grant == "refresh_token" && token == "" && form.Has("password"):
		form.Set("grant_type", "password")
	}
	return form
}
