package registries

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cmd/pier/config"
	"pier/images/mirror"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// waitForCacheExpiry waits until all cached responses of the upstream have expired.
func waitForCacheExpiry() { time.Sleep(time.Minute + time.Second) }

// throttleBlobs returns a fault that sends blobs at 64 KiB every 50 ms, and adds the number of bytes to sent.
func throttleBlobs(sent *atomic.Int64) upstream.Fault {
	return upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		right := httptest.NewRecorder()
		next.ServeHTTP(right, r)

		maps.Copy(w.Header(), right.Header())
		w.WriteHeader(right.Code)

		for right.Body.Len() > 0 {
			n, err := w.Write(right.Body.Next(64 << 10))
			if sent.Add(int64(n)); err != nil {
				return
			}
			w.(http.Flusher).Flush()
			select {
			case <-time.After(50 * time.Millisecond):
			case <-r.Context().Done():
				return
			}
		}
	}, "GET", "/blobs/")
}

// openDownload sends a GET request to a node, and returns the unread response body.
func (s *site) openDownload(ctx context.Context, x *harness.Node, path string) io.ReadCloser {
	s.T.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, x.URL()+path, nil)
	s.Must(err)
	resp, err := (&http.Transport{DialContext: s.DialContext, DisableKeepAlives: true}).RoundTrip(req)
	s.Must(err)
	s.T.Cleanup(func() { _ = resp.Body.Close() })
	return resp.Body
}

func TestNinePullsMakeOneDownload(t *testing.T) {
	tier.Full(t)

	for _, replicas := range []int{0, 1, 2} {
		bubble.Run(t, fmt.Sprint("replicas ", replicas), func(t *testing.T) {
			s := withHub(harness.StartConfigured(t, 3, func(x *harness.Node, cfg *config.Config) {
				useCheapRaftTimeout(x, cfg)
				cfg.Replicas = replicas
			}), nil)
			img := s.publish("app", "1", 2<<20, 1<<20, 500_000, 100)
			s.hub.Fail(throttleBlobs(new(atomic.Int64)))

			var pulls sync.WaitGroup
			for i := range 9 {
				pulls.Go(func() {
					if err := s.Nodes[i%3].Pull(img); err != nil {
						t.Error(err)
					}
				})
			}
			pulls.Wait()
			waitForCacheExpiry()

			for d := range img.Blobs {
				if n := s.hub.Count("GET", d.String()); n != 1 {
					t.Errorf("a layer of %d bytes was downloaded %d times, want once", len(img.Blobs[d]), n)
				}
			}

			missingAttachments := s.hub.Count("GET", "/manifests/sha256-")
			if n := s.hub.Count("GET", "/manifests/") - missingAttachments; n != 1 {
				t.Errorf("the manifest was fetched %d times, want once", n)
			}

			s.hub.Fail(upstream.Status(http.StatusBadGateway))
			s.wantStale(img, "502")
			for d := range img.Blobs {
				s.Eventually("the right number of nodes hold a layer", func() bool {
					holders := 0
					for _, x := range s.Nodes {
						if x.Holds(d) {
							holders++
						}
					}
					return holders >= replicas && (replicas > 0 || holders == 3)
				})
			}
		})
	}
}

func TestFirstPullStreamsTheLayerWhileItDownloads(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		for i, x := range s.Nodes {
			img := s.publish("app", fmt.Sprint(i), 4<<20)
			var sent atomic.Int64
			s.hub.Fail(throttleBlobs(&sent))

			body := s.openDownload(t.Context(), x, blobPath(img, largestLayer(img)))
			first := make([]byte, 1)
			_, err := io.ReadFull(body, first)
			if s.Must(err); sent.Load() > 4<<20/10 {
				t.Errorf("%s sent its first byte after the upstream had sent %d bytes, want at most a tenth of the layer",
					x.Name, sent.Load())
			}

			rest, err := io.ReadAll(body)
			if s.Must(err); !bytes.Equal(append(first, rest...), img.Blobs[largestLayer(img)]) {
				t.Errorf("the layer that %s served differs from the upstream's, want identical bytes", x.Name)
			}
		}
	})
}

