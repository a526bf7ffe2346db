package registries

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/mirror"
	"pier/internal/egress"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// An attacker who knows the digest of a private layer publishes a manifest with that digest at the upstream. Mirroring
// the manifest must not make the layer readable.
func TestPrivateLayerStaysPrivate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		private := harness.NewImage("secret/app", "1", 1000)
		s.Must(s.Nodes[0].Push(private))
		bait := private
		bait.Repo, bait.Blobs = "attacker/bait", nil
		bait = s.put(bait)
		s.get(tagPath(bait), http.StatusOK, string(private.Manifest))
		s.get(blobPath(bait, largestLayer(private)), http.StatusNotFound, "BLOB_UNKNOWN")

		s.setUpstream(func(u *mirror.Upstream) { u.Ahead = []string{"**"} })
		if last := s.sync(); last.Failed != 1 {
			t.Errorf("the sync run = %+v, want one failure for the image with the private layer", last)
		}
		s.get(blobPath(bait, largestLayer(private)), http.StatusNotFound, "BLOB_UNKNOWN")

		s.get("/v2/hub/attacker/other/manifests/"+private.Digest.String(), http.StatusNotFound, "")
	})
}

func TestLayerIsDownloadedOnceFromEachUpstream(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		img := harness.NewImage("app", "1", 1<<20)
		s.Must(s.Nodes[0].Push(img))

		for i, repo := range []string{"app", "other", "third"} {
			img.Repo = repo
			s.Must(s.Nodes[i].Pull(s.put(img)))
		}

		if n := s.hub.Count("GET", largestLayer(img).String()); n != 1 {
			t.Errorf("the shared layer was downloaded %d times, want once", n)
		}
	})
}

// A hostile upstream knows the digest and size of a private layer, and claims to have the layer in a HEAD response.
// Pier must not serve its private copy through the mirrored repository.
func TestUpstreamCannotClaimPrivateLayer(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, func(u *mirror.Upstream) { u.Fresh = 0 })
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusNotFound), "GET", "/blobs/"))

		small := harness.NewImage("secret/small", "1", 1000)
		large := harness.NewImage("secret/large", "1", 1<<20)
		deleted := harness.NewImage("secret/deleted", "1", 1<<20)
		for _, private := range []harness.Image{small, large, deleted} {
			s.Must(s.Nodes[0].Push(private))
			s.Whole(private)
		}

		// This removes the image from the state, but leaves its files for the next garbage collection.
		_, err := s.Leader().Images().Repositories.Purge(t.Context(), admin(), "secret/deleted", deleted.Digest)
		s.Must(err)

		for _, private := range []harness.Image{small, large, deleted} {
			layer := largestLayer(private)
			path := blobPath(s.put(private), layer)

			for _, x := range s.Nodes {
				for _, ranges := range []string{"bytes=0-99", ""} {
					resp, body, err := x.Do(http.MethodGet, path, nil, "Range", ranges)
					s.Must(err)
					if resp.StatusCode != http.StatusNotFound {
						t.Errorf("%s: status of %s with the range %q = %d, want 404", x.Name, path, ranges, resp.StatusCode)
					}
					if bytes.Contains(body, private.Blobs[layer][:100]) {
						t.Errorf("%s has served a layer of %s with the range %q, want the private layer withheld",
							x.Name, private.Repo, ranges)
					}
				}
			}
		}
	})
}

// tokenService makes an upstream require tokens, and gives them to the user acme.
type tokenService struct {
	realm  string
	valid  sync.Map
	issued atomic.Int64
}

func (a *tokenService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if user, password, _ := r.BasicAuth(); user != "acme" || password != "hunter2" {
		http.Error(w, "wrong password "+password, http.StatusUnauthorized)
		return
	}
	token := rand.Text()
	a.valid.Store("Bearer "+token, true)
	a.issued.Add(1)
	_ = json.NewEncoder(w).Encode(map[string]any{"token": token, "expires_in": 300})
}

