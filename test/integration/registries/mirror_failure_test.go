package registries

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

func TestUpstream404KeepsCachedTagsAndIsRememberedWhileFresh(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, freshForAMinute)
		img := s.publish("app", "1", 1000)
		s.Must(s.Nodes[0].Pull(img))
		s.hub.Delete("app", img.Digest.String())
		for d := range img.Blobs {
			s.hub.Delete("app", d.String())
		}
		waitForCacheExpiry()
		s.wantStale(img, "no longer has this tag")

		for _, x := range s.Nodes {
			_, _, err := x.Want(http.StatusNotFound, http.MethodGet, "/v2/hub/app/manifests/2", nil)
			s.Must(err)
		}
		late := s.publish("app", "2", 1000)
		s.get(tagPath(late), http.StatusNotFound, "MANIFEST_UNKNOWN")
		if n := s.hub.Count("GET", "/manifests/2"); n != 1 {
			t.Errorf("the upstream got %d requests for a missing tag within a minute, want 1", n)
		}
		waitForCacheExpiry()
		s.Must(s.Nodes[0].Pull(late))
	})
}

func TestFailingUpstreamCausesStaleResponsesAndBackoff(t *testing.T) {
	hangUp := func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }
	for name, tc := range map[string]struct {
		fault   upstream.Fault
		reason  string
		backoff time.Duration
	}{
		"401":             {upstream.Status(401), "401", 30 * time.Second},
		"403":             {upstream.Status(403), "403", 30 * time.Second},
		"429":             {upstream.Status(429), "429", 30 * time.Second},
		"429 with a time": {upstream.Status(429, "Retry-After", "100"), "429", 100 * time.Second},
		"500":             {upstream.Status(500), "500", 30 * time.Second},
		"503 with a time": {upstream.Status(503, "Retry-After", "50"), "503", 50 * time.Second},
		"hangs up":        {hangUp, "EOF", 30 * time.Second},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "503 with a time" {
				tier.Full(t)
			}

			s := start(t, 3, func(u *mirror.Upstream) { u.Fresh = time.Second })
			known, unknown := s.publish("app", "1", 1000), s.publish("app", "2", 1000)
			s.Must(s.Nodes[0].Pull(known))

			time.Sleep(2 * time.Second)
			s.hub.Fail(tc.fault)
			began := time.Now()
			s.wantStale(known, tc.reason)
			if took := time.Since(began); took > 4*time.Second { // This is measured on the fake clock.
				t.Errorf("three pulls took %s, want at most 4s", took)
			}

			asked := s.hub.Count()
			if s.get(tagPath(unknown), http.StatusServiceUnavailable, tc.reason).Header.Get("Retry-After") == "" {
				t.Error("the 503 response for an uncached tag has no Retry-After header, want one")
			}
			if failure := s.status().Contact.Failure; !strings.Contains(failure, tc.reason) {
				t.Errorf("the upstream's status has the failure %q, want it to contain %q", failure, tc.reason)
			}

			s.hub.Fail(nil)
			time.Sleep(tc.backoff - 2*time.Second)
			s.get(tagPath(unknown), http.StatusServiceUnavailable, tc.reason)
			if n := s.hub.Count() - asked; n > 0 {
				t.Errorf("the upstream got %d requests during the backoff, want none", n)
			}

			time.Sleep(3 * time.Second)
			s.Must(s.Nodes[0].Pull(unknown))
			if failure := s.status().Contact.Failure; failure != "" {
				t.Errorf("after the recovery, the upstream's status has the failure %q, want none", failure)
			}
		})
	}
}

func TestTimeoutAppliesOnlyToCachedTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Fresh = time.Second })
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			time.Sleep(5 * time.Second)
			next.ServeHTTP(w, r)
		}, "/manifests/1"))

		old := s.publish("app", "1", 10)
		s.Must(s.Nodes[0].Pull(old))

		next := s.publish("app", "1", 10)
		time.Sleep(2 * time.Second)
		s.wantStale(old, "sent nothing for 3s")
		if n := s.status().Fallbacks; n != 2 {
			t.Errorf("counted %d fallbacks to the cached image, want 2", n)
		}

		s.Eventually("the new image arrives without another pull", func() bool { return s.hasWholeImage(next) })
	})
}

func TestFailingRepositoryIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		busy := s.publish("busy", "1", 10)
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), "/busy/"))
		s.get(tagPath(busy), http.StatusServiceUnavailable, "429")
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 10)))

		s.get("/metrics", http.StatusOK, `pier_upstream_failing_repositories{upstream="hub.example"} 1`)
		s.get("/-/upstream?name="+hubName, http.StatusOK, "429 Too Many Requests")
		findings, err := client.Diagnose.Do(t.Context(), s.Nodes[0].Control(), client.None{})
		if !strings.Contains(fmt.Sprint(findings), "such as hub/busy") {
			t.Errorf("pier doctor = %v, %v, want a finding that names hub/busy", findings, err)
		}

		s.hub.Fail(nil)
		time.Sleep(2 * time.Second)
		s.Must(s.Nodes[0].Pull(busy))
		if failing := s.status().Failing; len(failing) > 0 {
			t.Errorf("after a successful pull, the status lists %v, want no failing repositories", failing)
		}
	})
}

