package api_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pier/api"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// /metrics requires pull on `**`, even for requests from the node's own machine.
func TestMetricsRequirePull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		open := false
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.MetricsPublic = open })
		f.Want(f.Do("GET", "/metrics", nil, "X-Forwarded-For: 192.0.2.1"), 200, "")

		f.User("root")
		f.User("prometheus", "pull:**")
		f.User("alice", "pull:team/**")

		const proxied = "X-Forwarded-For: 192.0.2.1"
		f.Want(f.Do("GET", "/metrics", nil), 401, apierr.Unauthorized)
		f.WantHeader(f.Want(f.Do("GET", "/metrics", nil, proxied), 401, apierr.Unauthorized),
			`WWW-Authenticate: Basic realm="pier"`)
		f.Want(f.Do("HEAD", "/metrics", nil, proxied), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/metrics", nil, "Via: 1.1 proxy"), 401, apierr.Unauthorized)

		f.Want(f.Do("GET", "/metrics", nil, proxied, f.As("alice")), 403, apierr.Denied)
		f.Want(f.Do("GET", "/metrics", nil, proxied, f.As("nobody")), 401, apierr.Unauthorized)
		for _, name := range []string{"root", "prometheus"} {
			f.Want(f.Do("GET", "/metrics", nil, proxied, f.As(name)), 200, "")
		}

		open = true
		f = apitest.WithAccess(t, 1, func(c *api.Config) { c.MetricsPublic = open })
		f.User("root")
		f.Want(f.Do("GET", "/metrics", nil, proxied), 200, "")
	})
}

func TestValidRequestIDsAreKeptAndInvalidOnesReplaced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.WantHeader(f.Do("GET", "/v2/", nil, "X-Request-Id: mine-1"), "X-Request-Id: mine-1")
		for _, bad := range []string{"two words", "a\"b", strings.Repeat("x", 65)} {
			got := f.Do("GET", "/v2/", nil, "X-Request-Id: "+bad).Header.Get("X-Request-Id")
			if got == bad || !request.IsToken(got, 64) {
				t.Errorf("the invalid request ID %q became %q, want a new, valid ID", bad, got)
			}
		}
	})
}

func TestAccessLogRecordsRequestDetails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.New(t, 1, func(c *api.Config) { c.AccessLog = slog.New(slog.NewJSONHandler(&log, nil)) })
		f.Do("POST", "/v2/a/blobs/uploads/?digest="+apitest.SomeDigest, []byte("four"), "X-Request-Id: one")
		var line struct {
			Request, Method, Path string
			Status, Received      int
		}
		apitest.Eventually(t, func() error {
			return json.Unmarshal([]byte(log.String()), &line)
		})
		if line.Request != "one" || line.Method != "POST" || line.Path != "/v2/a/blobs/uploads/" || line.Status != 400 ||
			line.Received != 4 {
			t.Errorf("access log = %s, want the POST with its request ID, path, status 400 and 4 received bytes", log.String())
		}
	})
}

// The access log has the trace ID of a valid traceparent header, and nothing of an invalid one.
func TestAccessLogRecordsOnlyValidTraceIDs(t *testing.T) {
	const trace, parent = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	headers := map[string]bool{
		"00-" + trace + "-" + parent + "-01":                   true,
		"01-" + trace + "-" + parent + "-00-more":              true,
		"00-" + trace + "-" + parent + "-01-more":              false,
		"ff-" + trace + "-" + parent + "-01":                   false,
		"00-" + trace + "-" + parent:                           false,
		"00-" + trace + "-0000000000000000-01":                 false,
		"00-" + strings.Repeat("0", 32) + "-" + parent + "-01": false,
		"00-" + strings.ToUpper(trace) + "-" + parent + "-01":  false,
	}

	bubble.Test(t, func(t *testing.T) {
		for header, valid := range headers {
			var log apitest.Buffer
			f := apitest.New(t, 1, func(c *api.Config) { c.AccessLog = slog.New(slog.NewJSONHandler(&log, nil)) })
			f.Do("GET", "/v2/", nil, "Traceparent: "+header)

			var line map[string]any
			apitest.Eventually(t, func() error { return json.Unmarshal([]byte(log.String()), &line) })
			if got, ok := line["trace_id"]; ok != valid || valid && got != trace {
				t.Errorf("access log for the traceparent %s = %s, want its trace ID logged: %v", header, log.String(), valid)
			}
		}
	})
}