// guard is an upstream.Fault that challenges every request without a valid token.
func (a *tokenService) guard(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if _, ok := a.valid.Load(r.Header.Get("Authorization")); ok {
		next.ServeHTTP(w, r)
		return
	}
	w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm=%q,service="hub"`, a.realm))
	w.WriteHeader(http.StatusUnauthorized)
}

func TestTokensAreReusedUntilTheyExpire(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, withPrivateImages)
		tokens := &tokenService{}
		tokens.realm = s.serve(tokens)
		s.hub.Fail(tokens.guard)
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 10, 20, 30)))
		s.Must(s.Nodes[0].Pull(s.publish("app", "2", 10, 20, 30)))
		if n := tokens.issued.Load(); n != 1 {
			t.Errorf("%d tokens were issued for two pulls, want 1", n)
		}
		tokens.valid.Clear()
		s.Must(s.Nodes[0].Pull(s.publish("app", "3", 10)))

		s.setUpstream(func(u *mirror.Upstream) { u.Password = "hunter3" })
		body, _, err := s.Nodes[0].Want(http.StatusServiceUnavailable, http.MethodGet, "/v2/hub/app/manifests/4", nil)
		if s.Must(err); !strings.Contains(string(body), "401") || strings.Contains(string(body), "hunter") {
			t.Errorf("the response with a wrong upstream password = %s, want it to mention 401 but not the password", body)
		}
		if s.Nodes[0].Logged("hunter") > 0 {
			t.Error("the node's log contains the upstream's password, want it left out")
		}
	})
}

func TestCredentialsAreNotSentToRedirectTargets(t *testing.T) {
	for _, scheme := range []string{"Basic", "Bearer"} {
		bubble.Run(t, scheme, func(t *testing.T) {
			s := start(t, 1, withPrivateImages)
			img := s.publish("app", "1", 1000)
			tokens := &tokenService{}
			tokens.realm = s.serve(tokens)
			var challenge atomic.Bool
			var storage string
			storage = s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if login := r.Header.Get("Authorization"); login != "" {
					t.Errorf("%s: the redirect target received the credentials %q at %s, want none", scheme, login, r.URL.Path)
				}
				if challenge.Load() {
					w.Header().Set("WWW-Authenticate", fmt.Sprintf(`%s realm="%s/token"`, scheme, storage))
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				_, _ = w.Write(img.Blobs[digest.Digest(r.URL.Path[1:])])
			}))
			redirect := upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
				_, d, _ := strings.Cut(r.URL.Path, "/blobs/")
				http.Redirect(w, r, storage+"/"+d+"?signature=hunter4", http.StatusTemporaryRedirect)
			}, "GET", "/blobs/")
			s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				behind := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { redirect(w, r, next) })
				if scheme == "Bearer" {
					tokens.guard(w, r, behind)
				} else if _, password, _ := r.BasicAuth(); password == "hunter2" {
					behind(w, r)
				} else {
					upstream.Status(http.StatusUnauthorized, "WWW-Authenticate", `Basic realm="hub"`)(w, r, next)
				}
			})
			s.Must(s.Nodes[0].Pull(img))

			challenge.Store(true)
			other := s.publish("app", "2", 1000)
			body, _, err := s.Nodes[0].Want(http.StatusServiceUnavailable, http.MethodGet,
				blobPath(other, largestLayer(other)), nil)
			if s.Must(err); strings.Contains(string(body), "hunter") || s.Nodes[0].Logged("hunter") > 0 {
				t.Errorf("%s: a secret is in the log or in the response %s, want it in neither", scheme, body)
			}
		})
	}
}

func TestRedirectsToInternalAddressesAreRefused(t *testing.T) {
	for _, target := range []string{"http://169.254.169.254/latest/meta-data", "http://[fd00:ec2::254]/"} {
		bubble.Run(t, target, func(t *testing.T) {
			s := start(t, 1, nil)
			s.hub.Fail(upstream.Status(http.StatusTemporaryRedirect, "Location", target))
			s.get("/v2/hub/app/manifests/1", http.StatusServiceUnavailable, "internal address")
			waitForCacheExpiry()
			s.hub.Fail(upstream.Status(http.StatusUnauthorized, "WWW-Authenticate", fmt.Sprintf("Bearer realm=%q", target)))
			s.get("/v2/hub/app/manifests/1", http.StatusServiceUnavailable, "internal address")
		})
	}
}

// The state refuses mirrored content if its upstream was removed during the fetch, or if the repository holds pushed
// images.
func TestStateRefusesMirroredImagesOverOtherContent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img := harness.NewImage("hub/ours", "1", 10)
		c.Must(c.Nodes[0].Push(img))
		s := withHub(c, nil)
		for name, repo := range map[string]oci.Repo{hubName: "hub/ours", "removed.example": "hub/new"} {
			for _, cmd := range []fsm.Command{
				fsm.CopyManifest{Upstream: name, Put: fsm.PutManifest{
					Repo: repo, Digest: img.Digest, MediaType: oci.TypeOCIManifest, Body: img.Manifest, Tags: []oci.Tag{"2"},
				}},
				fsm.CopyBlob{Upstream: name, Link: fsm.LinkBlob{Repo: repo, Digest: largestLayer(img)}},
				fsm.EvictBlobs{Upstream: name, Repo: repo, Digests: []digest.Digest{largestLayer(img)}},
			} {
				propose := s.Nodes[0].Images().Gate.ProposeContent
				if _, removes := cmd.(fsm.EvictBlobs); removes {
					propose = s.Nodes[0].Images().Log.Propose
				}

				if _, err := propose(t.Context(), admin(), cmd); !errors.Is(err, fsm.ErrNotMirrored) {
					t.Errorf("%T from the upstream %s in %s = %v, want ErrNotMirrored", cmd, name, repo, err)
				}
			}
		}
	})
}

// Clients must not be able to mistake a pushed image for one that came from the upstream.
func TestPushCannotImitateUpstreamNamesOutsideTheAllowList(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Allow = []string{"library/*"} })
		x := s.Nodes[0]
		// A push below hub/ is allowed, because hub is a prefix that the administrator chose.
		s.Must(x.Push(harness.NewImage("hub/team/redis", "1", 10)))
		s.get("/v2/team/redis/manifests/1?ns=hub.example", http.StatusNotFound, "")

		u := mirror.NewUpstream(mirror.DockerHub)
		u.URL, u.Network, u.Allow = s.url, egress.Loopback, []string{"library/*"}
		s.Must(x.Mirror().Put(t.Context(), admin(), u))
		if err := x.Push(harness.NewImage("docker.io/team/redis", "1", 10)); !strings.Contains(fmt.Sprint(err), "405") {
			t.Errorf("pushing to a name under docker.io = %v, want status 405", err)
		}
		if u.As = ""; u.Check() == nil {
			t.Error("Check accepts Docker Hub as an upstream without a prefix, want an error")
		}
	})
}
