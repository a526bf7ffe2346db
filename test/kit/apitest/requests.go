package apitest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/fsm"
	"pier/test/kit/image"
)

// SomeDigest is the digest of no bytes.
const SomeDigest = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// Answer is a response with its whole body.
type Answer struct {
	*http.Response
	Content []byte
}

// Code returns the first error code of an OCI error body.
func (a Answer) Code() string {
	var e apierr.Body
	if json.Unmarshal(a.Content, &e) != nil || len(e.Errors) == 0 {
		return ""
	}
	return e.Errors[0].Code
}

// Do sends a request to the first node. Headers come as "Name: value".
func (f *Fixture) Do(method, path string, body any, headers ...string) Answer {
	f.Helper()
	return f.DoOn(f.Nodes[0], method, path, body, headers...)
}

// DoOn sends a request to a node. The body is nil, a []byte, a string or an io.Reader.
func (f *Fixture) DoOn(n *Node, method, path string, body any, headers ...string) Answer {
	f.Helper()
	var src io.Reader
	switch b := body.(type) {
	case nil:
	case []byte:
		src = bytes.NewReader(b)
	case string:
		src = strings.NewReader(b)
	case io.Reader:
		src = b
	}
	r, err := http.NewRequestWithContext(f.Context(), method, n.URL+path, src)
	f.Must(r, err)
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	resp, err := f.Client.Do(r)
	if err != nil {
		f.Fatalf("%s %s: %v", method, path, err)
	}
	defer func() { _ = resp.Body.Close() }()
	got, err := io.ReadAll(resp.Body)
	if err != nil {
		f.Fatalf("%s %s: read the answer: %v", method, path, err)
	}
	return Answer{resp, got}
}

// Want checks the status and the error code. The code of a success is empty.
func (f *Fixture) Want(a Answer, status int, code string) Answer {
	f.Helper()
	if a.StatusCode != status || a.Request.Method != "HEAD" && a.Code() != code {
		f.Fatalf("%s %s: got %d %s, want %d %s", a.Request.Method, a.Request.URL.Path, a.StatusCode, a.Content, status, code)
	}
	return a
}

// WantHeader checks "Name: value" pairs; an empty value means absent.
func (f *Fixture) WantHeader(a Answer, headers ...string) {
	f.Helper()
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		if got := strings.Join(a.Header.Values(name), "|"); got != value {
			f.Errorf("%s %s: %s is %q, want %q", a.Request.Method, a.Request.URL.Path, name, got, value)
		}
	}
}

// RandomBytes returns n random bytes.
func RandomBytes(n int) []byte { return image.RandomBytes(n) }

// PushBlob pushes content in one POST.
func (f *Fixture) PushBlob(n *Node, repo string, content []byte) digest.Digest {
	f.Helper()
	d := digest.FromBytes(content)
	f.Want(f.DoOn(n, "POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), content), 201, "")
	return d
}

// genericType is the media type of blobs whose type doesn't matter to the test.
const genericType = "application/octet-stream"

// Image returns a manifest with the first blob as its configuration and the others as its layers. The text in extra is
// inserted before the closing brace, so it must be empty or begin with a comma, as in `,"artifactType":"a/b"`.
func Image(extra string, blobs ...[]byte) []byte {
	manifest := image.Manifest{Config: image.Describe(genericType, blobs[0])}
	for _, layer := range blobs[1:] {
		manifest.Layers = append(manifest.Layers, image.Describe(genericType, layer))
	}

	unclosed := bytes.TrimSuffix(manifest.Build().Body, []byte("}"))
	return append(unclosed, extra+"}"...)
}

// PushImage pushes a config, a layer and their manifest under a tag.
func (f *Fixture) PushImage(n *Node, repo, tag, extra string) (digest.Digest, []byte) {
	f.Helper()
	config, layer := []byte("{}"), []byte("layer of "+repo)
	f.PushBlob(n, repo, config)
	f.PushBlob(n, repo, layer)
	m := Image(extra, config, layer)
	f.Want(f.DoOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, m, "Content-Type: "+fsm.TypeOCIManifest), 201, "")
	return digest.FromBytes(m), m
}

// EmptyIndex returns an index without entries, which can be pushed without any blobs.
func EmptyIndex() []byte { return image.Index{}.Build().Body }

// TypeManifest is the header of a request with an OCI manifest.
const TypeManifest = "Content-Type: " + fsm.TypeOCIManifest

// Raw sends text on a new connection and reads one answer.
func (f *Fixture) Raw(n *Node, text string) Answer {
	f.Helper()
	method, rest, _ := strings.Cut(text, " ")
	target, _, _ := strings.Cut(rest, " ")
	conn := f.Dial(n, text)
	defer func() { _ = conn.Close() }()
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	resp, err := http.ReadResponse(bufio.NewReader(conn), httptest.NewRequest(method, target, nil))
	f.Must(resp, err)
	body, err := io.ReadAll(resp.Body)
	f.Must(body, err)
	_ = resp.Body.Close()
	return Answer{resp, body}
}

// Dial opens a connection to a node and sends text, for requests that no HTTP client would send.
func (f *Fixture) Dial(n *Node, text string) net.Conn {
	f.Helper()
	conn, err := f.Net.Dial(f.Context(), n.Address())
	f.Must(conn, err)
	f.Cleanup(func() { _ = conn.Close() })
	_, err = io.WriteString(conn, text)
	f.Must(nil, err)
	return conn
}

// ReadAll reads until the server closes the connection, for at most 20 seconds.
func ReadAll(t *testing.T, conn net.Conn) string {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	got, err := io.ReadAll(conn)
	if err != nil && len(got) == 0 {
		t.Fatalf("read the answer: %v", err)
	}
	return string(got)
}

// DigestOf returns the SHA-256 digest of b.
func DigestOf(b []byte) string { return digest.FromBytes(b).String() }

// Begin starts an upload, and returns its location.
func (f *Fixture) Begin(n *Node, repo, query string) string {
	f.Helper()
	got := f.Want(f.DoOn(n, "POST", "/v2/"+repo+"/blobs/uploads/"+query, nil), 202, "")
	f.WantHeader(got, "Range: 0-0", "Content-Length: 0")
	loc := got.Header.Get("Location")
	if !strings.HasPrefix(loc, "/v2/"+repo+"/blobs/uploads/"+string(n.ID)+".") || strings.Contains(loc, "?") {
		f.Fatalf("Location is %q", loc)
	}
	return loc
}

// WantBlob checks that a node serves a blob.
func (f *Fixture) WantBlob(n *Node, repo string, content []byte, d digest.Digest) {
	f.Helper()
	got := f.Want(f.DoOn(n, "GET", "/v2/"+repo+"/blobs/"+d.String(), nil), 200, "")
	if !bytes.Equal(got.Content, content) {
		f.Fatalf("blob %s has other bytes", d)
	}
}

// Decode returns the JSON of a successful answer.
func Decode[T any](f *Fixture, a Answer) (out T) {
	f.Helper()
	f.Must(nil, json.Unmarshal(f.Want(a, 200, "").Content, &out))
	return out
}
