package client

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// The field names and their order in the status JSON must not change, because other programs parse it.
func TestStatusJSONKeepsItsFieldsAndOrder(t *testing.T) {
	started := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	got, err := json.Marshal(Status{
		ClusterID: "c", Name: "n", Leader: "l", Term: 1, Quorum: true, Healthy: true,
		Nodes: []NodeStatus{{
			ID: "i", Name: "n", API: "a", Cluster: "c", Role: "leader", State: "alive", AppliedIndex: 2, Blobs: 3,
			BlobsMissing: 4, Bytes: 5, DiskFree: 6, Version: "v", Started: started,
		}},
	})
	const want = `{"cluster_id":"c","name":"n","leader":"l","term":1,"quorum":true,"healthy":true,"outage":false,` +
		`"takes_pushes":false,"can_fail":0,"lacks_layers":false,"pulls_can_fail":0,"layers_can_fail":0,` +
		`"replicas":0,"write_quorum":0,"room":0,"under_replicated":false,"replicas_unknown":false,"nodes":[` +
		`{"id":"i","name":"n","api":"a","cluster":"c","role":"leader","state":"alive","applied_index":2,"blobs":3,` +
		`"blobs_missing":4,"bytes":5,"disk_free":6,"disk_full":false,"version":"v","started":"2026-01-02T03:04:05Z",` +
		`"capacity":0}]}`
	if err != nil || string(got) != want {
		t.Errorf("JSON of the status = %s (%v), want %s", got, err, want)
	}
}

func TestInviteLifetimeMustBePositiveAndAtMost30Days(t *testing.T) {
	for ttl, want := range map[string]time.Duration{
		"": 0, "30m": 30 * time.Minute, "720h": 720 * time.Hour, "7d": 168 * time.Hour,
	} {
		if got, err := (InviteRequest{TTL: ttl}).Lifetime(); got != want || err != nil {
			t.Errorf("Lifetime for the TTL %q = %v, %v, want %v", ttl, got, err, want)
		}
	}
	for _, ttl := range []string{"0s", "-1h", "721h", "31d", "soon", "7"} {
		if got, err := (InviteRequest{TTL: ttl}).Lifetime(); err == nil {
			t.Errorf("Lifetime for the invalid TTL %q = %v, want an error", ttl, got)
		}
	}
}

// The client turns every error response into a readable message. For status 500, the message includes the request ID,
// so that the user can find the request in the server's log.
func TestErrorResponsesBecomeReadableErrors(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := faultnet.New().Of("test")
		answer, status := "", http.StatusConflict
		server, _ := serve(t, lan, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Request-Id", "0123")
			w.WriteHeader(status)
			_, _ = w.Write([]byte(answer))
		}))

		// The server may be given without its scheme and with a slash at the end.
		c := New(Options{Dial: lan.DialContext, Server: strings.TrimPrefix(server, "http://") + "/"})
		for body, want := range map[string]Error{
			`{"errors":[{"code":"C","message":"why"}]}`: {Status: 409, Code: "C", Message: "why"},
			`{"errors":[]}`: {Status: 409, Code: "UNKNOWN", Message: `409: {"errors":[]}`, IsForeign: true},
			" proxy page\n": {Status: 409, Code: "UNKNOWN", Message: "409: proxy page", IsForeign: true},
			"":              {Status: 409, Code: "UNKNOWN", Message: "409: ", IsForeign: true},
		} {
			answer = body
			var got *Error
			if err := LeaveCluster.Run(t.Context(), c, LeaveRequest{}); !errors.As(err, &got) || *got != want {
				t.Errorf("error for the response body %q: %v, want %v", body, err, want)
			}
		}

		status = http.StatusInternalServerError
		if err := LeaveCluster.Run(t.Context(), c, LeaveRequest{}); err == nil || !strings.HasSuffix(err.Error(), ": 0123") {
			t.Errorf("error for a 500 = %v, want it to end with the request ID", err)
		}
	})
}

// Only a 401 leads to the advice to log in again.
func TestOnly401AdvisesLoggingIn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := faultnet.New().Of("test")
		status := 0
		server, stop := serve(t, lan, http.HandlerFunc(func(w http.ResponseWriter,
			_ *http.Request) {
			w.WriteHeader(status)
		}))
		c := New(Options{Dial: lan.DialContext, Server: server, Login: Login{Token: "x"}})

		for code, want := range map[int]bool{
			http.StatusUnauthorized: true, http.StatusServiceUnavailable: false, http.StatusInternalServerError: false,
		} {
			status = code
			if _, err := GetStatus.Do(t.Context(), c, None{}); err == nil || strings.Contains(err.Error(),
				"pier auth login") != want {
				t.Errorf("error for the status %d = %v, want advice to log in: %v", code, err, want)
			}
		}

		stop()
		if _, err := GetStatus.Do(t.Context(), c, None{}); err == nil ||
			!strings.HasPrefix(err.Error(), "no answer from the node") {
			t.Errorf("error for a stopped server = %v, want \"no answer from the node\"", err)
		}
	})
}

func TestMissingNodeAtTheSocketIsReported(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "none.sock")
	_, err := GetStatus.Do(t.Context(), New(Options{Socket: socket}), None{})
	if err == nil || !strings.Contains(err.Error(), socket) || !strings.Contains(err.Error(), "--data-dir") {
		t.Errorf("error for a missing socket = %v, want it to name the socket and --data-dir", err)
	}
}

// Without permission for the socket, the error says which user may use it, and not that no node is running.
func TestSocketPermissionErrorIsExplained(t *testing.T) {
	c := New(Options{Socket: "pier.sock"})
	refused := &url.Error{Err: &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", syscall.EACCES)}}
	if err := c.connectionError(refused); !strings.Contains(err.Error(), "the user that runs the node may use pier.sock") {
		t.Errorf("error for EACCES = %v, want it to say which user may use the socket", err)
	}
}

func TestNonJSONResponseIsAnError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := faultnet.New().Of("test")
		server, _ := serve(t, lan, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write([]byte("<html>"))
		}))
		if _, err := GetStatus.Do(t.Context(), New(Options{Dial: lan.DialContext, Server: server}), None{}); err == nil ||
			!strings.Contains(err.Error(), "decode") {
			t.Errorf("error for an HTML response = %v, want a decoding error", err)
		}
	})
}

// The client doesn't follow redirects, because another server could get its password or token.
func TestRedirectsAreNotFollowed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := faultnet.New().Of("test")
		var seen atomic.Int64
		thief, _ := serve(t, lan, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			seen.Add(1)
			_, _ = io.WriteString(w, `{"refresh_token":"x","access_token":"x"}`)
		}))
		server, _ := serve(t, lan, http.RedirectHandler(thief+"/token", http.StatusPermanentRedirect))
		c := New(Options{Dial: lan.DialContext, Server: server})

		_, err := c.LogIn(t.Context(), "alice", "a password")
		_, status := GetStatus.Do(t.Context(), c, None{})
		for _, err := range []error{err, status} {
			if err == nil || !strings.Contains(err.Error(), "the server redirects to "+thief) {
				t.Errorf("error for a redirect = %v, want it to name the target %s", err, thief)
			}
		}

		if n := seen.Load(); n != 0 {
			t.Errorf("%d requests followed the redirect, want none", n)
		}
	})
}

// serve answers requests until the test ends, and returns the server's URL.
func serve(t *testing.T, lan *faultnet.View, h http.Handler) (url string, stop func()) {
	t.Helper()
	lis, err := lan.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: lis, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL, server.Close
}
