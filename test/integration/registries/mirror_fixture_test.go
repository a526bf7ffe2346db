package registries

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/egress"
	"pier/internal/oci"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/upstream"
)

// site is a cluster with the upstream hub.example, whose repositories are mirrored under the prefix hub.
type site struct {
	*harness.Cluster
	hub *upstream.Registry
	url string // the address at which hub listens
}

const hubName = "hub.example"

func admin() propose.Caller { return propose.Internal("test") }

// start starts n nodes and an upstream. If change isn't nil, it adjusts the upstream's settings.
func start(t *testing.T, n int, change func(*mirror.Upstream)) *site {
	return withHub(harness.StartConfigured(t, n, useCheapRaftTimeout), change)
}

// useCheapRaftTimeout sets the Raft timeout at which these tests take the least CPU time. A shorter timeout causes more
// heartbeats while a test waits. A longer timeout delays the first election, until which the nodes keep opening TLS
// connections.
func useCheapRaftTimeout(_ *harness.Node, cfg *config.Config) { cfg.RaftTimeout = 2 * time.Second }

// withHub starts the upstream hub.example, and adds it to a running cluster.
func withHub(c *harness.Cluster, change func(*mirror.Upstream)) *site {
	s := &site{Cluster: c, hub: &upstream.Registry{}}
	s.url = s.serve(s.hub)
	s.setUpstream(change)
	return s
}

// serve starts a server in the cluster's network, and returns its URL.
func (s *site) serve(h http.Handler) string {
	listener, err := s.Net.Of("elsewhere").Listen(s.Net.Address())
	s.Must(err)
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(listener) }()
	s.T.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

// setUpstream adds or changes the upstream, and waits until all nodes have the new settings.
func (s *site) setUpstream(change func(*mirror.Upstream)) {
	s.T.Helper()

	m := s.Leader().Mirror()
	u, ok := m.Upstreams().Named(hubName)
	if !ok {
		u = mirror.NewUpstream(hubName)
		u.URL = s.url
		u.As = "hub"
		u.Network = egress.Loopback
	}
	if change != nil {
		change(&u)
	}

	s.Must(m.Put(s.T.Context(), admin(), u))
	s.Eventually("all nodes know the upstream", func() bool {
		return !slices.ContainsFunc(s.Nodes, func(x *harness.Node) bool {
			now, _ := x.Mirror().Upstreams().Named(hubName)
			return now.Generation <= u.Generation
		})
	})
}

// publish puts a new image with layers of the given sizes into the upstream, and returns it under its mirrored name.
func (s *site) publish(repo, tag string, sizes ...int) harness.Image {
	return s.put(harness.NewImage(repo, tag, sizes...))
}

// put stores an image in the upstream, and returns it under its mirrored name.
func (s *site) put(img harness.Image) harness.Image {
	s.hub.Put(img.Repo, img.Tag, img.Manifest, img.Blobs)
	img.Repo = "hub/" + img.Repo
	return img
}

// editManifest returns a copy of the image whose manifest was modified by change.
func editManifest(img harness.Image, change func(*v1.Manifest)) harness.Image {
	var m v1.Manifest
	_ = json.Unmarshal(img.Manifest, &m)
	change(&m)
	img.Manifest, _ = json.Marshal(m)
	img.Digest = digest.FromBytes(img.Manifest)
	return img
}

func descriptorOf(img harness.Image) v1.Descriptor {
	return v1.Descriptor{MediaType: oci.TypeOCIManifest, Digest: img.Digest, Size: int64(len(img.Manifest))}
}

// publishReferrer stores a new referrer of the subject image in the upstream, and returns the referrer.
func (s *site) publishReferrer(subject harness.Image) harness.Image {
	img := harness.NewImage(strings.TrimPrefix(subject.Repo, "hub/"), "", 100)
	return s.put(editManifest(img, func(m *v1.Manifest) {
		m.Subject, m.ArtifactType = new(descriptorOf(subject)), "text/sbom"
	}))
}

// publishIndex puts an index with an image for each architecture into the upstream.
func (s *site) publishIndex(repo, tag string, architectures ...string) (harness.Image, []harness.Image) {
	var index image.Index
	var parts []harness.Image
	for _, name := range architectures {
		part := s.publish(repo, "", 1000, 2000)
		d := descriptorOf(part)
		d.Platform = &v1.Platform{OS: "linux", Architecture: name}
		parts, index.Manifests = append(parts, part), append(index.Manifests, d)
	}
	built := index.Build()
	return s.put(harness.Image{Repo: repo, Tag: tag, Manifest: built.Body, Digest: built.Digest}), parts
}

func tagPath(img harness.Image) string { return "/v2/" + img.Repo + "/manifests/" + img.Tag }

func blobPath(img harness.Image, d digest.Digest) string {
	return "/v2/" + img.Repo + "/blobs/" + d.String()
}

// largestLayer returns the digest of an image's largest layer.
func largestLayer(img harness.Image) digest.Digest {
	return slices.MaxFunc(slices.Collect(maps.Keys(img.Blobs)), func(a, b digest.Digest) int {
		return len(img.Blobs[a]) - len(img.Blobs[b])
	})
}

// get sends a GET to the first node, and fails the test unless the response has the status and contains the text.
func (s *site) get(path string, status int, text string) *http.Response {
	s.T.Helper()
	body, resp, err := s.Nodes[0].Want(status, http.MethodGet, path, nil)
	s.Must(err)
	if !strings.Contains(string(body), text) {
		s.T.Fatalf("GET %s: the response lacks the expected text %q; its body is %.300s", path, text, body)
	}
	return resp
}

// wantStale checks that all nodes serve an image for its tag, by HEAD and GET, with a warning that contains the text.
func (s *site) wantStale(img harness.Image, text string) {
	s.T.Helper()

	for _, x := range s.Nodes {
		for _, method := range []string{http.MethodHead, http.MethodGet} {
			_, resp, err := x.Want(http.StatusOK, method, tagPath(img), nil)
			s.Must(err)

			served := resp.Header.Get("Docker-Content-Digest")
			warning := resp.Header.Get("Warning")
			if served != img.Digest.String() || !strings.Contains(warning, text) {
				s.T.Fatalf("%s on %s: got %s with the warning %q; want %s with %q",
					method, x.Name, served, warning, img.Digest, text)
			}
		}
		s.Must(x.PullDigests(img))
	}
}

func (s *site) setPolicy(policy client.Policy) {
	s.T.Helper()
	s.Must(client.SetPolicy.Run(s.T.Context(), s.Leader().Control(), policy))
}

// hasWholeImage reports whether the leader's state has the whole image.
func (s *site) hasWholeImage(img harness.Image) bool {
	return s.Leader().State().IsComplete(oci.Repo(img.Repo), img.Digest)
}

// status returns the upstream's status as the leader reports it.
func (s *site) status() mirror.Status {
	all, err := s.Leader().Mirror().Status(s.T.Context())
	s.Must(err)
	return all[0]
}
