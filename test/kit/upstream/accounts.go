package upstream

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
)

// These are the credentials that Accounts accepts.
const (
	User     = "acme"
	Password = "hunter2"
)

// Accounts makes a registry behave like Docker Hub: everyone needs a token and gets one, but only that of the account
// opens private repositories. The zero value has no private repositories. It is safe for concurrent use.
type Accounts struct {
	// LimitsStrangers makes the downloads of manifests without the account fail with 429.
	LimitsStrangers atomic.Bool

	private sync.Map
}

// Hide makes a repository private, whether or not it exists.
func (a *Accounts) Hide(repo string) { a.private.Store(repo, true) }

// Guard is the Fault that enforces the accounts. It also serves the tokens.
func (a *Accounts) Guard(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if r.URL.Path == "/token" {
		serveToken(w, r)
		return
	}

	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	match := route.FindStringSubmatch(r.URL.Path)

	isPrivate := false
	if match != nil {
		_, isPrivate = a.private.Load(match[1])
	}
	if token != User && (token != "stranger" || isPrivate) {
		w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="hub"`, r.Host))
		w.WriteHeader(http.StatusUnauthorized)
		return
	}

	isDownload := r.Method == http.MethodGet && match != nil && match[2] == "manifests"
	if token != User && isDownload && a.LimitsStrangers.Load() {
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	next.ServeHTTP(w, r)
}

func serveToken(w http.ResponseWriter, r *http.Request) {
	user, password, hasLogin := r.BasicAuth()
	if hasLogin && (user != User || password != Password) {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}

	token := "stranger"
	if hasLogin {
		token = User
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"token": token, "expires_in": 300})
}
