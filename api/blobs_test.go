package api

import (
	"bytes"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/fsm"
)

func TestBlobReads(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	content := randomBytes(2000)
	d := f.pushBlob(f.nodes[0], "a/b", content)
	path := "/v2/a/b/blobs/" + d.String()

	got := f.want(f.do("GET", path, nil), 200, "")
	if !bytes.Equal(got.body, content) {
		t.Error("GET sends other bytes")
	}
	f.wantHeader(got, "Content-Type: application/octet-stream", "Content-Length: 2000", "Accept-Ranges: bytes",
		"Docker-Content-Digest: "+d.String(), `ETag: "`+d.String()+`"`,
		"Cache-Control: "+"public, max-age=31536000, immutable",
		"Content-Encoding: ")
	head := f.want(f.do("HEAD", path, nil), 200, "")
	f.wantHeader(head, "Content-Length: 2000", "Accept-Ranges: bytes", "Docker-Content-Digest: "+d.String())

	f.want(f.do("GET", path, nil, `If-None-Match: "`+d.String()+`"`), 304, "")
	f.want(f.do("HEAD", path, nil, `If-None-Match: W/"x", "`+d.String()+`"`), 304, "")
	f.want(f.do("GET", path, nil, `If-Match: "x"`), 412, apierr.PreconditionFailed)
	f.want(f.do("GET", path, nil, "Accept-Encoding: gzip, zstd"), 200, "")
	f.want(f.do("GET", "/v2/other/blobs/"+d.String(), nil), 404, apierr.BlobUnknown)
	f.want(f.do("HEAD", "/v2/other/blobs/"+d.String(), nil), 404, "")
	f.want(f.do("GET", "/v2/a/b/blobs/sha256:x", nil), 400, apierr.DigestInvalid)
	f.want(f.do("PUT", path, content), 405, apierr.Unsupported)
}

func TestBlobRanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	content := randomBytes(2000)
	d := f.pushBlob(f.nodes[0], "a", content)
	empty := f.pushBlob(f.nodes[0], "a", nil)
	for _, c := range []struct {
		header     string
		status     int
		start, end int
	}{
		{"bytes=0-0", 206, 0, 0},
		{"bytes=500-1499", 206, 500, 1499},
		{"bytes=500-", 206, 500, 1999},
		{"bytes=-500", 206, 1500, 1999},
		{"bytes=-5000", 206, 0, 1999},
		{"bytes=1999-9999999999999", 206, 1999, 1999},
		{"bytes=2000-", 416, 0, 0},
		{"bytes=500-0", 416, 0, 0},
		{"bytes=x-y", 416, 0, 0},
		{"lines=1-2", 200, 0, 1999},
		{"bytes=5", 416, 0, 0},
	} {
		got := f.do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: "+c.header)
		switch c.status {
		case 416:
			f.want(got, 416, apierr.RangeInvalid)
			f.wantHeader(got, "Content-Range: bytes */2000", "Cache-Control: ")
			continue
		case 206:
			f.wantHeader(got, fmt.Sprintf("Content-Range: bytes %d-%d/2000", c.start, c.end))
		}
		f.want(got, c.status, "")
		if !bytes.Equal(got.body, content[c.start:c.end+1]) {
			t.Errorf("%s sends %d other bytes", c.header, len(got.body))
		}
	}
	got := f.do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=5-9", `If-Range: "`+d.String()+`"`)
	f.want(got, 206, "")
	f.want(f.do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=5-9", `If-Match: W/"`+d.String()+`"`), 206, "")
	got = f.do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=5-9", `If-Range: "other"`)
	f.want(got, 200, "")
	for _, header := range []string{"bytes=0-", "bytes=-5", "bytes=0-10"} {
		if got := f.want(f.do("GET", "/v2/a/blobs/"+empty.String(), nil, "Range: "+header), 200, ""); len(got.body) != 0 {
			t.Errorf("the empty blob has %d bytes", len(got.body))
		}
	}
}

