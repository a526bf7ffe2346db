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
	"pier/internal/oci"
	"pier/test/kit/image"
)

// SomeDigest is a valid digest for tests in which the content doesn't matter. It is the SHA-256 of an empty blob.
const SomeDigest = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// Answer is an HTTP response whose body has been read into Content.
type Answer struct {
	*http.Response
	Content []byte
}

// Code returns the first error code in the response, or "" if the body isn't an OCI error.
func (a Answer) Code() string {
	var body apierr.Body
	if err := json.Unmarshal(a.Content, &body); err != nil || len(body.Errors) == 0 {
		return ""
	}
	return body.Errors[0].Code
}

// Do sends a request to the first node. See DoOn for the arguments.
func (f *Fixture) Do(method, path string, body any, headers ...string) Answer {
	f.Helper()
	return f.DoOn(f.Nodes[0], method, path, body, headers...)
}

// DoOn sends a request to a node, and reads the whole response. The body is nil, a []byte, a string or an io.Reader.
// Each header has the form "Name: value".
func (f *Fixture) DoOn(n *Node, method, path string, body any, headers ...string) Answer {
	f.Helper()

	req, err := http.NewRequestWithContext(f.Context(), method, n.URL+path, bodyReader(body))
	f.Must(req, err)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Set(name, value)
	}

	resp, err := f.Client.Do(req)
	if err != nil {
		f.Fatalf("%s %s failed: %v", method, path, err)
	}
	defer func() { _ = resp.Body.Close() }()

	content, err := io.ReadAll(resp.Body)
	if err != nil {
		f.Fatalf("%s %s: read the response: %v", method, path, err)
	}
	return Answer{resp, content}
}

func bodyReader(body any) io.Reader {
	switch body := body.(type) {
	case []byte:
		return bytes.NewReader(body)
	case string:
		return strings.NewReader(body)
	case io.Reader:
		return body
	default:
		return nil
	}
}

// Want fails the test unless the response has the given status and OCI error code, and returns the response. Pass an
// empty code if you expect a success. The code isn't checked for HEAD requests, whose responses have no body.
func (f *Fixture) Want(resp Answer, status int, code string) Answer {
	f.Helper()

	req := resp.Request
	wrongCode := req.Method != "HEAD" && resp.Code() != code
	if resp.StatusCode != status || wrongCode {
		f.Fatalf("%s %s: got %d %s, want %d %s", req.Method, req.URL.Path, resp.StatusCode, resp.Content, status, code)
	}
	return resp
}

// WantHeader checks that the response has the given headers, each in the form "Name: value". An empty value means that
// the header must be absent. Separate the values of a repeated header with "|".
func (f *Fixture) WantHeader(resp Answer, headers ...string) {
	f.Helper()

	for _, header := range headers {
		name, want, _ := strings.Cut(header, ": ")
		got := strings.Join(resp.Header.Values(name), "|")
		if got != want {
			f.Errorf("%s %s: %s is %q, want %q", resp.Request.Method, resp.Request.URL.Path, name, got, want)
		}
	}
}

// RandomBytes returns n random bytes.
func RandomBytes(n int) []byte { return image.RandomBytes(n) }

// PushBlob uploads content in a single POST request, and returns its digest.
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

// PushImage pushes a small image under a tag, and returns the digest and the bytes of its manifest. extra adds JSON
// fields to the manifest; see Image. Calls with the same repo and extra push the same image.
func (f *Fixture) PushImage(n *Node, repo, tag, extra string) (digest.Digest, []byte) {
	f.Helper()

	config := []byte("{}")
	layer := []byte("layer of " + repo)
	f.PushBlob(n, repo, config)
	f.PushBlob(n, repo, layer)

	manifest := Image(extra, config, layer)
	f.Want(f.DoOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, manifest, TypeManifest), 201, "")
	return digest.FromBytes(manifest), manifest
}

// EmptyIndex returns an index without entries, which can be pushed without any blobs.
func EmptyIndex() []byte { return image.Index{}.Build().Body }

// TypeManifest is the Content-Type header line for pushing an OCI image manifest.
const TypeManifest = "Content-Type: " + oci.TypeOCIManifest

// Raw sends text as a hand-written HTTP request on a new connection, and waits up to 20 seconds for the response.
func (f *Fixture) Raw(n *Node, text string) Answer {
	f.Helper()

	conn := f.Dial(n, text)
	defer func() { _ = conn.Close() }()
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))

	method, rest, _ := strings.Cut(text, " ")
	target, _, _ := strings.Cut(rest, " ")
	resp, err := http.ReadResponse(bufio.NewReader(conn), httptest.NewRequest(method, target, nil))
	f.Must(resp, err)

	body, err := io.ReadAll(resp.Body)
	f.Must(body, err)
	_ = resp.Body.Close()
	return Answer{resp, body}
}

// Dial opens a connection to a node and writes text to it. Use it for requests that no HTTP client would send. The
// connection is closed when the test ends.
func (f *Fixture) Dial(n *Node, text string) net.Conn {
	f.Helper()

	conn, err := f.Net.Dial(f.Context(), n.Address())
	f.Must(conn, err)
	f.Cleanup(func() { _ = conn.Close() })

	f.Must(io.WriteString(conn, text))
	return conn
}

// ReadAll reads until the server closes the connection, for at most 20 seconds.
func ReadAll(t *testing.T, conn net.Conn) string {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	got, err := io.ReadAll(conn)
	if err != nil && len(got) == 0 {
		t.Fatalf("read the response: %v", err)
	}
	return string(got)
}

// DigestOf returns the SHA-256 digest of b.
func DigestOf(b []byte) string { return digest.FromBytes(b).String() }

// Begin starts a blob upload, checks the response headers, and returns the upload's location. The query must be empty
// or begin with "?".
func (f *Fixture) Begin(n *Node, repo, query string) string {
	f.Helper()

	uploads := "/v2/" + repo + "/blobs/uploads/"
	resp := f.Want(f.DoOn(n, "POST", uploads+query, nil), 202, "")
	f.WantHeader(resp, "Range: 0-0", "Content-Length: 0")

	location := resp.Header.Get("Location")
	namesNode := strings.HasPrefix(location, uploads+string(n.ID)+".")
	if !namesNode || strings.Contains(location, "?") {
		f.Fatalf("upload location = %q, want one with the node's ID and no query", location)
	}
	return location
}

// WantBlob fails the test unless the node serves content as the blob with digest d.
func (f *Fixture) WantBlob(n *Node, repo string, content []byte, d digest.Digest) {
	f.Helper()
	got := f.Want(f.DoOn(n, "GET", "/v2/"+repo+"/blobs/"+d.String(), nil), 200, "")
	if !bytes.Equal(got.Content, content) {
		f.Fatalf("the node serves the wrong content for blob %s", d)
	}
}

// Decode decodes a JSON response into a T. It fails the test unless the status is 200.
func Decode[T any](f *Fixture, resp Answer) T {
	f.Helper()
	f.Want(resp, 200, "")

	var value T
	f.Must(nil, json.Unmarshal(resp.Content, &value))
	return value
}
