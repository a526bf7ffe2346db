package promises

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// The same requests to the whole API get the same answers from one node, from three nodes through one of them, and from
// three nodes with a random one for each request.
func TestRegistryAPIBehavesTheSameThroughAnyNode(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for _, c := range []struct {
		name   string
		nodes  int
		random bool
	}{{"one node", 1, false}, {"three nodes", 3, false}, {"a random node per request", 3, true}} {
		bubble.Run(t, c.name, func(t *testing.T) {
			s := &suite{T: t, cluster: harness.Start(t, c.nodes), random: c.random}

			for range 2 {
				s.round++
				s.pushInEveryWay()
				s.checkRefusedUploads()
				s.checkMounts()
				s.checkManifests()
				s.checkListings()
				s.checkReferrers()
				s.checkDeletes()
			}
		})
	}
}

type suite struct {
	*testing.T
	cluster *harness.Cluster
	random  bool
	round   int
}

func (s *suite) repo(name string) string { return fmt.Sprintf("suite%d/%s", s.round, name) }

// do sends a request to the first node, or to a random one. It ends the test unless the answer has the given status.
func (s *suite) do(status int, method, path string, body []byte, header ...string) (http.Header, []byte) {
	s.Helper()
	x := s.cluster.Nodes[0]
	if s.random {
		x = s.cluster.Nodes[rand.IntN(len(s.cluster.Nodes))]
	}
	resp, answer, err := x.Send(s.Context(), method, path, bytes.NewReader(body), header...)
	if err != nil {
		s.Fatal(err)
	}
	if resp.StatusCode != status {
		s.Fatalf("%s: %s %s = %s, want status %d; body: %.300s", x.Name, method, path, resp.Status, status, answer)
	}
	if status >= 400 && method != "HEAD" && !strings.Contains(string(answer), `{"errors":[{"code":"`) {
		s.Fatalf("%s %s = %s with the body %.300s, want a body in the OCI error format", method, path, resp.Status, answer)
	}
	return resp.Header, answer
}

// begin starts an upload, and returns its location.
func (s *suite) begin(repo string) string {
	s.Helper()
	h, _ := s.do(202, "POST", "/v2/"+repo+"/blobs/uploads/", nil)
	return h.Get("Location")
}

// blob uploads a blob in a single request, and returns its digest.
func (s *suite) blob(repo string, data []byte) digest.Digest {
	s.Helper()
	d := digest.FromBytes(data)
	s.do(201, "POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), data)
	return d
}

// checkBlobServed pulls a blob whole, in part and conditionally.
func (s *suite) checkBlobServed(repo string, d digest.Digest, data []byte) {
	s.Helper()
	path := "/v2/" + repo + "/blobs/" + d.String()
	h, body := s.do(200, "GET", path, nil)
	if !bytes.Equal(body, data) || h.Get("Docker-Content-Digest") != d.String() {
		s.Fatalf("GET %s: the content or the digest header %q differs from the pushed blob",
			path, h.Get("Docker-Content-Digest"))
	}
	if h, _ := s.do(200, "HEAD", path, nil); h.Get("Content-Length") != fmt.Sprint(len(data)) {
		s.Errorf("Content-Length of a blob's HEAD = %s, want %d", h.Get("Content-Length"), len(data))
	}
	s.do(304, "GET", path, nil, "If-None-Match", h.Get("ETag"))
	if len(data) > 10 {
		if _, part := s.do(206, "GET", path, nil, "Range", "bytes=3-9"); !bytes.Equal(part, data[3:10]) {
			s.Errorf("bytes 3-9 of the blob = %q, want %q", part, data[3:10])
		}
		s.do(416, "GET", path, nil, "Range", fmt.Sprintf("bytes=%d-", len(data)))
	}
}

func (s *suite) pushInEveryWay() {
	repo := s.repo("ways")
	data := bytes.Repeat([]byte(fmt.Sprintf("round %d ", s.round)), 30000)

	for i, way := range []func(data []byte, d digest.Digest){
		func(data []byte, d digest.Digest) { s.blob(repo, data) },
		func(data []byte, d digest.Digest) { s.do(201, "PUT", s.begin(repo)+"?digest="+d.String(), data) },
		func(data []byte, d digest.Digest) {
			at := s.begin(repo)
			s.do(202, "PATCH", at, data)
			s.do(201, "PUT", at+"?digest="+d.String(), nil)
			s.do(201, "PUT", at+"?digest="+d.String(), nil) // A client repeats the request if the response was lost.
		},
		func(data []byte, d digest.Digest) {
			at := s.begin(repo)
			third := len(data) / 3

			s.do(202, "PATCH", at, data[:third], "Content-Range", fmt.Sprintf("0-%d", third-1))
			s.do(416, "PATCH", at, data[third+5:], "Content-Range", fmt.Sprintf("%d-%d", third+5, len(data)-1))
			if h, _ := s.do(204, "GET", at, nil); h.Get("Range") != fmt.Sprintf("0-%d", third-1) {
				s.Errorf("range of the upload after a refused chunk = %s, want 0-%d", h.Get("Range"), third-1)
			}

			s.do(202, "PATCH", at, data[third:2*third], "Content-Range", fmt.Sprintf("%d-%d", third, 2*third-1))
			s.do(201, "PUT", at+"?digest="+d.String(), data[2*third:], "Content-Range",
				fmt.Sprintf("%d-%d", 2*third, len(data)-1))
		},
	} {
		for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
			own := append([]byte(fmt.Sprint(i, algorithm)), data...)
			if d := algorithm.FromBytes(own); i > 0 || algorithm == digest.SHA256 {
				way(own, d)
				s.checkBlobServed(repo, d, own)
			}
		}
	}
}