// Pulls must succeed when a node is killed during a download from the upstream. The test kills each of the three nodes
// in turn, so that one case hits the downloading node.
func TestPullsSurviveKilledNode(t *testing.T) {
	tier.Full(t)

	img := harness.NewImage("app", "1", 4<<20)
	for victim := range 3 {
		bubble.Run(t, fmt.Sprint(victim), func(t *testing.T) {
			s := withHub(harness.Start(t, 3), nil)
			img, layer := s.put(img), largestLayer(img)
			s.get(tagPath(img), http.StatusOK, "")

			var sent atomic.Int64
			s.hub.Fail(throttleBlobs(&sent))
			s.openDownload(t.Context(), s.Nodes[victim], blobPath(img, layer))

			var pulls sync.WaitGroup
			for _, x := range s.Others(s.Nodes[victim]) {
				pulls.Go(func() {
					got, _, err := x.Want(http.StatusOK, http.MethodGet, blobPath(img, layer), nil)
					if err != nil || digest.FromBytes(got) != layer {
						t.Errorf("%s sent %d bytes with error %v, want the intact layer", x.Name, len(got), err)
					}
				})
			}

			s.Eventually("half of the layer is downloaded", func() bool { return sent.Load() >= 2<<20 })
			s.Nodes[victim].Kill()
			pulls.Wait()
			if sent.Load() > 5<<20 {
				t.Errorf("the upstream sent %d bytes for a layer of 4 MiB, want at most 5 MiB", sent.Load())
			}

			s.Nodes[victim].Start()
			s.Whole(img)
		})
	}
}

func TestDownloadSurvivesClientAndUpstreamDisconnects(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 2<<20)
		s.get(tagPath(img), http.StatusOK, "")

		var sent atomic.Int64
		s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			ctx, cut := context.WithTimeout(r.Context(), 420*time.Millisecond)
			defer cut()
			throttleBlobs(&sent)(w, r.WithContext(ctx), next)
		})

		ctx, leave := context.WithCancel(t.Context())
		s.openDownload(ctx, s.Nodes[0], blobPath(img, largestLayer(img)))
		leave()

		s.Eventually("the image is completely stored", func() bool { return s.hasWholeImage(img) })
		if s.hub.Count("bytes=") < 2 || sent.Load() > 2<<20+1000 {
			t.Errorf("%d requests had a range, and the upstream sent %d bytes, want at least 2 and about 2 MiB",
				s.hub.Count("bytes="), sent.Load())
		}
	})
}

func TestRangeOfAnUncachedLayerIsServed(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		for i, x := range s.Nodes {
			img := s.publish("app", fmt.Sprint(i), 1<<20)
			got, _, err := x.Want(http.StatusPartialContent, http.MethodGet, blobPath(img, largestLayer(img)), nil,
				"Range", "bytes=700000-700099")
			if s.Must(err); !bytes.Equal(got, img.Blobs[largestLayer(img)][700_000:700_100]) {
				t.Errorf("the byte range that %s served has the wrong content, want bytes 700,000 to 700,099 of the layer", x.Name)
			}
		}
	})
}

func freshForAMinute(u *mirror.Upstream) { u.Fresh = time.Minute }

// The cache must not check a tag at the upstream while it is fresh. It checks with HEAD, because Docker Hub's rate
// limit counts only GET requests for manifests.
func TestTagIsNotCheckedWhileFresh(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, freshForAMinute)
		old := s.publish("app", "latest", 1000)
		for _, x := range s.Nodes {
			s.Must(x.Pull(old))
		}

		next := s.publish("app", "latest", 1000)
		for _, x := range s.Nodes {
			s.Must(x.Pull(old))
		}
		if n := s.hub.Count("/manifests/latest"); n != 1 {
			t.Errorf("the upstream got %d requests for the tag within a minute, want 1", n)
		}

		waitForCacheExpiry()
		for _, x := range s.Nodes {
			_, resp, err := x.Want(http.StatusOK, http.MethodHead, tagPath(next), nil)
			if s.Must(err); resp.Header.Get("Docker-Content-Digest") != next.Digest.String() {
				t.Errorf("%s answers a HEAD with %v, want the digest of the new image", x.Name, resp.Header)
			}
		}
		if n := s.hub.Count("GET", "/manifests/"+next.Digest.String()); n != 1 {
			t.Errorf("the new manifest was downloaded %d times, want once", n)
		}

		// Pull by digest, as containerd does after it has resolved the tag with a HEAD request.
		s.Must(s.Nodes[1].PullDigests(next))

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		waitForCacheExpiry()
		s.wantStale(next, "502")
	})
}

func TestPullingOneLayerPrefetchesItsImageAndSignatures(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		index, parts := s.publishIndex("app", "1", "amd64", "arm64")
		sbom := s.publishReferrer(parts[0])
		signature := s.publish("app", "sha256-"+index.Digest.Encoded()+".sig", 100)

		s.Must(s.Nodes[0].Pull(index))
		s.get("/v2/hub/app/manifests/"+parts[0].Digest.String(), http.StatusOK, "")
		s.get(blobPath(parts[0], largestLayer(parts[0])), http.StatusOK, "")

		waitForCacheExpiry()
		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		s.wantStale(index, "502")
		s.wantStale(signature, "502")
		s.Must(s.Nodes[2].PullDigests(parts[0]))
		s.Must(s.Nodes[2].PullDigests(sbom))
		s.get("/v2/hub/app/referrers/"+parts[0].Digest.String(), http.StatusOK, sbom.Digest.String())

		if n := s.hub.Count(parts[1].Digest.String()); n > 0 {
			t.Errorf("the upstream got %d requests for a platform that no client has pulled, want none", n)
		}
	})
}

