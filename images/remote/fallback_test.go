package remote_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/remote"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
	"pier/test/kit/upstream"
)

// eachFault runs a subtest for each way in which a request can fail.
func eachFault(t *testing.T, test func(t *testing.T, name string, fault upstream.Fault)) {
	faults := map[string]upstream.Fault{
		"silence": upstream.Silence,
		"hang-up": func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) },
	}
	for _, status := range []int{200, 401, 403, 404, 405, 429, 500} {
		faults[fmt.Sprint(status)] = upstream.Status(status, "Content-Length", "0")
	}

	for name, fault := range faults {
		bubble.Run(t, name, func(t *testing.T) { test(t, name, fault) })
	}
}

// wantImage checks that the client finds the image team/app:1, its layer and its tag.
func (f *fixture) wantImage(t *testing.T) {
	t.Helper()

	if m, err := f.StatManifest(t.Context(), "app", "1"); m.Digest != digest.FromString(manifest) {
		t.Fatalf("StatManifest = %+v, %v, want the digest of team/app:1", m, err)
	}
	if size, err := f.StatBlob(t.Context(), "app", digest.FromString(layer)); size != int64(len(layer)) {
		t.Fatalf("StatBlob = %d, %v, want the size %d", size, err, len(layer))
	}
	if tags, err := f.Tags(t.Context(), "app"); len(tags) == 0 {
		t.Fatalf("Tags returned no tags and the error %v, want at least one tag", err)
	}
}

func TestHeadFallsBackToGet(t *testing.T) {
	eachFault(t, func(t *testing.T, _ string, fault upstream.Fault) {
		f := start(t)
		f.hub.Fail(upstream.Only(fault, "HEAD"))
		f.wantImage(t)
		f.wantImage(t)
	})
}

func TestBlobIsFoundWithoutRangeSupportOrContentLength(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)
		f.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			if r.Header.Get("Range") != "" {
				w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
			}
			w.(http.Flusher).Flush()
			_, _ = fmt.Fprint(w, layer)
		}, "/blobs/"))
		f.wantImage(t)
	})
}

func TestPingFallsBackToAManifest(t *testing.T) {
	eachFault(t, func(t *testing.T, name string, fault upstream.Fault) {
		f := start(t)
		f.hub.Fail(fault)
		if f.Ping(t.Context()) == nil && name != "200" {
			t.Error("the ping succeeded although all requests fail, want an error")
		}

		f.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.URL.Path == "/v2/" {
				fault(w, r, next)
				return
			}
			upstream.Status(404, "Content-Type", "application/json")(w, r, next)
		})
		if err := f.Ping(t.Context()); err != nil {
			t.Errorf("Ping when only /v2/ fails = %v, want success", err)
		}
	})
}

func TestReferrersFallBackToTheTag(t *testing.T) {
	eachFault(t, func(t *testing.T, name string, fault upstream.Fault) {
		f := start(t)
		f.hub.Fail(upstream.Only(fault, "/referrers/"))
		subject := digest.FromString(manifest)

		isUnsupported := name == "200" || name == "404" || name == "405"
		if _, err := f.Referrers(t.Context(), "app", subject); errors.Is(err, remote.ErrReferrersUnknown) == isUnsupported {
			t.Errorf("Referrers without the fallback tag = %v, want ErrReferrersUnknown: %t", err, !isUnsupported)
		}
		f.wantImage(t)

		index := image.Index{Manifests: []v1.Descriptor{image.Describe(oci.TypeOCIManifest, []byte("{}"))}}
		f.hub.Put("team/app", "sha256-"+subject.Encoded(), index.Build().Body, nil)
		if found, err := f.Referrers(t.Context(), "app", subject); err != nil || len(found) != 1 {
			t.Errorf("Referrers with the fallback tag = %v, %v, want one referrer", found, err)
		}
	})
}

// requestManifests requests a manifest from each of n different repositories, and ignores the results.
func (f *fixture) requestManifests(t *testing.T, n int) {
	for i := range n {
		_, _ = f.GetManifest(t.Context(), fmt.Sprint("bad", i), "1")
	}
}

func TestFailingRepositoriesDoNotBlockOthers(t *testing.T) {
	eachFault(t, func(t *testing.T, _ string, fault upstream.Fault) {
		f := start(t)
		f.hub.Fail(upstream.Only(fault, "/bad"))

		for range 2 { // In the second round, the client knows a manifest that works.
			f.requestManifests(t, 5)
			if _, err := f.GetManifest(t.Context(), "app", "1"); err != nil {
				t.Fatal(err)
			}
			f.health.ResetBackoff()
		}
	})
}

func TestBackoffsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)
		f.hub.Fail(upstream.Only(upstream.Status(500), "/bad"))
		f.requestManifests(t, 1010)

		if n := len(f.health.FailingRepositories()); n != 1000 {
			t.Errorf("the client tracks backoffs for %d repositories, want the limit of 1000", n)
		}
	})
}

func TestWholeRegistryBacksOffWhenKnownManifestsFail(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)
		if _, err := f.GetManifest(t.Context(), "app", "1"); err != nil {
			t.Fatal(err)
		}

		f.hub.Fail(upstream.Only(upstream.Status(503), "/manifests/"))
		f.requestManifests(t, 10)
		if n := f.hub.Count("/bad"); n != 3 || f.health.Contact().Failure == "" {
			t.Errorf("%d repositories were tried, and the latest contact is %+v, want 3 and a failure", n, f.health.Contact())
		}
	})
}

func TestClientReachesARegistryBelowAURLPath(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t, func(cfg *remote.Config) { cfg.URL += "/api/v2" })
		f.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			http.StripPrefix("/api", next).ServeHTTP(w, r)
		})
		f.wantImage(t)
	})
}

func TestErrorNamesBlockedStorage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := start(t)
		f.hub.Fail(upstream.Only(upstream.Status(307, "Location", "http://127.0.0.9:1/?secret"), "/blobs/"))

		_, err := f.StatBlob(t.Context(), "app", digest.FromString(layer))
		wantFailure(t, err, "(at 127.0.0.9:1)")
		if strings.Contains(err.Error(), "secret") {
			t.Errorf("the error reveals the signed URL: %v, want its secret hidden", err)
		}
	})
}