func (s *suite) checkRefusedUploads() {
	repo := s.repo("refused")
	wrong := digest.FromString("wrong").String()
	at := s.begin(repo)
	s.do(400, "PUT", at+"?digest="+wrong, []byte("right"))
	s.do(400, "POST", "/v2/"+repo+"/blobs/uploads/?digest="+wrong, []byte("right"))
	at = s.begin(repo)
	s.do(404, "PATCH", strings.Replace(at, repo, s.repo("other"), 1), []byte("x"))
	s.do(204, "DELETE", at, nil)
	s.do(404, "GET", at, nil)
	s.do(404, "PATCH", at, []byte("x"))
	s.do(404, "GET", "/v2/"+repo+"/blobs/"+wrong, nil)
	s.do(404, "HEAD", "/v2/"+repo+"/blobs/"+wrong, nil)
	s.do(400, "POST", "/v2/Upper/blobs/uploads/", nil)
}

func (s *suite) checkMounts() {
	data := []byte("mounted in round " + fmt.Sprint(s.round))
	from, to := s.repo("from"), s.repo("to")
	d := s.blob(from, data)
	uploads := "/v2/" + to + "/blobs/uploads/?mount=" + d.String()
	s.do(404, "HEAD", "/v2/"+to+"/blobs/"+d.String(), nil)
	s.do(202, "POST", uploads+"&from="+s.repo("elsewhere"), nil)
	s.do(201, "POST", uploads+"&from="+from, nil)
	s.checkBlobServed(to, d, data)
}

// image uploads the blobs of an image, and returns its manifest and the manifest's digest.
func (s *suite) image(repo, note string) ([]byte, digest.Digest) {
	built := s.uploadBlobs(repo, note).Build()
	return built.Body, built.Digest
}

// uploadBlobs uploads a configuration and a layer that contains the note, and returns a manifest that lists both.
func (s *suite) uploadBlobs(repo, note string) image.Manifest {
	config := image.NewBlob(v1.MediaTypeImageConfig, []byte("{}"))
	layer := image.NewBlob(v1.MediaTypeImageLayer, []byte("layer of "+repo+note))
	s.blob(repo, config.Body)
	s.blob(repo, layer.Body)

	return image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layer)}
}

func (s *suite) checkManifests() {
	repo := s.repo("images")
	path := "/v2/" + repo + "/manifests/"
	kind := []string{"Content-Type", oci.TypeOCIManifest}
	s.do(404, "GET", path+"latest", nil)

	for _, note := range []string{"", "second"} {
		m, d := s.image(repo, note)
		s.do(201, "PUT", path+"latest", m, kind...)

		// Any node must now serve the new manifest, both by tag and by digest.
		for _, ref := range []string{"latest", d.String()} {
			h, body := s.do(200, "GET", path+ref, nil)
			if !bytes.Equal(body, m) || h.Get("Docker-Content-Digest") != d.String() ||
				h.Get("Content-Type") != oci.TypeOCIManifest || h.Get("Warning") != "" {
				s.Fatalf("GET of the manifest %s = %v %s, want the pushed content, digest and media type, without a warning",
					ref, h, body)
			}
			s.do(200, "HEAD", path+ref, nil)
		}

		s.do(412, "PUT", path+"latest", m, append([]string{"If-None-Match", "*"}, kind...)...)
	}

	m, _ := s.image(repo, "")
	s.do(400, "PUT", path+"latest", []byte("no JSON"), kind...)
	s.do(400, "PUT", path+digest.FromString("wrong").String(), m, kind...)
	// A manifest must be refused in a repository that doesn't have its blobs.
	s.do(400, "PUT", "/v2/"+s.repo("empty")+"/manifests/latest", m, kind...)
	s.do(413, "PUT", path+"big", bytes.Repeat([]byte(" "), 5<<20), kind...)
}

