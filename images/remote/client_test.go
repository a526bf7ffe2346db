package remote_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
	"pier/internal/egress"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/upstream"
)

const (
	manifest = `{"mediaType":"` + oci.TypeOCIManifest + `"}`
	layer    = "0123456789"
)

// fixture is a client for hub.example/team, and a registry that has the image team/app:1.
type fixture struct {
	*remote.Client
	health remote.Health
	hub    upstream.Registry
}

// start starts the registry and its client. The changes adjust the client's configuration.
func start(t *testing.T, changes ...func(*remote.Config)) *fixture {
	f := &fixture{}
	f.hub.Put("team/app", "1", []byte(manifest), map[digest.Digest][]byte{digest.FromString(layer): []byte(layer)})

	network := faultnet.New()
	listener, err := network.Of("hub").Listen(network.Address())
	if err != nil {
		t.Fatal(err)
	}

	server := &http.Server{Handler: &f.hub}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })

	cfg := remote.Config{
		Name:    "hub.example/team",
		URL:     "http://" + listener.Addr().String(),
		Network: egress.Loopback,
		Timeout: 3 * time.Second,
		Dial:    network.Client().DialContext,
	}
	for _, change := range changes {
		change(&cfg)
	}

	f.Client = remote.New(cfg, &f.health)
	t.Cleanup(f.CloseIdleConnections)
	return f
}

// respond returns a fault that responds to every request with the given body.
func respond(body string) upstream.Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		_, _ = io.WriteString(w, body)
	}
}

// wantFailure checks that err is a *remote.Error that mentions the reason.
func wantFailure(t *testing.T, err error, reason string) {
	t.Helper()
	if failure, ok := errors.AsType[*remote.Error](err); !ok || !strings.Contains(failure.Reason, reason) {
		t.Fatalf("got the error %v, want a *remote.Error with %q", err, reason)
	}
}

func TestStatManifestDownloadsOnlyIfHeadersAreMissing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)

		for wantGETs, fault := range []upstream.Fault{nil, upstream.Only(upstream.Status(200), "HEAD")} {
			f.hub.Fail(fault)
			m, err := f.StatManifest(t.Context(), "app", "1")
			if err != nil || m.Digest != digest.FromString(manifest) || f.hub.Count("GET") != wantGETs {
				t.Errorf("StatManifest = %+v, %v after %d GETs, want the manifest's digest after %d",
					m, err, f.hub.Count("GET"), wantGETs)
			}
		}

		if _, err := f.StatManifest(t.Context(), "app", "2"); !errors.Is(err, remote.ErrNotFound) {
			t.Errorf("StatManifest of an unknown tag = %v, want ErrNotFound", err)
		}
	})
}

