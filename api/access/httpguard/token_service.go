package httpguard

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
)

const (
	// TokenPath is the URL path of the token service, where clients exchange their credentials for access tokens.
	TokenPath = "/token"

	maxForm     = 32 << 10
	formTimeout = 10 * time.Second
)

// tokenRequest is an authenticated request to the token service.
type tokenRequest struct {
	caller auth.Caller
	scopes []auth.Scope
	// secret is the password or refresh token that the client logged in with.
	secret            string
	isExchange        bool
	wantsRefreshToken bool
}

// ServeToken handles a request to the token service. A GET request carries Basic credentials, or no credentials to get
// an anonymous token. A POST request carries an OAuth 2.0 form.
//
// ServeToken returns an *apierr.Error if the request is denied, and model.ErrUnavailable if an identity provider or
// token issuer doesn't respond.
func (c *Control) ServeToken(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)

	// Get the keys before authenticating. If a secret rotation drops the key of the client's refresh token in the
	// meantime, the new token must still be signed with the dropped key, so that it is invalid too.
	keys := c.Keys()

	ns := c.mirrored(r)
	info.Mirror = ns != ""

	caller, params, err := c.tokenCaller(w, r, info)
	loginFailed := err != nil
	if loginFailed && (info.Mirror || isPullWithIDToken(r, params)) {
		caller, err = c.tokenCallerWithoutLogin(info, r, params["scope"], err)
	}
	if err != nil {
		return c.Challenge(r, err, Permission{})
	}

	info.Caller = caller
	c.warnOfExpiry(info, caller)
	c.RobotUses.note(caller)

	scopes, err := auth.ParseScopes(params["scope"])
	if err != nil {
		return apierr.New(400, apierr.Unsupported, "%v", err)
	}

	return c.sendToken(w, keys, tokenRequest{
		caller:            caller,
		scopes:            c.resolveScopes(ns, scopes),
		secret:            presentedSecret(r, params),
		isExchange:        params.Get("grant_type") == grantExchange,
		wantsRefreshToken: !loginFailed && r.Method == http.MethodPost && wantsRefreshToken(params),
	})
}

// isPullWithIDToken reports whether a client sends an ID token only to pull from one repository. A kubelet's credential
// provider does that for every pod, so a pod without a robot must still get the public images.
func isPullWithIDToken(r *http.Request, params url.Values) bool {
	_, isIDToken := sso.IssuerOf(presentedSecret(r, params))
	scopes, _ := auth.ParseScopes(params["scope"])
	return isIDToken && len(scopes) == 1 && slices.Equal(scopes[0].Actions, []string{"pull"})
}

// presentedSecret returns the password or refresh token that a client has sent to the token service.
func presentedSecret(r *http.Request, params url.Values) string {
	switch {
	case r.Method != http.MethodPost:
		_, password, _ := parseBasic(r.Header.Get("Authorization"))
		return password
	case params.Get("grant_type") == "refresh_token":
		return params.Get("refresh_token")
	default:
		return params.Get("password")
	}
}

// tokenCaller authenticates a request to the token service. It also returns the request's form or query parameters,
// even if the credentials turn out to be wrong.
func (c *Control) tokenCaller(
	w http.ResponseWriter, r *http.Request, info *request.Info,
) (auth.Caller, url.Values, error) {
	if r.Method == http.MethodPost {
		// Some clients omit Content-Type, and ParseForm would then ignore the body.
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if err := ReadForm(w, r); err != nil {
			return auth.Caller{}, nil, err
		}
	}

	snap, err := c.Snapshot()
	if err != nil {
		return auth.Caller{}, nil, err
	}
	if snap.Empty {
		// The registry has no accounts or grants, so a token would be useless. Fail here, where clients print the error.
		return auth.Caller{}, nil, ErrLogin
	}

	var caller auth.Caller
	var params url.Values
	switch {
	case r.Method == http.MethodPost:
		params = tokenForm(r)
		caller, err = c.byForm(info, r, snap, params)
	case hasScheme(r, "Bearer"):
		err = unauthorized("an access token can't be used to log in; send a name and a password")
	default:
		params = r.URL.Query()
		caller, err = c.authenticate(info, r, snap)
	}
	if err != nil {
		return auth.Caller{}, params, err
	}

	// A request with a user name but no scope comes from a command such as `docker login`. Given an anonymous token,
	// the command would wrongly report that the login succeeded.
	namesUser := params.Get("account") != "" || params.Get("username") != ""
	if caller.Kind == auth.KindAnonymous && namesUser && params.Get("scope") == "" {
		return auth.Caller{}, params, unauthorized("the password is empty")
	}

	return caller, params, nil
}

// wantsRefreshToken reports whether a form asks for a refresh token and is eligible for one.
func wantsRefreshToken(form url.Values) bool {
	if form.Get("access_type") != "offline" {
		return false
	}

	switch form.Get("grant_type") {
	case "refresh_token":
		return false
	case "password":
		// Only `pier auth login` may exchange a password for a refresh token. Docker and other clients would store the token
		// instead of the password, in a field that many other tools don't read.
		return form.Get("client_id") == client.ID
	default:
		return true
	}
}

