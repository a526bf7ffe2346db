package httpguard

import (
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/oauth2"

	"pier/api/access/sso"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
)

// LoginCallback is the URL path to which an OpenID provider redirects the browser after a login.
const LoginCallback = "/-/login/callback"

// providerLoginTimeout is how long a user has to complete the login on an OpenID provider's site.
const providerLoginTimeout = 10 * time.Minute

var errLoginExpired error = apierr.New(400, apierr.Unsupported, "this login attempt has expired; log in again")

// OpenIDProviders returns the names of the configured OpenID providers, for the login page to offer.
func (c *Control) OpenIDProviders() []string {
	snap, err := c.Snapshot()
	if err != nil {
		return nil
	}

	var names []string
	for _, provider := range snap.Providers {
		if provider.OIDC != nil {
			names = append(names, provider.Name)
		}
	}

	return names
}

// SendToProvider redirects a browser to an OpenID provider's login page. The login's state, nonce and PKCE verifier are
// kept in a cookie, so any node can handle the callback. SendToProvider returns the same errors as StartLogin, and an
// *apierr.Error if the request should have used HTTPS.
func (c *Control) SendToProvider(w http.ResponseWriter, r *http.Request) error {
	if c.isExposed(r) {
		return errPlaintext
	}

	query := r.URL.Query()
	start, err := c.StartLogin(r.Context(), c.Address(r), client.LoginRequest{Provider: query.Get("provider")})
	if err != nil {
		return err
	}

	login := url.Values{
		"provider":      {start.Provider},
		"iss":           {start.Issuer},
		"redirect_uri":  {c.origin(r) + LoginCallback},
		"state":         {rand.Text()},
		"nonce":         {rand.Text()},
		"code_verifier": {oauth2.GenerateVerifier()},
		"to":            {query.Get("to")},
	}

	cookie := c.loginCookie(r)
	cookie.Value = login.Encode()
	cookie.MaxAge = int(providerLoginTimeout / time.Second)
	http.SetCookie(w, cookie)

	cfg := oauth2.Config{
		ClientID:    start.ClientID,
		RedirectURL: login.Get("redirect_uri"),
		Scopes:      start.Scopes,
		Endpoint:    oauth2.Endpoint{AuthURL: start.Authorization},
	}
	authURL := cfg.AuthCodeURL(
		login.Get("state"),
		oauth2.S256ChallengeOption(login.Get("code_verifier")),
		oauth2.SetAuthURLParam("nonce", login.Get("nonce")),
	)

	http.Redirect(w, r, authURL, http.StatusSeeOther)
	return nil
}

// loginCookie is like newCookie, but for the cookie that tracks an OpenID login in progress.
func (n Network) loginCookie(r *http.Request) *http.Cookie {
	c := n.newCookie(r)
	c.Name += "-login"
	return c
}

// LogInFromProvider handles the callback from an OpenID provider, and starts a browser session. It returns the page
// that the visitor originally asked for.
//
// LogInFromProvider returns an *apierr.Error if the login is denied, and model.ErrUnavailable if the provider can't be
// reached.
func (c *Control) LogInFromProvider(w http.ResponseWriter, r *http.Request) (to string, err error) {
	info := request.Of(w)
	info.Login = true

	emptyCookie := c.loginCookie(r)
	cookie, err := r.Cookie(emptyCookie.Name)
	if err != nil {
		return "", errLoginExpired
	}

	// Delete the cookie, so that each login gets only one attempt.
	http.SetCookie(w, emptyCookie)

	query := r.URL.Query()
	login, err := url.ParseQuery(cookie.Value)
	if err != nil || !callbackMatches(query, login) {
		return "", errLoginExpired
	}

	if reason := query.Get("error"); reason != "" {
		return "", unauthorized("%v", &sso.RefusedError{
			Provider: login.Get("provider"), Code: reason, Description: query.Get("error_description"),
		})
	}

	snap, err := c.Snapshot()
	if err != nil {
		return "", err
	}

	login.Set("code", query.Get("code"))
	caller, err := c.byCode(r.Context(), info, snap, login)
	if err != nil {
		return "", err
	}

	return login.Get("to"), c.startSession(w, r, snap, caller)
}

// callbackMatches reports whether the query of a callback belongs to the login that this browser has started.
func callbackMatches(query, login url.Values) bool {
	state := query.Get("state")
	if state == "" || subtle.ConstantTimeCompare([]byte(state), []byte(login.Get("state"))) != 1 {
		return false
	}

	// If the provider identifies itself (RFC 9207), it must be the one to which the browser was sent.
	issuer := query.Get("iss")
	return issuer == "" || issuer == login.Get("iss")
}
