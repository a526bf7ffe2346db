package access

import (
	"cmp"
	"net/http"
	"net/url"
	"time"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/request"
)

const (
	// TokenPath is the path of the token service.
	TokenPath = "/token"

	maxForm     = 32 << 10
	formTimeout = 10 * time.Second
)

// ServeToken answers a request to the token service. A GET has the password as Basic credentials, or none for an
// anonymous token; a POST has an OAuth2 form. A refusal is an *apierr.Error. The error is model.ErrUnavailable if a
// provider or an issuer doesn't answer.
func (c *Control) ServeToken(w http.ResponseWriter, r *http.Request) error {
	x := request.Of(w)
	// Get the keys first. If a rotation drops the key of a refresh token during the login, the new token must end too.
	keys, ns := c.Keys(), c.mirrored(r)
	x.Mirror = ns != ""
	caller, params, offline, err := c.tokenCaller(w, r, x)
	if err != nil && x.Mirror {
		offline = false
		caller, err = c.tokenCallerWithoutLogin(x, r, params["scope"], err)
	}
	if err != nil {
		return c.Challenge(r, err, Permission{})
	}
	x.Caller = caller
	c.warnOfExpiry(x, caller)
	password := params.Get("password")
	if r.Method != http.MethodPost {
		_, password, _ = parseBasic(r.Header.Get("Authorization"))
	} else if params.Get("grant_type") == "refresh_token" {
		password = params.Get("refresh_token")
	}
	scopes, err := auth.ParseScopes(params["scope"])
	if err != nil {
		return apierr.New(400, apierr.Unsupported, "%v", err)
	}
	return c.sendToken(w, keys, caller, c.resolveScopes(ns, scopes), params, offline, password)
}

// tokenCaller returns the caller and the parameters of a request, and whether it gets a refresh token too.
func (c *Control) tokenCaller(
	w http.ResponseWriter, r *http.Request, x *request.Info,
) (caller auth.Caller, params url.Values, offline bool, err error) {
	if r.Method == http.MethodPost {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded") // some clients send none
		if err := ReadForm(w, r); err != nil {
			return caller, nil, false, err
		}
	}
	s, err := c.Snapshot()
	if err != nil {
		return caller, nil, false, err
	}
	if s.empty { // a token would allow nothing, and the client couldn't show why
		return caller, nil, false, ErrLogin
	}
	switch {
	case r.Method == http.MethodPost:
		params = tokenForm(r)
		caller, err = c.byForm(x, r, s, params)
	case hasScheme(r, "Bearer"):
		err = unauthorized("an access token can't be used to log in; send a name and a password")
	default:
		params = r.URL.Query()
		caller, err = c.authenticate(x, r, s)
	}
	if err == nil && caller.Kind == auth.KindAnonymous && params.Get("scope") == "" &&
		params.Get("account")+params.Get("username") != "" { // the client would report a successful login
		err = unauthorized("the password is empty")
	}
	return caller, params, r.Method == http.MethodPost && wantsRefreshToken(params), err
}

// wantsRefreshToken reports whether a form asks for a refresh token, and should get one. Docker and other clients would
// store it in place of the password, where many programs don't look for it. So only `pier login` trades a password
// for one.
func wantsRefreshToken(form url.Values) bool {
	grant := form.Get("grant_type")
	return form.Get("access_type") == "offline" && grant != "refresh_token" &&
		(grant != "password" || form.Get("client_id") == client.ID)
}

// ReadForm reads the form of a POST. It returns an *apierr.Error if reading takes longer than formTimeout, or if the
// form comes from a page of another site.
func ReadForm(w http.ResponseWriter, r *http.Request) error {
	if err := rejectCrossSite(r); err != nil {
		return err
	}
	request.Of(w).LimitBody(formTimeout)
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if err := r.ParseForm(); err != nil || request.CountValues(r.Form) > request.MaxValues {
		r.Form, r.PostForm = nil, nil
		return apierr.New(400, apierr.Unsupported,
			"the form is invalid, came too slowly, or has more than 32 KiB or %d fields", request.MaxValues)
	}
	return nil
}

func (c *Control) byForm(x *request.Info, r *http.Request, s *Snapshot, form url.Values) (auth.Caller, error) {
	x.Login = true
	if c.isExposed(r) {
		return auth.Caller{}, errPlaintext
	}
	if form.Get("grant_type") == "password" && form.Get("password") == "" {
		r.Header.Del("Authorization")
		return c.authenticate(x, r, s) // as without credentials
	}
	switch form.Get("grant_type") {
	case "password":
		return c.byPassword(r.Context(), x, s, form.Get("username"), form.Get("password"))
	case "refresh_token":
		return c.byRefreshToken(r.Context(), x, s, form.Get("refresh_token"))
	case grantExchange:
		return c.byExchange(r.Context(), s, form)
	case grantCode:
		return c.byCode(r.Context(), x, s, form)
	}
	return auth.Caller{}, apierr.New(400, apierr.Unsupported,
		"unknown grant_type; use password, refresh_token, %s or %s", grantCode, grantExchange)
}

// sendToken signs a token for the requested scopes that the caller has rights for. Missing rights are not an error
// here: the client is refused when it uses the token.
func (c *Control) sendToken(
	w http.ResponseWriter, keys *auth.Keys, caller auth.Caller, scopes []auth.Scope, params url.Values, offline bool,
	password string,
) error {
	if keys == nil {
		return apierr.New(404, apierr.Unsupported, "this node signs no tokens")
	}
	s, err := c.Snapshot()
	if err != nil {
		return err
	}
	now, life := c.Now(), cmp.Or(c.TokenTTL, defaultAccessTokenTTL)
	scopes = s.Permissions.FilterScopes(caller, scopes)
	groups := caller.Groups
	caller.Groups = s.Permissions.Granted(groups)
	// A refresh token may be forged with a stolen cluster secret. So the new token must end when that secret is
	// dropped.
	_, noRefresh := keys.Verify(auth.UseRefresh, password, now)
	signer := keys
	if noRefresh == nil {
		signer = keys.ThatSigned(password)
	}
	token, err := signer.Issue(auth.UseAccess, caller, scopes, now, boundedTTL(life, caller, now))
	if err != nil {
		return err
	}
	answer := client.TokenAnswer{
		Token: token.Text, AccessToken: token.Text,
		// issued_at is left out, so that clients count from when they get the token. Their clocks may be wrong.
		ExpiresIn: int(token.Lasts() / time.Second),
	}
	if params.Get("grant_type") == grantExchange {
		answer.IssuedType, answer.Type = typeAccess, "Bearer"
	}
	if offline && caller.OwnsAccount() { // robots and personal tokens keep their secret, which has its own expiry
		// If the password is a refresh token, the client gets it back. A new one would stay valid after a rotation
		// drops the old secret.
		answer.RefreshToken = password
		if noRefresh != nil {
			caller.Groups = s.Permissions.SortByGrants(groups)
			refresh, err := keys.Issue(auth.UseRefresh, caller, nil, now, boundedTTL(refreshTokenTTL, caller, now))
			if err != nil {
				return err
			}
			answer.RefreshToken = refresh.Text
		}
	}
	w.Header().Set("Cache-Control", "no-store")
	return request.WriteJSON(w, answer)
}