// ReadForm parses the form of a POST request into r.Form and r.PostForm. It returns an *apierr.Error if the form was
// submitted by another site, is malformed, has too many fields, exceeds 32 KiB, or takes over ten seconds to arrive.
func ReadForm(w http.ResponseWriter, r *http.Request) error {
	return ReadLargeForm(w, r, maxForm)
}

// ReadLargeForm is like ReadForm, but accepts up to limit bytes. The caller must have reserved that much memory.
func ReadLargeForm(w http.ResponseWriter, r *http.Request, limit int64) error {
	if err := rejectCrossSite(r); err != nil {
		return err
	}

	request.Of(w).LimitBody(formTimeout)
	r.Body = http.MaxBytesReader(w, r.Body, limit)

	err := r.ParseForm()
	if err != nil || request.CountValues(r.Form) > request.MaxValues {
		r.Form, r.PostForm = nil, nil
		return apierr.New(400, apierr.Unsupported,
			"the form is invalid, arrived too slowly, or has more than %d KiB or %d fields", limit>>10, request.MaxValues)
	}

	return nil
}

// byForm authenticates an OAuth 2.0 token request according to its grant type.
func (c *Control) byForm(info *request.Info, r *http.Request, snap *Snapshot, form url.Values) (auth.Caller, error) {
	info.Login = true
	if c.isExposed(r) {
		return auth.Caller{}, errPlaintext
	}

	switch form.Get("grant_type") {
	case "password":
		if form.Get("password") == "" {
			// Without a password, the caller is anonymous or is identified by a client certificate.
			r.Header.Del("Authorization")
			return c.authenticate(info, r, snap)
		}
		return c.byPassword(r.Context(), info, snap, form.Get("username"), form.Get("password"))
	case "refresh_token":
		return c.byRefreshToken(r.Context(), info, snap, form.Get("refresh_token"))
	case grantExchange:
		return c.byExchange(r.Context(), snap, form)
	case grantCode, client.DeviceGrant:
		return c.byCode(r.Context(), info, snap, form)
	}

	return auth.Caller{}, apierr.New(400, apierr.Unsupported,
		"unknown grant_type; use password, refresh_token, %s, %s or %s", grantCode, client.DeviceGrant, grantExchange)
}

// sendToken responds with an access token that covers the requested scopes, except for any that the caller lacks
// permission for. A missing permission isn't an error at this point; the client is denied when it uses the token.
func (c *Control) sendToken(w http.ResponseWriter, keys *auth.Keys, req tokenRequest) error {
	if keys == nil {
		return apierr.New(404, apierr.Unsupported, "this node has no key to sign tokens with")
	}

	snap, err := c.Snapshot()
	if err != nil {
		return err
	}
	now := c.Now()

	// A refresh token may have been forged with a stolen cluster secret. Sign the access token with the same key, so
	// that both become invalid when that secret is dropped.
	_, err = keys.Verify(auth.UseRefresh, req.secret, now)
	usedRefreshToken := err == nil
	signer := keys
	if usedRefreshToken {
		signer = keys.ThatSigned(req.secret)
	}

	// Robots and personal tokens get no refresh token. They keep using their secret, which has its own expiry.
	caller := req.caller
	getsRefreshToken := req.wantsRefreshToken && caller.OwnsAccount()
	if getsRefreshToken && !usedRefreshToken {
		caller.Session = auth.NewSession(now)
	}

	scopes := snap.Permissions.FilterScopes(caller, req.scopes)
	caller.Groups = snap.Permissions.Granted(req.caller.Groups)
	ttl := boundedTTL(cmp.Or(c.TokenTTL, defaultAccessTokenTTL), caller, now)

	token, err := signer.Issue(auth.UseAccess, caller, scopes, now, ttl)
	if err != nil {
		return err
	}

	// The response omits issued_at, because a client's clock may be wrong. Clients then count from the time of receipt.
	response := client.TokenAnswer{
		Token:       token.Text,
		AccessToken: token.Text,
		ExpiresIn:   int(token.Lasts() / time.Second),
	}
	if req.isExchange {
		response.IssuedType = typeAccess
		response.Type = "Bearer"
	}

	if getsRefreshToken {
		if usedRefreshToken {
			// Return the same refresh token, because a new one would outlive the rotation of the old cluster secret.
			response.RefreshToken = req.secret
		} else {
			caller.Groups = snap.Permissions.SortByGrants(req.caller.Groups)
			refresh, err := keys.Issue(auth.UseRefresh, caller, nil, now, boundedTTL(refreshTokenTTL, caller, now))
			if err != nil {
				return err
			}
			response.RefreshToken = refresh.Text
		}
	}

	w.Header().Set("Cache-Control", "no-store")
	return request.WriteJSON(w, response)
}
