package upstream

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
)

// Fault handles a request in place of the registry. It can call next to send the correct response.
type Fault func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Registry is an http.Handler that serves the read-only endpoints of the /v2 API. The zero value is an empty registry.
// It is safe for concurrent use.
type Registry struct {
	mu       sync.Mutex
	repos    map[string]*repository
	fault    Fault
	requests []string
}

// repository holds blobs and manifests by their digest, and maps each tag to the digest of a manifest.
type repository struct {
	blobs     map[string][]byte
	manifests map[string][]byte
	tags      map[string]string
}

// repo returns the named repository, and creates it if necessary. The caller must hold g.mu.
func (g *Registry) repo(name string) *repository {
	if g.repos == nil {
		g.repos = make(map[string]*repository)
	}

	if g.repos[name] == nil {
		g.repos[name] = &repository{
			blobs:     map[string][]byte{},
			manifests: map[string][]byte{},
			tags:      map[string]string{},
		}
	}
	return g.repos[name]
}

// Put stores a manifest and its blobs, and tags the manifest unless tag is empty. The manifest must have a mediaType
// field, which is served as its Content-Type.
func (g *Registry) Put(repo, tag string, manifest []byte, blobs map[digest.Digest][]byte) {
	g.mu.Lock()
	defer g.mu.Unlock()

	r := g.repo(repo)
	for d, data := range blobs {
		r.blobs[d.String()] = data
	}

	manifestDigest := digest.FromBytes(manifest).String()
	r.manifests[manifestDigest] = manifest
	if tag != "" {
		r.tags[tag] = manifestDigest
	}
}

// Delete removes the tag, manifest or blob that ref names. Deleting a manifest also removes the tags that point to it.
func (g *Registry) Delete(repo, ref string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.repo(repo)
	delete(r.blobs, ref)
	delete(r.manifests, ref)
	maps.DeleteFunc(r.tags, func(tag, d string) bool { return tag == ref || d == ref })
}

// Fail makes f handle all further requests. Pass nil to make the registry work normally again.
func (g *Registry) Fail(f Fault) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.fault = f
}

// Status returns a Fault that responds with the given status code. header holds alternating names and values.
func Status(code int, header ...string) Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		for pair := range slices.Chunk(header, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		w.WriteHeader(code)
	}
}

// Silence is a Fault that never responds, and blocks until the client gives up.
func Silence(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() }

// Only limits a fault to the requests whose "METHOD PATH" contains all of the given substrings.
func Only(f Fault, parts ...string) Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if containsAll(r.Method+" "+r.URL.Path, parts) {
			f(w, r, next)
		} else {
			next.ServeHTTP(w, r)
		}
	}
}

func containsAll(text string, parts []string) bool {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return false
		}
	}
	return true
}

// Count returns how many of the requests so far match all of the given substrings. Each request is matched in the form
// "METHOD PATH RANGE", where RANGE is the value of its Range header.
func (g *Registry) Count(parts ...string) int {
	g.mu.Lock()
	defer g.mu.Unlock()

	count := 0
	for _, request := range g.requests {
		if containsAll(request, parts) {
			count++
		}
	}
	return count
}

// ServeHTTP records the request for Count, and then serves it or passes it to the current Fault.
func (g *Registry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	g.requests = append(g.requests, r.Method+" "+r.URL.Path+" "+r.Header.Get("Range"))
	fault := g.fault
	g.mu.Unlock()

	if fault != nil {
		fault(w, r, http.HandlerFunc(g.serve))
	} else {
		g.serve(w, r)
	}
}

func (g *Registry) serve(w http.ResponseWriter, r *http.Request) {
	body, mediaType := g.find(r.URL.Path)
	if body == nil {
		http.NotFound(w, r)
		return
	}

	w.Header().Set("Content-Type", mediaType)
	if strings.Contains(r.URL.Path, "/manifests/") {
		w.Header().Set("Docker-Content-Digest", digest.FromBytes(body).String())
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}

var route = regexp.MustCompile(`^/v2/(.+)/(blobs|manifests|tags|referrers)/([^/]+)$`)

// find returns the response body for a URL path, or nil if there is nothing at that path.
func (g *Registry) find(path string) (body []byte, mediaType string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if path == "/v2/" || path == "/v2/_catalog" {
		body, _ = json.Marshal(map[string]any{"repositories": slices.Sorted(maps.Keys(g.repos))})
		return body, "application/json"
	}

	match := route.FindStringSubmatch(path)
	if match == nil {
		return nil, ""
	}

	repo := g.repos[match[1]]
	if repo == nil {
		return nil, ""
	}
	return repo.find(match[2], match[3])
}

func (r *repository) find(endpoint, ref string) (body []byte, mediaType string) {
	switch endpoint {
	case "blobs":
		return r.blobs[ref], "application/octet-stream"
	case "tags":
		body, _ = json.Marshal(map[string]any{"tags": slices.Sorted(maps.Keys(r.tags))})
		return body, "application/json"
	case "referrers":
		return r.referrers(ref).Build().Body, v1.MediaTypeImageIndex
	}

	if d, isTag := r.tags[ref]; isTag {
		ref = d
	}
	return r.manifests[ref], parse(r.manifests[ref]).MediaType
}

// parse decodes a manifest. It ignores errors, because tests store malformed manifests on purpose.
func parse(body []byte) v1.Manifest {
	var manifest v1.Manifest
	_ = json.Unmarshal(body, &manifest)
	return manifest
}

// referrers lists the manifests whose subject has the given digest.
func (r *repository) referrers(subject string) image.Index {
	var index image.Index
	for _, d := range slices.Sorted(maps.Keys(r.manifests)) {
		body := r.manifests[d]
		manifest := parse(body)
		if manifest.Subject == nil || manifest.Subject.Digest.String() != subject {
			continue
		}

		entry := image.Describe(manifest.MediaType, body)
		entry.ArtifactType = manifest.ArtifactType
		index.Manifests = append(index.Manifests, entry)
	}

	return index
}
