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

// Fault answers a request in the registry's place. It can call next for the right answer.
type Fault func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Registry serves the part of /v2 that a pull needs. The zero value is empty. It is safe for concurrent use.
type Registry struct {
	mu       sync.Mutex
	repos    map[string]*repository
	fault    Fault
	requests []string
}

type repository struct {
	blobs     map[string][]byte // by digest
	manifests map[string][]byte // by digest
	tags      map[string]string
}

// repo returns a repository, and creates it if necessary. The caller holds mu.
func (g *Registry) repo(name string) *repository {
	if g.repos == nil {
		g.repos = make(map[string]*repository)
	}
	if g.repos[name] == nil {
		g.repos[name] = &repository{map[string][]byte{}, map[string][]byte{}, map[string]string{}}
	}
	return g.repos[name]
}

// Put stores a manifest and blobs. The manifest must have a mediaType. The tag may be empty.
func (g *Registry) Put(repo, tag string, manifest []byte, blobs map[digest.Digest][]byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, d := g.repo(repo), digest.FromBytes(manifest).String()
	for d, data := range blobs {
		r.blobs[d.String()] = data
	}
	if r.manifests[d] = manifest; tag != "" {
		r.tags[tag] = d
	}
}

// Delete deletes a tag, or the manifest or the blob with a digest.
func (g *Registry) Delete(repo, ref string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.repo(repo)
	delete(r.blobs, ref)
	delete(r.manifests, ref)
	maps.DeleteFunc(r.tags, func(tag, d string) bool { return tag == ref || d == ref })
}

// Fail makes f answer all further requests. With nil, the registry answers them again.
func (g *Registry) Fail(f Fault) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.fault = f
}

// Status returns the fault that answers with a status and pairs of header names and values.
func Status(code int, header ...string) Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		for pair := range slices.Chunk(header, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		w.WriteHeader(code)
	}
}

// Silence is the fault that never answers.
func Silence(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() }

// Only limits a fault to the requests that contain all parts in "METHOD PATH".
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
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}

// Count returns how many requests so far contain all parts in "METHOD PATH RANGE".
func (g *Registry) Count(parts ...string) (n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, line := range g.requests {
		if containsAll(line, parts) {
			n++
		}
	}
	return n
}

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

// find returns the content at a path, or nil.
func (g *Registry) find(path string) (body []byte, mediaType string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if path == "/v2/" || path == "/v2/_catalog" {
		body, _ = json.Marshal(map[string]any{"repositories": slices.Sorted(maps.Keys(g.repos))})
		return body, "application/json"
	}
	parts := route.FindStringSubmatch(path)
	if parts == nil || g.repos[parts[1]] == nil {
		return nil, ""
	}
	r, ref := g.repos[parts[1]], parts[3]
	switch parts[2] {
	case "blobs":
		return r.blobs[ref], "application/octet-stream"
	case "tags":
		body, _ = json.Marshal(map[string]any{"tags": slices.Sorted(maps.Keys(r.tags))})
		return body, "application/json"
	case "referrers":
		return r.referrers(ref).Build().Body, v1.MediaTypeImageIndex
	}
	if d, ok := r.tags[ref]; ok {
		ref = d
	}
	return r.manifests[ref], parse(r.manifests[ref]).MediaType
}

func parse(manifest []byte) (m v1.Manifest) {
	_ = json.Unmarshal(manifest, &m) // a test may store anything
	return m
}

// referrers lists the manifests whose subject has the given digest.
func (r *repository) referrers(subject string) image.Index {
	var index image.Index
	for _, body := range r.manifests {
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