// Clients that pull lazily (zstd:chunked, eStargz, SOCI) ask for several ranges at once.
func TestBlobInSeveralRanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	content := randomBytes(3 << 20)
	d := f.pushBlob(f.nodes[0], "a", content)
	for _, node := range f.nodes {
		got := f.doOn(node, "GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=0-9,1048570-2097160,-5")
		f.want(got, 206, "")
		if len(got.body) > 1<<20+2000 {
			t.Errorf("the answer has %d bytes", len(got.body))
		}
		_, params, err := mime.ParseMediaType(got.Header.Get("Content-Type"))
		f.must(params, err)
		parts := multipart.NewReader(bytes.NewReader(got.body), params["boundary"])
		for _, want := range []struct {
			stretch string
			content []byte
		}{
			{"bytes 0-9/3145728", content[:10]},
			{"bytes 1048570-2097160/3145728", content[1048570:2097161]},
			{"bytes 3145723-3145727/3145728", content[3145723:]},
		} {
			part, err := parts.NextPart()
			f.must(part, err)
			body, err := io.ReadAll(part)
			f.must(body, err)
			if part.Header.Get("Content-Range") != want.stretch || !bytes.Equal(body, want.content) {
				t.Errorf("%s: %d other bytes, %v", want.stretch, len(body), part.Header)
			}
		}
		if _, err := parts.NextPart(); err != io.EOF {
			t.Errorf("after the last part: %v", err)
		}
	}
}

// Podman asks for up to 1,024 ranges in one request, and after a 400 for half as many.
func TestBlobInManyRanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	d := f.pushBlob(f.nodes[0], "a", randomBytes(3<<20))
	for n, status := range map[int]int{1024: 400, 512: 400, 256: 400, 128: 206} {
		var ranges []string
		for i := range n {
			ranges = append(ranges, fmt.Sprintf("%010d-%010d", i*3000, i*3000+9)) // as long as those of a layer of 9 GiB
		}
		got := f.do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes="+strings.Join(ranges, ","))
		if sent := bytes.Count(got.body, []byte("Content-Range: ")); got.StatusCode != status || status == 206 && sent != n {
			t.Errorf("%d ranges: %s with %d", n, got.Status, sent)
		}
	}
}

// A node that doesn't have a layer yet gets a requested range from another node. Clients would give up if the range had
// to wait for the whole layer.
func TestRangeDoesNotWaitForTheBlob(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	content := randomBytes(1 << 20)
	d := f.pushBlob(f.nodes[0], "a", content)
	n := f.nodes[1]
	f.want(f.doOn(n, "GET", "/v2/a/blobs/"+d.String(), nil), 200, "")
	eventually(t, func() error { return n.store.Release(d) }) // a file is readable a moment before it is durable
	f.renew(n, f.newSync(n, n.store), n.log)
	got := f.want(f.doOn(n, "GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=900000-900099"), 206, "")
	if !bytes.Equal(got.body, content[900000:900100]) {
		t.Errorf("%d other bytes came", len(got.body))
	}
}

// loseBlob waits until all nodes have stored a blob durably, and then removes it from their disks.
func (f *fixture) loseBlob(d digest.Digest) {
	f.Helper()
	for _, n := range f.nodes {
		eventually(f, func() error { _, err := n.store.Stat(d); return err })
	}
	for _, n := range f.nodes {
		f.must(nil, n.store.Release(d))
	}
}

// A node has the first half of a blob from an unfinished download, and no node has the rest. GET must answer 503.
func TestHalfOfABlobIsNoAnswer(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	content := randomBytes(1 << 20)
	d := f.pushBlob(f.nodes[0], "a", content)
	f.want(f.doOn(f.nodes[1], "GET", "/v2/a/blobs/"+d.String(), nil), 200, "")
	f.loseBlob(d)
	half := filepath.Join(f.nodes[1].dir, "fetches", d.Algorithm().String()+"-"+d.Encoded())
	f.must(nil, os.WriteFile(half, content[:len(content)/2], 0o600))
	f.want(f.doOn(f.nodes[1], "GET", "/v2/a/blobs/"+d.String(), nil), 503, apierr.Unavailable)
}

func TestBlobDelete(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	m, _ := f.pushImage(f.nodes[0], "a", "latest", "")
	config := "/v2/a/blobs/" + digest.FromString("{}").String()
	got := f.want(f.do("DELETE", config, nil), 405, apierr.Unsupported)
	if !bytes.Contains(got.body, []byte(m)) {
		t.Errorf("the refusal does not name the manifest: %s", got.body)
	}
	f.wantHeader(got, "Allow: GET, HEAD")
	f.want(f.do("DELETE", "/v2/a/manifests/"+m.String(), nil), 202, "")
	f.want(f.do("DELETE", config, nil), 202, "")
	f.want(f.do("DELETE", config, nil), 404, apierr.BlobUnknown)
	f.want(f.do("GET", config, nil), 404, apierr.BlobUnknown)
	f.want(f.do("DELETE", "/v2/none/blobs/"+someDigest, nil), 404, apierr.BlobUnknown)
}