func (s *suite) checkListings() {
	repo := s.repo("lists")
	m, _ := s.image(repo, "")

	var want []string
	for i := range 7 {
		tag := fmt.Sprintf("v%d", i)
		want = append(want, tag)
		s.do(201, "PUT", "/v2/"+repo+"/manifests/"+tag, m, "Content-Type", oci.TypeOCIManifest)
	}

	s.do(202, "DELETE", "/v2/"+repo+"/manifests/v3", nil)
	want = slices.Delete(want, 3, 4)

	if got := s.readAllPages("/v2/"+repo+"/tags/list?n=2", "tags"); !slices.Equal(got, want) {
		s.Errorf("tags: %v, want %v", got, want)
	}
	if got := s.readAllPages("/v2/_catalog?n=3", "repositories"); !slices.Contains(got, repo) || !slices.IsSorted(got) {
		s.Errorf("catalog = %v, want a sorted list that contains %s", got, repo)
	}

	s.do(404, "GET", "/v2/"+s.repo("none")+"/tags/list", nil)
	s.do(400, "GET", "/v2/"+repo+"/tags/list?n=-1", nil)
}

// readAllPages reads a listing page by page.
func (s *suite) readAllPages(path, field string) (all []string) {
	s.Helper()
	for path != "" {
		h, body := s.do(200, "GET", path, nil)
		var list map[string]json.RawMessage
		var page []string
		if json.Unmarshal(body, &list) != nil || json.Unmarshal(list[field], &page) != nil {
			s.Fatalf("GET %s = %s, want a JSON list in the field %q", path, body, field)
		}
		all = append(all, page...)
		path, _, _ = strings.Cut(strings.TrimPrefix(h.Get("Link"), "<"), ">")
	}
	return all
}

func (s *suite) checkReferrers() {
	repo := s.repo("referrers")
	m, subject := s.image(repo, "")
	path := "/v2/" + repo + "/referrers/" + subject.String()
	s.do(200, "GET", path, nil)
	var want []string
	for i := range 3 { // The first referrer is pushed before its subject.
		artifactType := fmt.Sprint("a/b", i%2)
		referrer := s.uploadBlobs(repo, fmt.Sprint("referrer ", i))
		referrer.ArtifactType = artifactType
		referrer.Subject = new(image.Describe(oci.TypeOCIManifest, m))
		built := referrer.Build()

		h, _ := s.do(201, "PUT", "/v2/"+repo+"/manifests/"+built.Digest.String(), built.Body, "Content-Type", built.MediaType)
		if h.Get("OCI-Subject") != subject.String() {
			s.Errorf("OCI-Subject header = %q, want %s", h.Get("OCI-Subject"), subject)
		}
		want = append(want, built.Digest.String())
		if i == 0 {
			s.do(201, "PUT", "/v2/"+repo+"/manifests/subject", m, "Content-Type", oci.TypeOCIManifest)
		}
		h, body := s.do(200, "GET", path, nil)
		for _, d := range want {
			if !bytes.Contains(body, []byte(d)) {
				s.Errorf("after pushing %d referrers, %s is missing from the list %s", i+1, d, body)
			}
		}
		if h.Get("Content-Type") != oci.TypeOCIIndex {
			s.Errorf("Content-Type of the referrers list = %s, want an OCI index", h.Get("Content-Type"))
		}
	}
	if _, body := s.do(200, "GET", path+"?artifactType=a/b1", nil); bytes.Count(body, []byte(`"digest"`)) != 1 {
		s.Errorf("referrers filtered by artifact type = %s, want exactly one", body)
	}
}

func (s *suite) checkDeletes() {
	repo := s.repo("deletes")
	m, d := s.image(repo, "")
	layer := digest.FromString("layer of " + repo)
	at := func(what string, ref any) string { return fmt.Sprintf("/v2/%s/%s/%s", repo, what, ref) }

	for range 2 { // The second round checks that deleted content can be pushed again.
		s.image(repo, "")
		s.do(201, "PUT", at("manifests", "one"), m, "Content-Type", oci.TypeOCIManifest)
		s.do(201, "PUT", at("manifests", "two"), m, "Content-Type", oci.TypeOCIManifest)

		s.do(202, "DELETE", at("manifests", "one"), nil)
		s.do(404, "GET", at("manifests", "one"), nil)
		s.do(200, "GET", at("manifests", "two"), nil)

		s.do(202, "DELETE", at("manifests", d), nil)
		s.do(404, "GET", at("manifests", "two"), nil)
		s.do(404, "GET", at("manifests", d), nil)
		s.do(404, "DELETE", at("manifests", d), nil)

		s.do(202, "DELETE", at("blobs", layer), nil)
		s.do(404, "GET", at("blobs", layer), nil)
		s.do(404, "DELETE", at("blobs", layer), nil)
	}
}