// The access log names the user of a token request, however the user logs in.
func TestAccessLogNamesTheUserOfTokenRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.AccessLog = slog.New(slog.NewTextHandler(&log, nil)) })
		f.User("root")
		f.Want(f.Do("GET", "/token", nil, f.As("root"), "X-Request-Id: one"), 200, "")
		f.Want(f.Do("POST", "/token", "grant_type=password&username=root&password=root%27s-password",
			"Content-Type: application/x-www-form-urlencoded", "X-Request-Id: two"), 200, "")
		apitest.Eventually(t, func() error {
			if got := strings.Count(log.String(), "path=/token status=200"); got != 2 ||
				strings.Count(log.String(), "user=root") != 2 {
				return fmt.Errorf("access log = %s, want two successful token requests by root", log.String())
			}
			return nil
		})
	})
}

// A panic in a handler ends the request and not the process.
func TestHandlerPanicEndsOnlyItsRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		begin := false
		panics := f.Nodes[0].API.Track(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if begin {
				w.Header().Set("Content-Length", "100")
				_, _ = w.Write([]byte("half"))
			}
			panic("oh no")
		}))
		broken := f.Serve(&http.Server{Handler: panics}, f.Listen())

		got := f.Want(f.DoOn(broken, "GET", "/", nil), 500, apierr.Unknown)
		if bytes.Contains(got.Content, []byte("oh no")) {
			t.Errorf("response of a handler that panicked = %s, want it without the panic's text", got.Content)
		}

		begin = true
		resp, err := f.Client.Get(broken.URL)
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
		if err == nil {
			t.Error("reading a response that a panic cut short succeeded, want an error")
		}

		f.Want(f.Do("GET", "/v2/", nil), 200, "")
	})
}

func TestHealthAndReadinessEndpointsReflectNodeState(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) {
			c.Ready = func(push bool) error {
				if push {
					return errors.New("no leader")
				}
				return nil
			}
		})

		f.Want(f.Do("GET", "/healthz", nil), 200, "")
		f.Want(f.Do("GET", "/readyz", nil), 200, "")
		f.Want(f.Do("GET", "/readyz?for=restart", nil), 200, "")
		f.Want(f.Do("GET", "/readyz?for=psuh", nil), 400, apierr.Unsupported)

		got := f.Want(f.Do("GET", "/readyz?for=push", nil), 503, apierr.Unavailable)
		f.WantHeader(got, "Retry-After: 3")
		if !bytes.Contains(got.Content, []byte("no leader")) {
			t.Errorf("/readyz?for=push = %s, want the reason \"no leader\"", got.Content)
		}
	})
}

func TestMetricsReportRequestsAndNodeStats(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) {
			c.NodeStats = func() api.NodeStats {
				return api.NodeStats{
					UploadsOpen: 3, Missing: 4, OldestMissing: 7 * time.Second, DiskFree: 8,
					Wanted: 9, Blobs: 10, Bytes: 11, FetchedBytes: 12, ServedBytes: 13,
					Tailed:   blobsync.TailStats{Open: 21, Bytes: 22, Kept: 23, Dropped: 24},
					RaftTerm: 5, RaftRole: "leader", RaftApplied: 6, StateInstalls: 14, RaftVoting: true, UnresolvedNames: 15,
					RaftApplyTime: 16 * time.Second,
				}
			}
		})

		f.PushImage(f.Nodes[0], "secret-name", "t", "")
		f.Do("BREW", "/v2/", nil)
		f.Do("GET", "/v2/UPPER/tags/list", nil)
		f.Do("GET", "/secret-path", nil)

		got := string(f.Want(f.Do("GET", "/metrics", nil), 200, "").Content)
		for _, line := range []string{
			`pier_http_requests_total{method="PUT",route="manifest",status="201"} 1`,
			`pier_http_requests_total{method="POST",route="uploads",status="201"} 2`,
			`pier_http_requests_total{method="GET",route="invalid",status="400"} 1`,
			`pier_http_requests_total{method="other",route="root",status="405"} 1`,
			`pier_http_requests_total{method="GET",route="other",status="404"} 1`,
			`pier_http_request_duration_seconds_count{method="PUT",route="manifest"} 1`,
			"pier_http_requests_in_flight 1", // The request for /metrics is itself in flight.
			"pier_uploads_in_progress 3", "pier_blobs_missing 4", "pier_raft_term 5", `pier_raft_role{role="leader"} 1`,
			"pier_raft_applied_index 6", "pier_replication_lag_seconds 7", "pier_disk_free_bytes 8", "pier_blobs_wanted 9",
			"pier_blobs 10", "pier_followed_uploads 21", "pier_followed_uploads_bytes_total 22",
			"pier_followed_uploads_kept_total 23", "pier_followed_uploads_dropped_total 24",
			"pier_blobs_bytes 11", "pier_replication_fetched_bytes_total 12", "pier_replication_served_bytes_total 13",
			"pier_raft_snapshots_installed_total 14", "pier_raft_voting 1", "pier_unresolved_names 15",
			"pier_raft_apply_seconds_total 16",
		} {
			if !strings.Contains(got, "\n"+line+"\n") {
				t.Errorf("the metrics lack the line %s", line)
			}
		}

		for _, name := range []string{
			"go_goroutines", "process_open_fds",
			`pier_http_request_duration_seconds_bucket{method="PUT",route="manifest",le="0.5"}`,
		} {
			if !strings.Contains(got, "\n"+name+" ") {
				t.Errorf("the metrics lack %s", name)
			}
		}

		for _, word := range []string{"secret-name", "secret-path", "BREW", "UPPER"} {
			if strings.Contains(got, word) {
				t.Errorf("the metrics contain the text %s from a request, want no labels that a client can choose", word)
			}
		}
	})
}

