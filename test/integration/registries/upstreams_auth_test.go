package registries

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
)

const catalogScope = "registry:catalog:*"

func pullScope(repo string) string { return "repository:" + repo + ":pull" }

func (x exchange) hasCredentials() bool {
	user, password, _ := x.r.BasicAuth()
	return user == x.user && password == x.password
}

// requireBasicAuth requires the profile's credentials in every request.
func requireBasicAuth(challenge string) trait {
	return func(x exchange) {
		if !x.hasCredentials() {
			x.sendChallenge(challenge)
			return
		}
		x.next()
	}
}

// bearer describes a variant of token authentication. Add its authenticate method to a profile's traits to enable it.
type bearer struct {
	realm       string // the path of the token service
	onOtherHost bool   // whether the token service has its own host
	service     string
	field       string // the JSON field that holds the token, if it isn't "token"
	expiresIn   int    // the announced lifetime in seconds, or 0 if none is announced

	pingScope   string // the scope in the challenge for /v2/
	globalScope string // a scope that appears in all challenges, and covers all repositories

	// deniesUnknown makes the token service respond with 403 for an unknown repository. With omitsUnknown, it issues a
	// token without that scope, so the registry responds with 401. Otherwise the registry responds with 404.
	deniesUnknown, omitsUnknown bool

	acceptsBasic bool  // whether the registry also accepts credentials in place of a token
	onBadToken   trait // responds to an expired or insufficient token, in place of the usual challenge
}

func (b bearer) authenticate(x exchange) {
	if x.r.URL.Path == b.realm {
		b.issue(x)
		return
	}

	_, scope := x.route()
	scope = cmp.Or(b.globalScope, scope)
	text, hasToken := strings.CutPrefix(x.r.Header.Get("Authorization"), "Bearer ")

	switch {
	case x.tokens.checkAndMarkUsed(text, scope, x.r.URL.Path), b.acceptsBasic && x.hasCredentials():
		x.next()
	case hasToken && b.onBadToken != nil:
		b.onBadToken(x)
	default:
		b.challenge(x)
	}
}

func (b bearer) challenge(x exchange) {
	origin := x.url
	if b.onOtherHost {
		origin = x.otherURL
	}

	challenge := fmt.Sprintf("Bearer realm=%q", origin+x.apiPath+b.realm)
	if b.service != "" {
		challenge += fmt.Sprintf(",service=%q", b.service)
	}

	_, needed := x.route()
	if scope := cmp.Or(b.globalScope, needed, b.pingScope); scope != "" {
		challenge += fmt.Sprintf(",scope=%q", scope)
	}
	x.sendChallenge(challenge)
}

func (b bearer) issue(x exchange) {
	if !x.hasCredentials() {
		x.sendError(http.StatusUnauthorized, "UNAUTHORIZED")
		return
	}

	isUnknown := func(scope string) bool {
		_, exists := x.scopes.Load(scope)
		return !exists && scope != catalogScope
	}

	scopes := strings.Fields(strings.Join(x.r.URL.Query()["scope"], " "))
	if b.deniesUnknown && slices.ContainsFunc(scopes, isUnknown) {
		x.sendError(http.StatusForbidden, "DENIED")
		return
	}
	if b.omitsUnknown {
		scopes = slices.DeleteFunc(scopes, isUnknown)
	}
	if !x.hasCatalog {
		scopes = slices.DeleteFunc(scopes, func(scope string) bool { return scope == catalogScope })
	}

	response := map[string]any{cmp.Or(b.field, "token"): x.tokens.issue(append(scopes, b.globalScope))}
	if b.expiresIn > 0 {
		response["expires_in"] = b.expiresIn
	}
	x.sendJSON(http.StatusOK, response)
}

// tokenStore holds the valid tokens. They expire on demand and not by the clock, so that a client can't avoid the
// registry's response to an expired token by renewing it in time. The zero value is ready to use.
type tokenStore struct {
	mu         sync.Mutex
	valid      map[string]*token
	expiryPath string
}

type token struct {
	scopes []string
	used   bool
}

func (s *tokenStore) issue(scopes []string) string {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.valid == nil {
		s.valid = make(map[string]*token)
	}

	text := rand.Text()
	s.valid[text] = &token{scopes: scopes}
	return text
}

// expireAt expires the next token that a client reuses for a URL path with the given suffix. Fresh tokens always work.
func (s *tokenStore) expireAt(suffix string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expiryPath = suffix
}

// checkAndMarkUsed reports whether a token is valid and has a scope. Every token has the empty scope.
func (s *tokenStore) checkAndMarkUsed(text, scope, path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	t := s.valid[text]
	if t == nil {
		return false
	}

	if t.used && s.expiryPath != "" && strings.HasSuffix(path, s.expiryPath) {
		s.expiryPath = ""
		delete(s.valid, text)
		return false
	}

	t.used = true
	return scope == "" || slices.Contains(t.scopes, scope)
}
