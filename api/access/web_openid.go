package access

import (
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/oauth2"

	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
)

// LoginCallback is the path to which OpenID providers send browsers back.
const LoginCallback = "/-/login/callback"

// providerLoginTimeout is how long a login at a provider may take.
const providerLoginTimeout = 10 * time.Minute

var errLoginExpired error = apierr.New(400, apierr.Unsupported, "this login has ended; log in again")

// OpenIDProviders returns the names of the providers at which browsers can log in.
func (c *Control) OpenIDProviders() (names []string) {
	s, err := c.Snapshot()
	if err != nil {
		return nil
	}
	for _, p := range s.Providers {
		if p.OIDC != nil {
			names = append(names, p.Name)
		}
	}
	return names
}

// SendToProvider sends a browser to an OpenID provider. A cookie keeps the secrets of this login, so that the browser
// may come back to another node. It returns the errors of StartLogin.
func (c *Control) SendToProvider(w http.ResponseWriter, r *http.Request) error {
	if c.isExposed(r) {
		return errPlaintext
	}
	start, err := c.StartLogin(r.Context(), client.LoginRequest{Provider: r.URL.Query().Get("provider")})
	if err != nil {
		return err
	}
	login := url.Values{
		"provider": {start.Provider}, "iss": {start.Issuer}, "redirect_uri": {c.origin(r) + LoginCallback},
		"state": {rand.Text()}, "nonce": {rand.Text()}, "code_verifier": {oauth2.GenerateVerifier()},
		"to": {r.URL.Query().Get("to")},
	}
	cookie := c.loginCookie(r)
	cookie.Value, cookie.MaxAge = login.Encode(), int(providerLoginTimeout/time.Second)
	http.SetCookie(w, cookie)
	cfg := oauth2.Config{
		ClientID: start.ClientID, RedirectURL: login.Get("redirect_uri"), Scopes: start.Scopes,
		Endpoint: oauth2.Endpoint{AuthURL: start.Authorization},
	}
	http.Redirect(w, r, cfg.AuthCodeURL(login.Get("state"), oauth2.S256ChallengeOption(login.Get("code_verifier")),
		oauth2.SetAuthURLParam("nonce", login.Get("nonce"))), http.StatusSeeOther)
	return nil
}

// loginCookie returns an empty cookie for a login at a provider.
func (n Network) loginCookie(r *http.Request) *http.Cookie {
	c := n.newCookie(r)
	c.Name += "-login"
	return c
}

// LogInFromProvider logs in a browser that comes back from a provider. It returns the page that the visitor wanted. A
// refusal is an *apierr.Error. The error is model.ErrUnavailable if the provider can't be reached.
func (c *Control) LogInFromProvider(w http.ResponseWriter, r *http.Request) (to string, err error) {
	x, query, cookie := request.Of(w), r.URL.Query(), c.loginCookie(r)
	x.Login = true
	kept, err := r.Cookie(cookie.Name)
	if err != nil {
		return "", errLoginExpired
	}
	http.SetCookie(w, cookie) // delete the cookie: each login has one attempt
	login, err := url.ParseQuery(kept.Value)
	state, iss := query.Get("state"), query.Get("iss")
	if err != nil || state == "" || subtle.ConstantTimeCompare([]byte(state), []byte(login.Get("state"))) != 1 ||
		iss != "" && iss != login.Get("iss") { // RFC 9207
		return "", errLoginExpired
	}
	if why := query.Get("error"); why != "" {
		return "", unauthorized("%s refused the login: %.80q", login.Get("provider"), why)
	}
	s, err := c.Snapshot()
	if err != nil {
		return "", err
	}
	login.Set("code", query.Get("code"))
	caller, err := c.byCode(r.Context(), x, s, login)
	if err != nil {
		return "", err
	}
	return login.Get("to"), c.startSession(w, r, s, caller)
}