// The metrics count the bytes that were sent over the network.
func TestMetricsCountBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		counted := func(direction string) (n float64) {
			for line := range strings.Lines(string(f.Do("GET", "/metrics", nil).Content)) {
				if rest, ok := strings.CutPrefix(line, `pier_http_body_bytes_total{direction="`+direction+`"} `); ok {
					f.Must(fmt.Sscan(rest, &n))
				}
			}
			return n
		}

		d := f.PushBlob(f.Nodes[0], "a", apitest.RandomBytes(300000))
		apitest.Eventually(t, func() error {
			if n := counted("in"); n != 300000 {
				return fmt.Errorf("the metrics count %v received bytes, want 300000", n)
			}
			return nil
		})

		before := counted("out")
		// The response to each scrape of /metrics adds to the sent bytes, so the test checks only a lower bound.
		f.Do("GET", "/v2/a/blobs/"+d.String(), nil)
		apitest.Eventually(t, func() error {
			if n := counted("out") - before; n < 300000 {
				return fmt.Errorf("the metrics count %v sent bytes, want at least 300000", n)
			}
			return nil
		})

		x, _ := request.New(httptest.NewRecorder(), httptest.NewRequest("HEAD", "/", nil), time.Minute, false)
		if _, err := x.Write([]byte("unsent")); err != nil || x.Sent() != 0 {
			t.Errorf("a HEAD response counts %d sent bytes (error: %v), want 0", x.Sent(), err)
		}
	})
}

func TestNewRejectsAnInvalidNodeID(t *testing.T) {
	t.Parallel()
	if _, err := api.New(api.Config{ID: "no/id"}, nil, nil, nil, nil, nil); err == nil ||
		!strings.Contains(err.Error(), "node ID") {
		t.Errorf("New with an invalid node ID = %v, want an error about the node ID", err)
	}
}

// This test searches the source code for handlers that propose Raft commands directly. Handlers must use a Session,
// which checks each command against the current permissions. The handlers of /v2 must call package images instead.
func TestOnlySessionsPropose(t *testing.T) {
	t.Parallel()

	files, err := filepath.Glob("*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("source files = %v, %v, want at least one", files, err)
	}

	nested, _ := filepath.Glob("*/*/*.go") // Glob fails only for an invalid pattern.
	files = append(files, nested...)

	// These files may propose commands directly. Only the first acts on behalf of a request.
	allowed := []string{
		"access/httpguard/log.go", "access/httpguard/admin_user_setting.go", "certs/acme.go", "admin/namespaces_resets.go",
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		call := "log.propose("
		if strings.HasPrefix(name, "registry/") {
			call = "propose("
		}
		if !slices.Contains(allowed, name) && !strings.HasSuffix(name, "_test.go") &&
			strings.Contains(strings.ToLower(string(text)), call) {
			t.Errorf("%s proposes a command directly, want it to use a Session or package images", name)
		}
	}
}

func TestLogsShowProxiedClientAndWarnOfInternalHosts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.WithAccess(t, 1, func(c *api.Config) {
			apitest.TrustProxies(c)
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
			c.AccessLog = c.Logger
		})
		f.User("root")

		for _, host := range []string{"registry.lan", "127.0.0.1:5000", "backend"} {
			time.Sleep(2 * time.Minute) // The node warns at most once a minute.
			f.Do("GET", "/v2/", nil, "X-Forwarded-For: 192.0.2.1", "X-Forwarded-Host: "+host)
			synctest.Wait()

			if got, want := strings.Contains(log.String(), "url=http://"+host), host != "registry.lan"; got != want {
				t.Errorf("the log warns about the forwarded host %s = %t, want %t", host, got, want)
			}
		}
		if !strings.Contains(log.String(), "remote=192.0.2.1") {
			t.Errorf("the log = %s, want the client's address", log.String())
		}
	})
}
