package oidc

import (
	"crypto/rand"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/oauth2-proxy/mockoidc"
)

// Nonce is the nonce in all ID tokens of a Company.
const Nonce = "nonce"

// Behavior holds the ways in which providers differ. The zero value rotates refresh tokens, and answers properly.
type Behavior struct {
	// TokenLife is the lifetime of the ID tokens. The default is a day.
	TokenLife time.Duration
	// NoRefreshTokens withholds all refresh tokens, and NoRenewedIDTokens the ID token of each refresh.
	NoRefreshTokens, NoRenewedIDTokens bool
	// Status and Body replace the token endpoint's responses if Status isn't 0.
	Status int
	Body   string
	// AfterRotation is called before the response to a refresh is sent, unless it is nil.
	AfterRotation func()
}

// Company is an OpenID provider whose refresh tokens are valid only once. If one is used again, the Company revokes its
// successor too, as providers do that suspect a theft. A user's name serves as an authorization code.
type Company struct {
	// URL is the issuer's URL.
	URL string

	t   testing.TB
	key *mockoidc.Keypair

	mu       sync.Mutex
	behavior Behavior
	// groups has an entry for each user, and refreshTokens holds each user's only valid token.
	groups        map[string][]string
	refreshTokens map[string]string
	refreshes     int
}

// NewCompany starts a provider without users, which accepts connections from lis until the test ends.
func NewCompany(t testing.TB, lis net.Listener) *Company {
	t.Helper()

	key, err := mockoidc.DefaultKeypair()
	if err != nil {
		t.Fatal(err)
	}
	cacheKeyID(t, key)

	c := &Company{
		URL: "http://" + lis.Addr().String(), t: t, key: key,
		groups: map[string][]string{}, refreshTokens: map[string]string{},
	}

	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", c.serveDiscovery)
	mux.HandleFunc("/keys", c.serveKeys)
	mux.HandleFunc("/token", c.serveToken)
	mux.HandleFunc("/userinfo", c.serveUserInfo)

	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(lis) }()
	t.Cleanup(func() { _ = server.Close() })
	return c
}

// Behave replaces the Company's behavior.
func (c *Company) Behave(b Behavior) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.behavior = b
}

// Employ adds a user, or replaces the user's groups. The claim is null for a user without groups.
func (c *Company) Employ(user string, groups ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.groups[user] = groups
}

// Dismiss deletes a user.
func (c *Company) Dismiss(user string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.groups, user)
}

// Refreshes returns how many requests with a refresh token have arrived.
func (c *Company) Refreshes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refreshes
}

func (c *Company) serveDiscovery(w http.ResponseWriter, _ *http.Request) {
	respond(w, http.StatusOK, map[string]any{
		"issuer": c.URL, "jwks_uri": c.URL + "/keys", "authorization_endpoint": c.URL + "/authorize",
		"token_endpoint": c.URL + "/token", "userinfo_endpoint": c.URL + "/userinfo",
		"scopes_supported": []string{"openid", "profile", "groups", "offline_access"},
	})
}

func (c *Company) serveKeys(w http.ResponseWriter, _ *http.Request) {
	key := jose.JSONWebKey{Key: c.key.PublicKey, KeyID: c.key.Kid}
	respond(w, http.StatusOK, jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key}})
}

func (c *Company) serveUserInfo(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	respond(w, http.StatusOK, c.claimsOf(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")))
}

func (c *Company) claimsOf(user string) map[string]any {
	return map[string]any{"sub": "id-of-" + user, "preferred_username": user, "groups": c.groups[user]}
}

func (c *Company) serveToken(w http.ResponseWriter, r *http.Request) {
	code, used := r.FormValue("code"), r.FormValue("refresh_token")

	c.mu.Lock()
	behavior := c.behavior
	status, body := c.grant(code, used)
	c.mu.Unlock()

	if used != "" && status == http.StatusOK && behavior.AfterRotation != nil {
		behavior.AfterRotation()
	}
	respond(w, status, body)
}

// grant returns the response to a request with either a code or a refresh token.
func (c *Company) grant(code, used string) (status int, body any) {
	user := code
	if used != "" {
		c.refreshes++
		user, _, _ = strings.Cut(used, " ")
	}

	_, isEmployed := c.groups[user]
	switch {
	case c.behavior.Status != 0:
		return c.behavior.Status, c.behavior.Body
	case !isEmployed:
		return http.StatusInternalServerError, `{"error":"invalid_request"}` // This is what Dex 2.45 sends.
	case used != "" && used != c.refreshTokens[user]:
		delete(c.refreshTokens, user)
		return http.StatusBadRequest, `{"error":"invalid_grant","error_description":"unknown token ` + used + `"}`
	}

	response := map[string]any{"access_token": user, "token_type": "Bearer"}
	if !c.behavior.NoRefreshTokens {
		c.refreshTokens[user] = user + " " + rand.Text()
		response["refresh_token"] = c.refreshTokens[user]
	}
	if used == "" || !c.behavior.NoRenewedIDTokens {
		response["id_token"] = c.idToken(user)
	}
	return http.StatusOK, response
}

// IDToken returns an ID token as another application would have obtained it.
func (c *Company) IDToken(user string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.idToken(user)
}

func (c *Company) idToken(user string) string {
	life := c.behavior.TokenLife
	if life == 0 {
		life = 24 * time.Hour
	}

	claims := c.claimsOf(user)
	claims["iss"] = c.URL
	claims["aud"] = "pier"
	claims["nonce"] = Nonce
	claims["exp"] = time.Now().Add(life).Unix()
	return Sign(c.t, jose.RS256, c.key.PrivateKey, map[string]any{"kid": c.key.Kid}, claims)
}

// respond sends a string as it is, and anything else as JSON.
func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)

	if text, ok := body.(string); ok {
		_, _ = w.Write([]byte(text))
		return
	}
	_ = json.NewEncoder(w).Encode(body)
}
