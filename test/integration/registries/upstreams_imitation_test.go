package registries

import (
	"encoding/json"
	"net"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/upstream"
)

// imitation is a running registry that behaves as its profile says.
type imitation struct {
	profile
	cluster  *harness.Cluster
	registry upstream.Registry
	tokens   tokenStore

	// url and otherURL are two addresses of this fake registry. otherURL has a different host, and stands for the
	// registry's token service, storage or website.
	url, otherURL string
	scopes        sync.Map // set of the token scopes of all existing repositories
	limitUsedUp   atomic.Bool
}

func startFakeRegistry(c *harness.Cluster, p profile) *imitation {
	m := &imitation{profile: p, cluster: c}
	m.registry.Fail(func(w http.ResponseWriter, r *http.Request, content http.Handler) {
		exchange{imitation: m, w: w, r: r, remaining: p.traits, content: content}.next()
	})

	m.url = m.listen("127.0.0.1")
	m.otherURL = m.listen("127.0.0.2")
	return m
}

func (m *imitation) listen(host string) string {
	_, port, err := net.SplitHostPort(m.cluster.Net.Address())
	m.cluster.Must(err)

	address := net.JoinHostPort(host, port)
	listener, err := m.cluster.Net.Of("elsewhere").Listen(address)
	m.cluster.Must(err)

	server := &http.Server{Handler: &m.registry}
	go func() { _ = server.Serve(listener) }()
	m.cluster.T.Cleanup(func() { _ = server.Close() })
	return "http://" + address
}

// release is a tagged image together with the manifests that belong to it.
type release struct {
	harness.Image
	platforms []harness.Image
	referrers []harness.Image
}

func (m *imitation) put(img harness.Image) harness.Image {
	repo := path.Join(m.namespace, img.Repo)
	m.scopes.Store(pullScope(repo), true)
	m.registry.Put(repo, img.Tag, img.Manifest, img.Blobs)
	return img
}

// publish points a tag at a new single-platform image.
func (m *imitation) publish(repo, tag string) release {
	return release{Image: m.put(harness.NewImage(repo, tag, 100))}
}

// publishIndex points a tag at a new image with two platforms and a referrer.
func (m *imitation) publishIndex(repo, tag string) release {
	var result release
	var index image.Index
	for _, architecture := range []string{"amd64", "arm64"} {
		platform := m.put(harness.NewImage(repo, "", 100))
		result.platforms = append(result.platforms, platform)

		entry := image.Describe(v1.MediaTypeImageManifest, platform.Manifest)
		entry.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
		index.Manifests = append(index.Manifests, entry)
	}

	built := index.Build()
	result.referrers = []harness.Image{m.attach(repo, built.Descriptor)}
	result.Image = m.put(harness.Image{Repo: repo, Tag: tag, Manifest: built.Body, Digest: built.Digest})
	return result
}

// attach publishes a referrer. Like a real client, it adds the fallback tag if the registry has no referrers API.
func (m *imitation) attach(repo string, subject v1.Descriptor) harness.Image {
	config := image.NewBlob("application/example.sbom", image.RandomBytes(100))
	built := image.Manifest{ArtifactType: config.MediaType, Config: config.Descriptor, Subject: &subject}.Build()

	if m.fallbackTags {
		list := image.Index{Manifests: image.Descriptors(built)}.Build()
		m.put(harness.Image{Repo: repo, Tag: "sha256-" + subject.Digest.Encoded(), Manifest: list.Body})
	}

	return m.put(harness.Image{Repo: repo, Manifest: built.Body, Digest: built.Digest, Blobs: image.ByDigest(config)})
}

// trait is one behavior of a registry. It either responds to a request, or calls x.next.
type trait func(x exchange)

// exchange is one HTTP request to a fake registry, together with the middleware (traits) that has yet to handle it.
type exchange struct {
	*imitation
	w         http.ResponseWriter
	r         *http.Request
	remaining []trait
	content   http.Handler // the plain registry behind the traits
}

// next passes the request to the next trait, or to the plain registry after the last trait.
func (x exchange) next() {
	if len(x.remaining) == 0 {
		x.content.ServeHTTP(x.w, x.r)
		return
	}

	first := x.remaining[0]
	x.remaining = x.remaining[1:]
	first(x)
}

// These are the kinds of requests that traits apply to, as parts of the text "METHOD ENDPOINT".
const (
	ping         = "ping"
	catalog      = "_catalog"
	tagList      = "tags"
	referrers    = "referrers"
	manifests    = "manifests"
	blobs        = "blobs"
	anyHead      = "HEAD"
	manifestHead = "HEAD manifests"
	manifestGet  = "GET manifests"
	blobHead     = "HEAD blobs"
	blobGet      = "GET blobs"
)

var repositoryRoute = regexp.MustCompile(`^/v2/(.+)/(blobs|manifests|tags|referrers)/[^/]+$`)

// route returns the request's endpoint, and the token scope that it needs.
func (x exchange) route() (endpoint, scope string) {
	switch match := repositoryRoute.FindStringSubmatch(x.r.URL.Path); {
	case match != nil:
		return match[2], pullScope(match[1])
	case x.r.URL.Path == "/v2/_catalog":
		return catalog, catalogScope
	case x.r.URL.Path == "/v2/":
		return ping, ""
	}
	return "", ""
}

func (x exchange) methodAndEndpointContain(kind string) bool {
	endpoint, _ := x.route()
	return strings.Contains(x.r.Method+" "+endpoint, kind)
}

// withoutPrefix strips a prefix from the request's path, and reports whether the path had it.
func (x exchange) withoutPrefix(prefix string) (exchange, bool) {
	rest, found := strings.CutPrefix(x.r.URL.Path, prefix)
	x.r = x.r.Clone(x.r.Context())
	x.r.URL.Path = rest
	return x, found
}

func (x exchange) sendJSON(status int, body any) {
	x.w.Header().Set("Content-Type", "application/json")
	x.w.WriteHeader(status)
	_ = json.NewEncoder(x.w).Encode(body) // The client may have hung up.
}

func (x exchange) sendError(status int, code string) {
	x.sendJSON(status, map[string]any{"errors": []map[string]string{{"code": code}}})
}

func (x exchange) sendChallenge(challenge string) {
	x.w.Header().Set("WWW-Authenticate", challenge)
	x.sendError(http.StatusUnauthorized, "UNAUTHORIZED")
}