func TestBackoffDependsOnTheKindOfFailure(t *testing.T) {
	for name, test := range map[string]struct {
		fault      upstream.Fault
		background bool
		reason     string
		backoff    time.Duration
	}{
		"server error":                   {upstream.Status(500), false, "500", remote.DefaultBackoff},
		"server error in the background": {upstream.Status(500), true, "500", 0},
		"silence":                        {upstream.Silence, false, "nothing for 30s", remote.DefaultBackoff},
		"silence in the background":      {upstream.Silence, true, "nothing for 30s", 0},
		"rate limit in the background":   {upstream.Status(429, "Retry-After", "100"), true, "429", 100 * time.Second},
		"excessive Retry-After":          {upstream.Status(429, "Retry-After", "999999"), false, "429", 6 * time.Hour},
		"refused credentials":            {upstream.Status(401), false, "401", remote.DefaultBackoff},
		"refused repository":             {upstream.Only(upstream.Status(401), "/app/"), false, "doesn't exist", 0},
		"wrong bytes":                    {respond("{}"), false, "wrong bytes", 0},
		"oversized manifest":             {respond(strings.Repeat(" ", oci.MaxManifest+1)), false, "larger than", 0},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			f := start(t)
			ctx := t.Context()
			if test.background {
				ctx = remote.InBackground(ctx)
			}

			if err := f.Ping(ctx); err != nil {
				t.Fatal(err)
			}

			f.hub.Fail(test.fault)
			_, err := f.GetManifest(ctx, "app", digest.FromString(manifest).String())
			wantFailure(t, err, test.reason)

			f.hub.Fail(nil)
			if _, err := f.StatBlob(t.Context(), "app", digest.FromString(layer)); err != nil {
				t.Errorf("StatBlob after a failed manifest request = %v, want success", err)
			}

			if test.backoff > 0 {
				time.Sleep(test.backoff - time.Second)
				_, err := f.GetManifest(t.Context(), "app", "1")
				wantFailure(t, err, test.reason)

				if contact := f.health.Contact(); !strings.Contains(contact.Failure, test.reason) {
					t.Errorf("during the backoff, the latest contact is %+v, want a failure with %q", contact, test.reason)
				}
				time.Sleep(time.Second)
			}

			if _, err := f.GetManifest(t.Context(), "app", "1"); err != nil {
				t.Errorf("GetManifest after a backoff of %s = %v, want success", test.backoff, err)
			}
		})
	}
}

func TestPingEndsTheBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)

		f.hub.Fail(upstream.Status(429, "RateLimit-Limit", "100;w=21600", "RateLimit-Remaining", "0;w=21600"))
		wantFailure(t, f.Ping(t.Context()), "429")
		if err := f.health.CheckBackoff(remote.Manifests, "app"); err != nil {
			t.Errorf("CheckBackoff after only a ping = %v, want no backoff", err)
		}

		_, err := f.GetManifest(t.Context(), "app", "1")
		wantFailure(t, err, "429")
		wantFailure(t, f.health.CheckRateLimit(remote.Manifests, ""), "429")
		if limit := f.health.RateLimit(); !limit.Applies() || limit.Limit != 100 || limit.Window != 6*time.Hour {
			t.Errorf("the rate limit is %+v, want an active limit of 100 in 6h", limit)
		}

		f.hub.Fail(nil)
		if err := errors.Join(f.Ping(t.Context()), f.health.CheckBackoff(remote.Manifests, "")); err != nil {
			t.Errorf("pinging the recovered registry and checking the backoff = %v, want no error", err)
		}
	})
}

func TestOpenBlobReadsFromTheGivenOffset(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)

		for name, fault := range map[string]upstream.Fault{"with ranges": nil, "without ranges": respond(layer)} {
			f.hub.Fail(fault)
			content, remaining, err := f.OpenBlob(t.Context(), "app", digest.FromString(layer), 4)
			if err != nil {
				t.Fatal(err)
			}

			got, err := io.ReadAll(content)
			if err := errors.Join(err, content.Close()); err != nil || string(got) != layer[4:] || remaining != 6 {
				t.Errorf("%s: OpenBlob at offset 4 = %q, size %d, error %v, want the last 6 bytes", name, got, remaining, err)
			}
		}
		if got := f.health.FetchedBytes(); got != 6+10 {
			t.Errorf("the client counted %d downloaded bytes, want 16", got)
		}

		f.hub.Fail(upstream.Status(206, "Content-Range", "bytes 0-9/10"))
		_, _, err := f.OpenBlob(t.Context(), "app", digest.FromString(layer), 4)
		wantFailure(t, err, "wrong range")
	})
}

func TestListsAreValidatedAndBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)

		f.hub.Fail(respond(`{"tags":["b","../a","a","b"],"repositories":["team/app","team/../x","other/app"]}`))
		if tags, err := f.Tags(t.Context(), "app"); !slices.Equal(tags, []oci.Tag{"a", "b"}) {
			t.Errorf("Tags = %v, %v, want [a b]", tags, err)
		}
		if names, err := f.Catalog(t.Context()); !slices.Equal(names, []string{"app"}) {
			t.Errorf("Catalog = %v, %v, want [app]", names, err)
		}

		f.hub.Fail(respond(`{"tags":[` + strings.Repeat(`"a",`, 100_000) + `"a"]}`))
		_, err := f.Tags(t.Context(), "app")
		wantFailure(t, err, "more than 100000 entries")
	})
}

