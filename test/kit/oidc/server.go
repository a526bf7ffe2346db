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

	"github.com/golang-jwt/jwt/v5"
	"github.com/oauth2-proxy/mockoidc"
)

// Server is an OIDC issuer that stops when its test ends.
type Server struct {
	*mockoidc.MockOIDC
	t testing.TB

	mu        sync.RWMutex // also guards the key that the issuer uses
	down      bool
	hangUntil <-chan struct{}
	requests  map[string]int    // number of requests by path
	overrides map[string]string // replaces the issuer's own answer, by path
}

// New starts a server on the machine's network. It uses TLS if cfg isn't nil.
func New(t testing.TB, cfg *tls.Config) *Server {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return Serve(t, lis, cfg)
}

// Serve is like New, but the server accepts connections from lis.
func Serve(t testing.TB, lis net.Listener, cfg *tls.Config) *Server {
	t.Helper()
	m, err := mockoidc.NewServer(nil)
	if err == nil {
		_, err = m.Keypair.KeyID() // caches the ID, so concurrent requests don't write it
	}
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{MockOIDC: m, t: t, requests: map[string]int{}, overrides: map[string]string{}}
	if err := m.AddMiddleware(s.intercept); err != nil {
		t.Fatal(err)
	}
	if cfg != nil {
		lis = tls.NewListener(lis, cfg)
	}
	if err := m.Start(lis, cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Shutdown() })
	return s
}

func (s *Server) intercept(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.requests[r.URL.Path]++
		down, hangs, answer := s.down, s.hangUntil, s.overrides[r.URL.Path]
		s.mu.Unlock()
		if hangs != nil {
			<-hangs
		}
		if down {
			panic(http.ErrAbortHandler)
		}
		if to, ok := strings.CutPrefix(answer, "redirect:"); ok {
			http.Redirect(w, r, to, http.StatusFound)
			return
		}
		if answer != "" {
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write([]byte(answer))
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

// Down makes every request fail, or work again.
func (s *Server) Down(down bool) { s.set(func() { s.down = down }) }

// Hang delays all answers until the channel is closed.
func (s *Server) Hang(until <-chan struct{}) { s.set(func() { s.hangUntil = until }) }

// Answer replaces the answer for a path with a text. The text "redirect:URL" redirects to the URL.
func (s *Server) Answer(path, text string) { s.set(func() { s.overrides[path] = text }) }

// Asked returns the number of requests for a path. An empty path means all requests.
func (s *Server) Asked(path string) (n int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for at, times := range s.requests {
		if path == "" || path == at {
			n += times
		}
	}
	return n
}

// Rotate replaces the server's key.
func (s *Server) Rotate() {
	s.t.Helper()
	k, err := mockoidc.RandomKeypair(2048)
	if err == nil {
		_, err = k.KeyID()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.set(func() { s.Keypair = k })
}

// Claims returns the claims of a CI job on the main branch of team/app, for the audience registry. The changes are
// applied to them; a nil value removes a claim.
func (s *Server) Claims(now time.Time, changes jwt.MapClaims) jwt.MapClaims {
	c := jwt.MapClaims{
		"iss": s.Issuer(), "aud": "registry", "sub": "repo:team/app:ref:refs/heads/main", "ref": "refs/heads/main",
		"iat": now.Unix(), "nbf": now.Unix(), "exp": now.Add(10 * time.Minute).Unix(),
	}
	maps.Copy(c, changes)
	maps.DeleteFunc(c, func(_ string, v any) bool { return v == nil })
	return c
}

// Token returns an ID token with the claims that Claims returns.
func (s *Server) Token(now time.Time, changes jwt.MapClaims) string {
	s.t.Helper()
	s.mu.RLock()
	defer s.mu.RUnlock()
	text, err := s.Keypair.SignJWT(s.Claims(now, changes))
	if err != nil {
		s.t.Fatal(err)
	}
	return text
}
