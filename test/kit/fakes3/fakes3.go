package fakes3

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"pier/test/kit/faultnet"
)

const (
	// Bucket is the name of the store's only bucket.
	Bucket = "images"
	// Endpoint is the usual URL of a gateway.
	Endpoint = "http://" + Address
	// Address is the host and the port of Endpoint.
	Address = "127.0.0.1:900"
)

// SetEnvironment puts Endpoint and credentials into the environment. Call it before the tests start.
func SetEnvironment() {
	_ = os.Setenv("AWS_ENDPOINT_URL", Endpoint)
	_ = os.Setenv("AWS_ACCESS_KEY_ID", "key")
	_ = os.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
}

// Store holds the objects. Its methods fail the test on an error.
type Store struct {
	http.Handler
	t       testing.TB
	backend *s3mem.Backend
}

// New returns a store with an empty bucket.
func New(t testing.TB) *Store {
	backend := s3mem.New()
	s := &Store{Handler: gofakes3.New(backend).Server(), t: t, backend: backend}
	s.must(backend.CreateBucket(Bucket))
	return s
}

func (s *Store) must(err error) {
	if err != nil {
		s.t.Fatal(err)
	}
}

// Keys lists the keys that begin with a prefix.
func (s *Store) Keys(prefix string) []string {
	list, err := s.backend.ListBucket(Bucket, &gofakes3.Prefix{HasPrefix: true, Prefix: prefix}, gofakes3.ListBucketPage{})
	s.must(err)

	var keys []string
	for _, object := range list.Contents {
		keys = append(keys, object.Key)
	}
	return keys
}

// Get returns the content of an object.
func (s *Store) Get(key string) []byte {
	object, err := s.backend.GetObject(Bucket, key, nil)
	s.must(err)

	content, err := io.ReadAll(object.Contents)
	s.must(err)
	return content
}

// Put creates or replaces an object.
func (s *Store) Put(key string, content []byte) {
	header := map[string]string{"Last-Modified": time.Now().UTC().Format(http.TimeFormat)}
	_, err := s.backend.PutObject(Bucket, key, header, bytes.NewReader(content), int64(len(content)), nil)
	s.must(err)
}

// Delete removes the objects whose keys begin with a prefix.
func (s *Store) Delete(prefix string) {
	for _, key := range s.Keys(prefix) {
		_, err := s.backend.DeleteObject(Bucket, key)
		s.must(err)
	}
}

// Expire removes exactly the given objects, as a lifecycle rule does with the oldest ones.
func (s *Store) Expire(keys []string) {
	_, err := s.backend.DeleteMulti(Bucket, keys...)
	s.must(err)
}

// Gateway serves a Store on one network. Its methods select requests by a regular expression for "METHOD /PATH?QUERY".
type Gateway struct {
	*Store

	mu       sync.Mutex
	requests []string
	selected *regexp.Regexp
	fault    http.HandlerFunc
}

// Serve starts a gateway, which stops when the test ends.
func (s *Store) Serve(network *faultnet.Net, address string) *Gateway {
	listener, err := network.Of("s3").Listen(address)
	s.must(err)

	g := &Gateway{Store: s}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: g}}
	server.Start()

	s.t.Cleanup(func() { _ = server.Config.Close() })
	return g
}

func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The store must not wait for the network while it holds a lock, because that would stop the fake clock.
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))

	g.route(r.Method+" "+r.URL.RequestURI()).ServeHTTP(w, r)
}

func (g *Gateway) route(line string) http.Handler {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.requests = append(g.requests, line)
	if g.fault != nil && g.selected.MatchString(line) {
		return g.fault
	}
	return g.Store
}

// Intercept passes the selected requests to a handler instead of the store. It replaces the previous handler.
func (g *Gateway) Intercept(pattern string, fault http.HandlerFunc) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.selected = regexp.MustCompile(pattern)
	g.fault = fault
}

// Heal undoes Intercept.
func (g *Gateway) Heal() { g.Intercept("", nil) }

// TakeRequests returns the selected requests since its last call, and forgets all requests.
func (g *Gateway) TakeRequests(pattern string) []string {
	g.mu.Lock()
	defer g.mu.Unlock()

	var lines []string
	selected := regexp.MustCompile(pattern)
	for _, line := range g.requests {
		if selected.MatchString(line) {
			lines = append(lines, line)
		}
	}

	g.requests = nil
	return lines
}

// Hang is a handler that never answers.
func Hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// MaintenancePage is a handler that answers like a proxy whose backend is down, with a page and status 200. Other
// proxies answer like http.NotFound.
func MaintenancePage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	_, _ = io.WriteString(w, "<html><body>Back soon</body></html>")
}

// Refuse returns a handler that answers with an S3 error.
func Refuse(status int, code string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message></Error>", code)
	}
}