func TestListsMergeCachedAndUpstreamEntries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		gone, there := s.publish("app", "a", 10), s.publish("app", "b", 10)
		s.publish("app", "c", 10)
		s.publish("unpulled", "1", 10)
		sbom := s.publishReferrer(there)
		s.Must(s.Nodes[0].Pull(gone))
		s.hub.Delete("app", "a")
		s.get("/v2/hub/app/tags/list", http.StatusOK, `["a","b","c"]`)
		if link := s.get("/v2/hub/app/tags/list?n=1&last=a", http.StatusOK, `["b"]`).Header.Get("Link"); link == "" {
			t.Error("the page of the tag list has no Link header, want a link to the next page")
		}
		s.get("/v2/hub/unpulled/tags/list", http.StatusOK, `["1"]`)
		s.get("/v2/hub/none/tags/list", http.StatusNotFound, "NAME_UNKNOWN")
		s.get("/v2/hub/app/referrers/"+there.Digest.String(), http.StatusOK, sbom.Digest.String())
		s.get("/v2/_catalog", http.StatusOK, `["hub/app"]`)

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		waitForCacheExpiry()
		if s.get("/v2/hub/app/tags/list", http.StatusOK, `["a"]`).Header.Get("Warning") == "" {
			t.Error("the tag list without the upstream's tags has no Warning header, want one")
		}
		s.get("/v2/hub/unpulled/tags/list", http.StatusServiceUnavailable, "502")
	})
}

func TestMirroredRepositoriesRefusePushes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		ours := harness.NewImage("hub/ours", "1", 10)
		c.Must(c.Nodes[0].Push(ours))

		s := withHub(c, func(u *mirror.Upstream) { u.Allow = []string{"ours", "team/**"} })
		s.publish("ours", "1", 10)
		s.publish("other", "1", 10)

		s.Must(s.Nodes[0].Pull(ours))
		s.Must(s.Nodes[0].Push(harness.NewImage("hub/ours", "2", 10)))
		s.get("/v2/hub/other/manifests/1", http.StatusNotFound, "")
		if n := s.hub.Count(); n > 0 {
			t.Errorf("the upstream got %d requests for repositories that it doesn't mirror, want none", n)
		}

		err := s.Nodes[0].Push(harness.NewImage("hub/team/app", "1", 10))
		if err == nil || !strings.Contains(err.Error(), "405") || !strings.Contains(err.Error(), "hub.example/team/app") {
			t.Errorf("pushing to a mirrored repository = %v, want a 405 that names the upstream repository", err)
		}

		names, err := s.Nodes[0].Mirror().Collisions(t.Context(), s.status().Upstream, 10)
		if s.Must(err); len(names) != 1 || names[0] != oci.Repo(ours.Repo) {
			t.Errorf("local repositories that collide with the upstream = %v, want only hub/ours", names)
		}
	})
}

func TestStatusReportsHitsMissesAndRateLimit(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		img := s.publish("app", "1", 300_000)
		s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			w.Header().Set("RateLimit-Limit", "200;w=21600")
			w.Header().Set("RateLimit-Remaining", "143;w=21600")
			next.ServeHTTP(w, r)
		})

		s.get(tagPath(img), http.StatusOK, "")
		s.get(blobPath(img, largestLayer(img)), http.StatusOK, "")
		time.Sleep(time.Second)
		s.Must(s.Nodes[1].Pull(img))

		size := int64(len(img.Manifest))
		for _, data := range img.Blobs {
			size += int64(len(data))
		}

		got := s.status()
		if got.Misses != 2 || got.Hits != 4 || got.FetchedBytes != size || got.Images != 1 || got.Bytes != size {
			t.Errorf("the status has %+v, %d images and %d bytes, want 2 misses, 4 hits, 1 image and %d bytes",
				got.Counters, got.Images, got.Bytes, size)
		}
		if l := got.RateLimit; l.Remaining != 143 || l.Limit != 200 || l.Window != 6*time.Hour {
			t.Errorf("the rate limit = %+v, want 143 of 200 remaining in a window of 6h", l)
		}
	})
}

func TestAllCheckedTagsOfAnImageAreCached(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := harness.NewImage("app", "3", 10)
		three := s.put(img)
		img.Tag = "latest"
		latest := s.put(img)
		for _, img := range []harness.Image{three, latest} {
			_, _, err := s.Nodes[0].Want(http.StatusOK, http.MethodHead, tagPath(img), nil)
			s.Must(err)
		}
		s.Must(s.Nodes[0].PullDigests(three))
		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		waitForCacheExpiry()
		s.wantStale(three, "502")
		s.wantStale(latest, "502")
	})
}
