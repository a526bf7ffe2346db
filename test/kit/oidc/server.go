package oidc

import (
	"crypto/tls"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/oauth2-proxy/mockoidc"
)

// Server is an OpenID Connect issuer that stops when its test ends.
type Server struct {
	*mockoidc.MockOIDC
	t testing.TB

	// mu guards the fields below, and the issuer's signing key.
	mu        sync.RWMutex
	down      bool
	hangUntil <-chan struct{}
	// requests counts the requests for each URL path.
	requests map[string]int
	// overrides holds the responses that were set with Answer, keyed by URL path.
	overrides map[string]string
}

// New starts an issuer on a real socket of 127.0.0.1. It uses TLS if cfg isn't nil.
func New(t testing.TB, cfg *tls.Config) *Server {
	t.Helper()

	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return Serve(t, lis, cfg)
}

// Serve is like New, but the issuer accepts connections from lis.
func Serve(t testing.TB, lis net.Listener, cfg *tls.Config) *Server {
	t.Helper()

	issuer, err := mockoidc.NewServer(nil)
	if err != nil {
		t.Fatal(err)
	}
	cacheKeyID(t, issuer.Keypair)

	s := &Server{MockOIDC: issuer, t: t, requests: map[string]int{}, overrides: map[string]string{}}
	if err := issuer.AddMiddleware(s.intercept); err != nil {
		t.Fatal(err)
	}

	if cfg != nil {
		lis = tls.NewListener(lis, cfg)
	}
	if err := issuer.Start(lis, cfg); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = issuer.Shutdown() })
	return s
}

// cacheKeyID makes mockoidc compute a key's ID now. The library stores the ID on first use without a lock, so
// concurrent requests would race.
func cacheKeyID(t testing.TB, key *mockoidc.Keypair) {
	t.Helper()

	if _, err := key.KeyID(); err != nil {
		t.Fatal(err)
	}
}

// intercept is the middleware that counts requests and applies the faults that the test has set.
func (s *Server) intercept(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.requests[r.URL.Path]++
		down := s.down
		hangUntil := s.hangUntil
		override := s.overrides[r.URL.Path]
		s.mu.Unlock()

		if hangUntil != nil {
			<-hangUntil
		}
		if down {
			panic(http.ErrAbortHandler)
		}

		if target, ok := strings.CutPrefix(override, "redirect:"); ok {
			http.Redirect(w, r, target, http.StatusFound)
			return
		}
		if override != "" {
			w.Header().Set("Content-Type", "application/json")
			if strings.HasPrefix(override, `{"error"`) {
				w.WriteHeader(http.StatusBadRequest)
			}
			_, _ = w.Write([]byte(override))
			return
		}

		s.mu.RLock()
		defer s.mu.RUnlock()
		next.ServeHTTP(w, r)
	})
}

func (s *Server) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// Down makes the issuer abort every request without a response, until Down is called with false.
func (s *Server) Down(down bool) {
	s.set(func() { s.down = down })
}

// Hang delays all responses until the channel is closed.
func (s *Server) Hang(until <-chan struct{}) {
	s.set(func() { s.hangUntil = until })
}

// Answer makes the issuer respond to requests for a URL path with the JSON in text. If text has the form
// "redirect:URL", the issuer redirects to that URL instead. An empty string restores the normal response.
// A text that is an OAuth error gets status 400.
func (s *Server) Answer(path, text string) {
	s.set(func() { s.overrides[path] = text })
}

// Asked returns how many requests the issuer has received for a URL path, or for all paths if path is empty.
func (s *Server) Asked(path string) int {
	s.mu.RLock()
	defer s.mu.RUnlock()

	if path != "" {
		return s.requests[path]
	}

	total := 0
	for _, count := range s.requests {
		total += count
	}
	return total
}

// Rotate replaces the issuer's signing key with a new one.
func (s *Server) Rotate() {
	s.t.Helper()

	key, err := mockoidc.RandomKeypair(2048)
	if err != nil {
		s.t.Fatal(err)
	}
	cacheKeyID(s.t, key)

	s.set(func() { s.Keypair = key })
}

// Claims returns the claims of a CI job on the main branch of team/app. They have the audience "registry", and are
// valid for ten minutes from now. The entries of changes override these defaults, and a nil value removes a claim.
func (s *Server) Claims(now time.Time, changes map[string]any) map[string]any {
	claims := map[string]any{
		"iss": s.Issuer(),
		"aud": "registry",
		"sub": "repo:team/app:ref:refs/heads/main",
		"ref": "refs/heads/main",
		"iat": now.Unix(),
		"nbf": now.Unix(),
		"exp": now.Add(10 * time.Minute).Unix(),
	}

	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	return claims
}

// Token returns a signed ID token. See Claims for its content and the arguments.
func (s *Server) Token(now time.Time, changes map[string]any) string {
	s.t.Helper()

	s.mu.RLock()
	defer s.mu.RUnlock()

	return Sign(s.t, jose.RS256, s.Keypair.PrivateKey, map[string]any{"kid": s.Keypair.Kid}, s.Claims(now, changes))
}