// A blob on another node is served through this one. If no node has it, HEAD answers 404, so that clients push it
// again, and GET answers 503.
func TestBlobElsewhere(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	content := randomBytes(300 << 10)
	d := f.pushBlob(f.nodes[0], "a", content)
	path := "/v2/a/blobs/" + d.String()
	f.want(f.doOn(f.nodes[1], "HEAD", path, nil), 200, "")
	if got := f.want(f.doOn(f.nodes[1], "GET", path, nil), 200, ""); !bytes.Equal(got.body, content) {
		t.Error("the other node sends other bytes")
	}
	f.loseBlob(d)
	f.want(f.do("HEAD", path, nil), 404, "")
	got := f.want(f.do("GET", path, nil), 503, apierr.Unavailable)
	if got.Header.Get("Retry-After") == "" {
		t.Error("no Retry-After")
	}
	f.wantHeader(got, "Cache-Control: ", "ETag: ", "Docker-Content-Digest: ", "Accept-Ranges: ")
	// A mount must not succeed either, because no node has the blob.
	f.want(f.do("POST", "/v2/b/blobs/uploads/?mount="+d.String()+"&from=a", nil), 202, "")
}

// HEAD waits for the node that has the blob, if that node returns in time.
func TestHeadWaitsForHolder(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	f.setPeer("node-1", "127.0.0.1:1")
	f.setPeer("node-0", "127.0.0.1:1")
	d := f.pushBlob(f.nodes[1], "a", []byte("away"))
	var work sync.WaitGroup
	work.Go(func() { f.want(f.do("HEAD", "/v2/a/blobs/"+d.String(), nil), 200, "") })
	f.setPeer("node-1", f.nodes[1].peer)
	work.Wait()
}

// The connection gets the blob as an *os.File, so that it can use sendfile.
func TestBlobIsSentAsAFile(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	d := f.pushBlob(f.nodes[0], "a", randomBytes(512<<10))
	under := &readerFrom{ResponseWriter: httptest.NewRecorder()}
	f.nodes[0].api.Handler().ServeHTTP(under, httptest.NewRequest("GET", "http://localhost/v2/a/blobs/"+d.String(), nil))
	if under.files != 2 {
		t.Errorf("the connection was given a file %d times, want 2", under.files)
	}
}

type readerFrom struct {
	http.ResponseWriter
	files int
}

func (r *readerFrom) ReadFrom(src io.Reader) (int64, error) {
	if l, ok := src.(*io.LimitedReader); ok {
		if _, ok := l.R.(*os.File); ok {
			r.files++
		}
	}
	return io.Copy(struct{ io.Writer }{r.ResponseWriter}, src)
}

func BenchmarkBlobGet(b *testing.B) {
	for _, size := range []int{4 << 10, 16 << 20} {
		b.Run(fmt.Sprintf("%dKiB", size>>10), func(b *testing.B) {
			f := newFixture(b, 1, nil)
			url := f.nodes[0].url + "/v2/a/blobs/" + f.pushBlob(f.nodes[0], "a", randomBytes(size)).String()
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				resp, err := f.client.Get(url)
				if err != nil {
					b.Fatal(err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
			}
		})
	}
}

// A node with an outdated state gets the latest one before it answers that a blob doesn't exist.
func TestBlobOnLaggingNode(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	late := f.nodes[1]
	late.log.set(func(l *nodeLog) { l.lagging = true })
	content := []byte("fresh")
	d := f.pushBlob(f.nodes[0], "a", content)
	if _, err := late.state.Blob("a", d); err == nil {
		t.Fatal("the node does not lag")
	}
	f.want(f.doOn(late, "HEAD", "/v2/a/blobs/"+d.String(), nil), 200, "")

	late.log.set(func(l *nodeLog) { l.alone = true })
	other := f.pushBlob(f.nodes[0], "a", []byte("fresher"))
	got := f.want(f.doOn(late, "GET", "/v2/a/blobs/"+other.String(), nil), 503, apierr.Unavailable)
	f.wantHeader(got, "Retry-After: 2")
	f.want(f.doOn(late, "HEAD", "/v2/a/blobs/"+d.String(), nil), 200, "")
	var repos []fsm.Repo
	if repos, _, _ = late.state.Repositories("", "", 10); len(repos) != 1 {
		t.Errorf("repositories: %v", repos)
	}
}