// An upstream's 401 for one repository must not block pulls of others, because Docker Hub responds with 401 for any
// repository that doesn't exist.
func TestUpstream401ForOneRepositoryDoesNotBlockOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusUnauthorized), "/typo/"))
		s.get("/v2/hub/typo/manifests/1", http.StatusServiceUnavailable, "doesn't exist, or needs other credentials")
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 10)))
	})
}

func TestOldImageIsServedIfTheUpstreamFailsDuringAnUpdate(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		old := s.publish("app", "latest", 1000)
		s.Must(s.Nodes[0].Pull(old))

		next := s.publish("app", "latest", 1000)
		waitForCacheExpiry()
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			time.Sleep(2 * time.Second)
			w.WriteHeader(http.StatusBadGateway)
		}, "/blobs/"))
		s.get(tagPath(next), http.StatusOK, string(next.Manifest))

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		for _, x := range s.Nodes {
			_, _, err := x.Want(http.StatusServiceUnavailable, http.MethodGet, blobPath(next, largestLayer(next)), nil)
			s.Must(err)
		}

		s.wantStale(old, "502") // The old image is served although the cached tag lookup hasn't expired.
		waitForCacheExpiry()
		s.wantStale(old, "502")

		s.hub.Fail(nil)
		waitForCacheExpiry()
		s.Must(s.Nodes[1].Pull(next))
	})
}

func TestMirroredImagesAreServedWithoutMajority(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		img, other := s.publish("app", "1", 1000), s.publish("app", "2", 1000)
		s.Must(s.Nodes[0].Pull(img))
		s.Whole(img)

		s.publish("app", "1", 1000)
		waitForCacheExpiry()
		s.hub.Fail(upstream.Only(upstream.Silence, "/blobs/"))
		s.get(tagPath(img), http.StatusOK, "") // The cluster stores the new manifest, but gets none of its layers.

		s.Nodes[1].Kill()
		s.Nodes[2].Kill()
		waitForCacheExpiry()
		s.get(tagPath(img), http.StatusServiceUnavailable, "")

		s.Must(client.ServeStale.Run(t.Context(), s.Nodes[0].Control(), client.ServeStaleRequest{}))
		s.get(tagPath(img), http.StatusOK, string(img.Manifest))
		s.Must(s.Nodes[0].PullDigests(img))
		s.get(tagPath(other), http.StatusServiceUnavailable, "")

		s.Nodes[1].Start()
		s.Nodes[2].Start()
	})
}

// respondWithBody returns a fault that responds to matching GET requests with the given body.
func respondWithBody(body []byte, parts ...string) upstream.Fault {
	return upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Content-Type", oci.TypeOCIManifest)
		_, _ = w.Write(body)
	}, append(parts, "GET")...)
}

// respondEndlessly returns a fault that responds to matching GET requests with head, and then repeats more forever.
func respondEndlessly(head, more string, pause time.Duration, parts ...string) upstream.Fault {
	return upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		w.Header().Set("Content-Type", oci.TypeOCIIndex)
		_, err := fmt.Fprint(w, head)
		for ; err == nil && r.Context().Err() == nil; time.Sleep(pause) {
			_, err = fmt.Fprint(w, more)
			w.(http.Flusher).Flush()
		}
	}, append(parts, "GET")...)
}

func TestHostileManifestsAndListsAreRejected(t *testing.T) {
	tier.Full(t)

	pages := upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		w.Header().Set("Link", fmt.Sprintf(`<%s?last=x>; rel="next"`, r.URL.Path))
		_, _ = fmt.Fprint(w, `{"tags":[`+strings.Repeat(`"a",`, 9999)+`"a"]}`)
	}, "/tags/list")
	loop := func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		http.Redirect(w, r, r.URL.Path, http.StatusTemporaryRedirect)
	}
	kilobytes := strings.Repeat(`"a",`, 16<<10)
	dense := strings.Repeat("0,", 1<<20)

	for name, tc := range map[string]struct {
		fault        upstream.Fault
		path, reason string
	}{
		"wrong manifest":   {respondWithBody([]byte("{}"), "/manifests/"), "manifests/1", "wrong bytes"},
		"endless manifest": {respondEndlessly("{", kilobytes, 0, "/manifests/"), "manifests/1", "larger than 4 MiB"},
		"dripping":         {respondEndlessly("{", " ", 2*time.Second, "/manifests/"), "manifests/1", "doesn't end"},
		"not a manifest":   {nil, "manifests/junk", "unusable content"},
		"endless tags":     {respondEndlessly(`{"tags":[`, kilobytes, 0, "/tags/"), "tags/list", "larger than 8 MiB"},
		"dense tags":       {respondWithBody([]byte(`{"tags":[`+dense+`0]}`), "/tags/"), "tags/list", "too many entries"},
		"endless pages":    {pages, "tags/list", "more than 100000 entries"},
		"redirect loop":    {loop, "manifests/1", "redirects"},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, nil)
			img := s.publish("app", "1", 1000)
			s.hub.Put("app", "junk", []byte(`{"mediaType":"`+oci.TypeOCIManifest+`","layers":7}`), nil)

			s.hub.Fail(tc.fault)
			s.get("/v2/hub/app/"+tc.path, http.StatusServiceUnavailable, tc.reason)
			if _, err := s.Nodes[0].State().RepoInfo("hub/app"); !errors.Is(err, fsm.ErrNameUnknown) {
				t.Errorf("looking up the repository after a hostile response = %v, want ErrNameUnknown", err)
			}

			s.hub.Fail(nil)
			waitForCacheExpiry()
			s.Must(s.Nodes[0].Pull(img))
		})
	}
}