func TestReferrersAPIThatHasWorkedIsNotTakenForMissing(t *testing.T) {
	for _, status := range []int{200, 400, 404, 405} {
		bubble.Run(t, fmt.Sprint(status), func(t *testing.T) {
			f := start(t)
			subject := digest.FromString(manifest)
			referrer := `{"subject":{"digest":"` + subject.String() + `"}}`
			f.hub.Put("team/app", "", []byte(referrer), nil)

			found, err := f.FindReferrers(t.Context(), "app", subject)
			if !slices.Equal(found, []digest.Digest{digest.FromString(referrer)}) {
				t.Errorf("FindReferrers = %v, %v, want the image's only referrer", found, err)
			}

			f.hub.Fail(upstream.Only(upstream.Status(status), "/referrers/"))
			want := func(repo string, ofFind, ofList error) {
				t.Helper()

				if _, err := f.FindReferrers(t.Context(), repo, subject); !errors.Is(err, ofFind) {
					t.Errorf("FindReferrers in %s = %v, want %v", repo, err, ofFind)
				}
				if _, err := f.Referrers(t.Context(), repo, subject); !errors.Is(err, ofList) {
					t.Errorf("Referrers in %s = %v, want %v", repo, err, ofList)
				}
			}

			want("app", remote.ErrReferrersUnknown, remote.ErrReferrersUnknown)
			want("other", remote.ErrReferrersUnsupported, nil)

			// The registry may have been replaced by one without the API.
			time.Sleep(time.Hour)
			want("app", remote.ErrReferrersUnsupported, nil)
		})
	}
}

func TestIncompleteListOfReferrersIsAnError(t *testing.T) {
	valid := `{"digest":"` + digest.FromString("referrer").String() + `"}`

	for name, c := range map[string]struct {
		entries string
		hasNext bool // The next page responds with 404.
		found   int
	}{
		"404 after a page":        {valid, true, 1},
		"404 after an empty page": {"", true, 0},
		"invalid digest":          {`{"digest":"md5:0"},` + valid, false, 1},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			f := start(t)
			f.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
				if r.URL.Query().Has("page") {
					w.WriteHeader(http.StatusNotFound)
					return
				}
				if c.hasNext {
					w.Header().Set("Link", "<"+r.URL.Path+`?page=2>; rel="next"`)
				}

				w.Header().Set("Content-Type", oci.TypeOCIIndex)
				_, _ = io.WriteString(w, `{"manifests":[`+c.entries+`]}`)
			}, "/referrers/"))

			subject := digest.FromString(manifest)
			found, err := f.FindReferrers(t.Context(), "app", subject)
			if len(found) != c.found || !errors.Is(err, remote.ErrReferrersUnknown) {
				t.Errorf("FindReferrers = %v, %v, want %d referrers and ErrReferrersUnknown", found, err, c.found)
			}

			listed, err := f.Referrers(t.Context(), "app", subject)
			if len(listed) != c.found || !errors.Is(err, remote.ErrReferrersUnknown) {
				t.Errorf("Referrers = %v, %v, want %d referrers and ErrReferrersUnknown", listed, err, c.found)
			}
		})
	}
}

func TestDescribeHidesSignedURLs(t *testing.T) {
	got := remote.Describe(errors.New("redirect to https://s3/layer?signature=secret\nfailed"))
	if want := "redirect to https://s3/layer failed"; got != want {
		t.Errorf("Describe = %q, want %q", got, want)
	}
}

