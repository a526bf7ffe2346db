package harbor

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// recordedResponse is an HTTP response that was recorded from Harbor. Each line of testdata/*.jsonl holds one.
type recordedResponse struct {
	Request string
	Status  int
	Header  map[string]string
	JSON    json.RawMessage
	Bytes   []byte
}

// migration is a node of Pier beside a server that replays Harbor's responses.
type migration struct {
	*harness.Cluster
	url       string
	responses map[string]*recordedResponse
	pulls     atomic.Int64 // the requests that Harbor would count as pulls
	warnings  string
}

// replay runs a test against the Harbor responses recorded for an account, with the clock set to the following day.
func replay(t *testing.T, account string, test func(*testing.T, *migration)) {
	t.Run(account, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(time.Date(2027, 1, 2, 12, 0, 0, 0, time.UTC)))
			test(t, newMigration(t, account))
		})
	})
}

func newMigration(t *testing.T, account string) *migration {
	m := &migration{Cluster: harness.Start(t, 1), responses: map[string]*recordedResponse{}}

	lines, err := os.ReadFile("testdata/" + account + ".jsonl")
	m.Must(err)
	for line := range bytes.Lines(lines) {
		var response recordedResponse
		m.Must(json.Unmarshal(line, &response))
		m.responses[response.Request] = &response
	}

	listener, err := m.Net.Of("harbor").Listen(m.Net.Address())
	m.Must(err)
	m.url = "http://" + listener.Addr().String()

	server := &http.Server{Handler: m}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })

	return m
}

func (m *migration) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
		m.pulls.Add(1)
	}

	response := m.responses[r.Method+" "+r.RequestURI]
	if response == nil {
		m.T.Errorf("Pier sent %s %s, want only the recorded requests", r.Method, r.RequestURI)
		http.NotFound(w, r)
		return
	}

	for name, value := range response.Header {
		w.Header().Set(name, value)
	}
	w.WriteHeader(response.Status)
	_, _ = w.Write(response.JSON)
	_, _ = w.Write(response.Bytes)
}

func (m *migration) options() transfer.OpenOptions {
	warn := func(text string) {
		if pulls := m.pulls.Load(); pulls > 0 {
			m.T.Errorf("the warning %q came after %d pulls, want it before the first", text, pulls)
		}
		m.warnings += text + "\n"
	}
	find := func(c *remote.Client) transfer.Listing { return FindListing(m.T.Context(), c, warn) }
	return transfer.OpenOptions{User: "user", Password: "password", Dial: m.DialContext, FindListing: find}
}

func (m *migration) importImages(dryRun bool, patterns ...string) (transfer.Result, error) {
	source, err := transfer.Open(m.T.Context(), m.url, m.options())
	m.Must(err)
	defer func() { m.Must(source.Close()) }()

	options := transfer.Options{DryRun: dryRun, Patterns: patterns}
	return transfer.Copy(m.T.Context(), source, m.Nodes[0].Control(), options)
}

func (m *migration) translate(dir string) (Summary, error) {
	c, err := transfer.Connect(m.T.Context(), m.url, m.options())
	m.Must(err)
	defer c.CloseIdleConnections()

	return Translate(m.T.Context(), c, m.Nodes[0].Control(), dir)
}

func (m *migration) addUsers(names ...string) {
	for _, name := range names {
		request := client.UserRequest{Name: name, Password: "a-long-password"}
		m.Must(client.AddUser.Run(m.T.Context(), m.Nodes[0].Control(), request))
	}
}

// apply applies a file, and checks that applying it again would change nothing.
func (m *migration) apply(file apply.File, dir string) {
	m.T.Helper()

	options := apply.Options{Dir: dir, Warn: func(string) {}}
	changes, err := apply.Plan(m.T.Context(), m.Nodes[0].Control(), file, options)
	m.Must(err)
	for _, change := range changes {
		m.Must(change.Run(m.T.Context()))
	}

	if changes, err := apply.Plan(m.T.Context(), m.Nodes[0].Control(), file, options); len(changes) > 0 || err != nil {
		m.T.Errorf("the second plan for %q = %v, %v, want no changes", file.Namespace, changes, err)
	}
}