func TestHostileLayersAreNeitherServedNorStored(t *testing.T) {
	tier.Full(t)

	for name, fault := range map[string]func(size int) upstream.Fault{
		"wrong":   func(size int) upstream.Fault { return respondWithBody(bytes.Repeat([]byte("x"), size), "/blobs/") },
		"short":   func(int) upstream.Fault { return respondWithBody([]byte("x"), "/blobs/") },
		"endless": func(int) upstream.Fault { return respondEndlessly("", strings.Repeat("x", 64<<10), 0, "/blobs/") },
	} {
		for _, size := range []int{1000, 1 << 20} {
			bubble.Run(t, fmt.Sprint(name, " ", size), func(t *testing.T) {
				s := start(t, 3, nil)
				img := s.publish("app", "1", size)
				layer := largestLayer(img)

				s.hub.Fail(fault(size))
				for _, x := range s.Nodes {
					resp, got, err := x.Do(http.MethodGet, blobPath(img, layer), nil)
					if err == nil && resp.StatusCode != http.StatusServiceUnavailable {
						t.Errorf("%s answers %s with %d bytes, want 503 or an aborted response", x.Name, resp.Status, len(got))
					}
					// A client whose download was aborted learns the reason when it retries.
					got, _, err = x.Want(http.StatusServiceUnavailable, http.MethodGet, blobPath(img, layer), nil)
					if err != nil || !bytes.Contains(got, []byte("the upstream hub.example fails")) {
						t.Errorf("retrying the layer on %s = %.200s, %v, want a 503 that blames the upstream", x.Name, got, err)
					}
				}

				for _, x := range s.Nodes {
					if _, err := x.State().BlobByDigest(layer); err == nil || x.Holds(layer) {
						t.Errorf("%s has stored the hostile upstream's layer, want it discarded", x.Name)
					}
				}

				s.hub.Fail(nil)
				waitForCacheExpiry()
				s.Must(s.Nodes[0].Pull(img))
			})
		}
	}
}

// The upstream first sends a short maintenance page instead of a layer, and then recovers. The next pull must succeed,
// even though the download is so slow that the client gets its first bytes before the digest is checked.
func TestLayerPullSucceedsAfterUpstreamSentAMaintenancePage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 4<<20)
		path := blobPath(img, largestLayer(img))
		s.hub.Fail(respondWithBody([]byte("under maintenance"), "/blobs/"))
		if resp, _, err := s.Nodes[0].Do(http.MethodGet, path, nil); err == nil && resp.StatusCode == http.StatusOK {
			t.Fatal("the upstream's maintenance page was served as the layer, want the request to fail")
		}
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			_, _ = fmt.Fprint(w, "still under maintenance")
			w.(http.Flusher).Flush()
			time.Sleep(time.Second)
		}, "GET", "/blobs/"))
		s.get(path, http.StatusServiceUnavailable, "didn't send the whole layer")
		s.hub.Fail(throttleBlobs(new(atomic.Int64)))
		s.get(path, http.StatusOK, string(img.Blobs[largestLayer(img)]))
	})
}

func TestBrokenRepositoryDoesNotEndASyncRun(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		for i := range 40 {
			s.publish("broken", fmt.Sprint(i), 10)
		}
		working := s.publish("working", "1", 10)
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusInternalServerError), "/broken/manifests/"))

		s.setUpstream(copyAll)
		if last := s.sync(); last.Error != "" || last.Failed != 40 || !s.hasWholeImage(working) {
			t.Errorf("the sync run = %+v, want it to finish with 40 failures and copy the working image", last)
		}
	})
}

func TestNewSecretAppliesRightAfterARefusedLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, withPrivateImages)
		img := s.publish("app", "1", 10)
		s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if _, password, _ := r.BasicAuth(); password != "renewed" {
				upstream.Status(http.StatusUnauthorized, "WWW-Authenticate", "Basic")(w, r, next)
				return
			}
			next.ServeHTTP(w, r)
		})
		s.get(tagPath(img), http.StatusServiceUnavailable, "401")

		s.setUpstream(func(u *mirror.Upstream) { u.Password = "renewed" })
		s.get(tagPath(img), http.StatusOK, "")
	})
}