func TestLocateDetectsTheSchemeAndRefusesBadAddresses(t *testing.T) {
	plain := httptest.NewServer(&upstream.Registry{})
	defer plain.Close()
	host := plain.Listener.Addr().String()

	for address, want := range map[string]string{
		host:                 "http://" + host,
		"https://" + host:    "https://" + host,
		"169.254.169.254":    "metadata address",
		host + "/path":       "http://" + host + "/path",
		host + "/path?query": "invalid",
	} {
		cfg, err := remote.Locate(t.Context(), remote.Config{URL: address, Timeout: remote.LongTimeout})
		got := cfg.URL
		if err != nil {
			got = err.Error()
		}

		if !strings.Contains(got, want) {
			t.Errorf("Locate(%s) = %q, want it to contain %q", address, got, want)
		}
	}
}

func TestLocateNeedsTheSchemeForPlainHTTPToAnotherMachine(t *testing.T) {
	plain := httptest.NewServer(&upstream.Registry{})
	defer plain.Close()

	cfg := remote.Config{URL: "10.0.0.1:5000", Timeout: remote.LongTimeout}
	cfg.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, plain.Listener.Addr().String())
	}

	const explicit = "http://10.0.0.1:5000"
	if _, err := remote.Locate(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), explicit) {
		t.Errorf("Locate without a scheme = %v, want an error that suggests %s", err, explicit)
	}

	cfg.URL = explicit
	if _, err := remote.Locate(t.Context(), cfg); err != nil {
		t.Errorf("Locate(%s) = %v, want no error", explicit, err)
	}
}

func TestParseNameDerivesURLAndPrefix(t *testing.T) {
	for text, want := range map[string][3]string{
		"Docker.io":                               {"https://registry-1.docker.io", "docker.io", "library/app"},
		"http://old.lan:5000/":                    {"http://old.lan:5000", "old.lan-5000", "app"},
		"https://hq.lan/A/v2/":                    {"https://hq.lan/A", "hq.lan", "app"},
		"https://hq.lan/artifactory/api/docker/a": {"https://hq.lan/artifactory/api/docker/a", "hq.lan", "app"},
		"hq.lan/team":                             {"hq.lan", "hq.lan/team", "team/app"},
	} {
		name, address := remote.ParseName(text)
		if got := [3]string{address, name.LocalPrefix(), name.Absolute("app")}; got != want || name.Check() != nil {
			t.Errorf("the URL, prefix and repository for %s = %q, %v, want %q", text, got, name.Check(), want)
		}
	}

	for _, name := range []remote.Name{"", "user:secret@hq.lan", "hq.lan/../team"} {
		if name.Check() == nil {
			t.Errorf("the invalid upstream name %q was accepted, want an error", name)
		}
	}
}

func TestRefusalsKeepTheirReason(t *testing.T) {
	const body = `{"errors":[{"code":"DENIED","message":"no\u001bsignature for hush at https://s3/x?key=1"}]}`

	bubble.Test(t, func(t *testing.T) {
		for _, test := range []struct {
			status              int
			ownAccount, isShown bool
		}{{412, false, true}, {403, false, true}, {401, false, false}, {429, false, false}, {429, true, true}} {
			f := start(t, func(c *remote.Config) { c.User, c.Password, c.OwnAccount = "me", "hush", test.ownAccount })
			f.hub.Fail(upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
				http.Error(w, body, test.status)
			}, "manifests"))

			_, err := f.GetManifest(t.Context(), "app", "1")
			const want = "no signature for *** at https://s3/x"
			if err == nil || strings.HasSuffix(err.Error(), want) != test.isShown {
				t.Errorf("%+v: the error = %v, want %q only if it may be shown", test, err, want)
			}
		}
	})
}

func TestUnknownCASuggestsTheFlag(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()

	cfg := remote.Config{URL: server.URL, Network: egress.Loopback, Timeout: remote.LongTimeout}
	wantFailure(t, remote.New(cfg, &remote.Health{}).Ping(t.Context()), "--ca")
}
