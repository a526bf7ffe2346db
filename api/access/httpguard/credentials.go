package httpguard

import (
	"cmp"
	"encoding/base64"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/sso"
)

// IsEmptyLogin reports whether the value of an Authorization header contains neither a password nor a token. Some
// clients send such a header when they have no credentials, so the request should be treated as anonymous.
func IsEmptyLogin(header string) bool {
	scheme, value, _ := strings.Cut(strings.TrimSpace(header), " ")

	switch {
	case strings.EqualFold(scheme, "Basic"):
		_, password, ok := parseBasic(header)
		return ok && password == ""
	case scheme == "", strings.EqualFold(scheme, "Bearer"):
		return value == ""
	default:
		return false
	}
}

// parseBasic extracts the name and password from a Basic Authorization header. It is more lenient than net/http: it
// accepts unpadded and URL-safe base64, the newline that `echo NAME:PASSWORD | base64` adds, and a secret that was sent
// in place of the name.
func parseBasic(header string) (name, password string, ok bool) {
	_, encoded, _ := strings.Cut(strings.TrimSpace(header), " ")
	encoded = strings.NewReplacer("-", "+", "_", "/", "=", "", " ", "").Replace(encoded)

	decoded, err := base64.RawStdEncoding.DecodeString(encoded)
	validBase64 := err == nil

	name, password, hasColon := strings.Cut(strings.TrimRight(string(decoded), "\r\n"), ":")
	if auth.IsSecret(name) {
		return "", name, validBase64
	}

	return name, password, validBase64 && (hasColon || name == "")
}

// placeholderNames lists the user names that clients make up when they only have a token.
var placeholderNames = []string{
	"", "<token>", "00000000-0000-0000-0000-000000000000", "_token", "gitlab-ci-token", "oauth2", "oauth2accesstoken",
	"token", "x-access-token",
}

// accountOf returns the name of the account that a client is logging in to. If name is a placeholder, the account is
// derived from the token in the password field. If that token is a CI job's ID token, accountOf returns an empty
// string, because the trust rules determine the robot.
func (a *authenticator) accountOf(snap *Snapshot, name, password string) string {
	if !slices.Contains(placeholderNames, name) {
		return name
	}

	if owner, err := a.Keys().Verify(auth.UseRefresh, password, a.Now()); err == nil {
		return owner.Name
	}
	if auth.IsSecret(password) {
		return cmp.Or(snap.Permissions.OwnerOf(password), name)
	}

	principal, _ := snap.Permissions.Find(name)
	_, isIDToken := sso.IssuerOf(password)
	if isIDToken && principal.Kind != auth.KindRobot {
		return ""
	}

	// A real account may have a name that looks like a placeholder.
	return name
}

// tokenForm normalizes the form values of a POST request to the token service, and returns them. It accommodates
// clients that omit the grant type, put the scope in the query string, or send the password in the Authorization
// header. It ignores secrets in the query string, because proxies log them.
func tokenForm(r *http.Request) url.Values {
	form := r.PostForm
	form["scope"] = r.Form["scope"]

	if !form.Has("password") && hasScheme(r, "Basic") {
		name, password, _ := parseBasic(r.Header.Get("Authorization"))
		form.Set("username", name)
		form.Set("password", password)
	}

	grant := form.Get("grant_type")
	refreshToken := form.Get("refresh_token")
	refreshesWithPassword := grant == "refresh_token" && refreshToken == "" && form.Has("password")
	issuer, isJWT := sso.IssuerOf(refreshToken)

	switch {
	case auth.IsSecret(refreshToken), isJWT && issuer != auth.Service:
		// The user has put a robot secret, personal token or ID token in the identitytoken field of Docker's config file.
		form.Set("grant_type", "password")
		form.Set("password", refreshToken)
	case grant == "" && refreshToken != "":
		form.Set("grant_type", "refresh_token")
	case grant == "", grant == "client_credentials", refreshesWithPassword:
		form.Set("grant_type", "password")
	}

	return form
}
