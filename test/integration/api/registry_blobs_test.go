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
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestPushedBlobCanBeReadBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := apitest.RandomBytes(2000)
		d := f.PushBlob(f.Nodes[0], "a/b", content)
		path := "/v2/a/b/blobs/" + d.String()

		got := f.Want(f.Do("GET", path, nil), 200, "")
		if !bytes.Equal(got.Content, content) {
			t.Error("the downloaded blob differs from the pushed one")
		}
		f.WantHeader(got, "Content-Type: application/octet-stream", "Content-Length: 2000", "Accept-Ranges: bytes",
			"Docker-Content-Digest: "+d.String(), `ETag: "`+d.String()+`"`,
			"Cache-Control: "+"public, max-age=31536000, immutable",
			"Content-Encoding: ")
		head := f.Want(f.Do("HEAD", path, nil), 200, "")
		f.WantHeader(head, "Content-Length: 2000", "Accept-Ranges: bytes", "Docker-Content-Digest: "+d.String())

		f.Want(f.Do("GET", path, nil, `If-None-Match: "`+d.String()+`"`), 304, "")
		f.Want(f.Do("HEAD", path, nil, `If-None-Match: W/"x", "`+d.String()+`"`), 304, "")
		f.Want(f.Do("GET", path, nil, `If-Match: "x"`), 412, apierr.PreconditionFailed)
		f.Want(f.Do("GET", path, nil, "Accept-Encoding: gzip, zstd"), 200, "")
		f.Want(f.Do("GET", "/v2/other/blobs/"+d.String(), nil), 404, apierr.BlobUnknown)
		f.Want(f.Do("HEAD", "/v2/other/blobs/"+d.String(), nil), 404, "")
		f.Want(f.Do("GET", "/v2/a/b/blobs/sha256:x", nil), 400, apierr.DigestInvalid)
		f.Want(f.Do("PUT", path, content), 405, apierr.Unsupported)
	})
}

func TestRangeRequestsReturnTheRequestedBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := apitest.RandomBytes(2000)
		d := f.PushBlob(f.Nodes[0], "a", content)
		empty := f.PushBlob(f.Nodes[0], "a", nil)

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
			got := f.Do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: "+c.header)
			switch c.status {
			case 416:
				f.Want(got, 416, apierr.RangeInvalid)
				f.WantHeader(got, "Content-Range: bytes */2000", "Cache-Control: ")
				continue
			case 206:
				f.WantHeader(got, fmt.Sprintf("Content-Range: bytes %d-%d/2000", c.start, c.end))
			}

			f.Want(got, c.status, "")
			if !bytes.Equal(got.Content, content[c.start:c.end+1]) {
				t.Errorf("the range %s returned %d bytes that differ from the blob's bytes %d-%d",
					c.header, len(got.Content), c.start, c.end)
			}
		}

		got := f.Do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=5-9", `If-Range: "`+d.String()+`"`)
		f.Want(got, 206, "")
		f.Want(f.Do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=5-9", `If-Match: W/"`+d.String()+`"`), 206, "")

		got = f.Do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=5-9", `If-Range: "other"`)
		f.Want(got, 200, "")

		for _, header := range []string{"bytes=0-", "bytes=-5", "bytes=0-10"} {
			if got := f.Want(f.Do("GET", "/v2/a/blobs/"+empty.String(), nil, "Range: "+header), 200, ""); len(got.Content) != 0 {
				t.Errorf("a range of the empty blob returned %d bytes, want 0", len(got.Content))
			}
		}
	})
}

// A request for several ranges of a blob gets a multipart response. Clients that pull lazily (zstd:chunked, eStargz,
// SOCI) send such requests.
func TestSeveralRangesGetAMultipartResponse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		content := apitest.RandomBytes(3 << 20)
		d := f.PushBlob(f.Nodes[0], "a", content)

		for _, node := range f.Nodes {
			got := f.DoOn(node, "GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=0-9,1048570-2097160,-5")
			f.Want(got, 206, "")
			if len(got.Content) > 1<<20+2000 {
				t.Errorf("the multipart response has %d bytes, want about 1 MiB", len(got.Content))
			}

			_, params, err := mime.ParseMediaType(got.Header.Get("Content-Type"))
			f.Must(params, err)
			parts := multipart.NewReader(bytes.NewReader(got.Content), params["boundary"])

			for _, want := range []struct {
				stretch string
				content []byte
			}{
				{"bytes 0-9/3145728", content[:10]},
				{"bytes 1048570-2097160/3145728", content[1048570:2097161]},
				{"bytes 3145723-3145727/3145728", content[3145723:]},
			} {
				part, err := parts.NextPart()
				f.Must(part, err)
				body, err := io.ReadAll(part)
				f.Must(body, err)

				if part.Header.Get("Content-Range") != want.stretch || !bytes.Equal(body, want.content) {
					t.Errorf("the part for %s has the wrong content or range: %d bytes, headers %v",
						want.stretch, len(body), part.Header)
				}
			}

			if _, err := parts.NextPart(); err != io.EOF {
				t.Errorf("NextPart after the last part: %v, want io.EOF", err)
			}
		}
	})
}

// A blob request with too many ranges is refused with status 400. Podman asks for up to 1,024 ranges, and retries
// with half as many after status 400.
func TestTooManyRangesReturn400(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d := f.PushBlob(f.Nodes[0], "a", apitest.RandomBytes(3<<20))
		for n, status := range map[int]int{1024: 400, 512: 400, 256: 400, 128: 206} {
			var ranges []string
			for i := range n {
				ranges = append(ranges, fmt.Sprintf("%010d-%010d", i*3000, i*3000+9)) // Pad offsets as if the layer had 9 GiB.
			}
			got := f.Do("GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes="+strings.Join(ranges, ","))
			if sent := bytes.Count(got.Content, []byte("Content-Range: ")); got.StatusCode != status || status == 206 &&
				sent != n {
				t.Errorf("a request for %d ranges got %s with %d parts, want %d, and on success all parts",
					n, got.Status, sent, status)
			}
		}
	})
}

// A node that doesn't have a layer yet gets a requested range from another node. Clients would give up if the range had
// to wait for the whole layer.
func TestRangeDoesNotWaitForTheBlob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		content := apitest.RandomBytes(1 << 20)
		d := f.PushBlob(f.Nodes[0], "a", content)
		n := f.Nodes[1]
		f.Want(f.DoOn(n, "GET", "/v2/a/blobs/"+d.String(), nil), 200, "")
		apitest.Eventually(t, func() error { return n.Store.Release(d) }) // Retry until the file is durable.
		n.UseStore(n.Store)
		got := f.Want(f.DoOn(n, "GET", "/v2/a/blobs/"+d.String(), nil, "Range: bytes=900000-900099"), 206, "")
		if !bytes.Equal(got.Content, content[900000:900100]) {
			t.Errorf("the range returned %d bytes that differ from the blob's bytes 900000-900099", len(got.Content))
		}
	})
}

// loseBlob waits until all nodes have stored a blob durably, and then removes it from their disks.
func loseBlob(f *apitest.Fixture, d digest.Digest) {
	f.Helper()
	for _, n := range f.Nodes {
		apitest.Eventually(f, func() error { _, err := n.Store.Stat(d); return err })
	}
	for _, n := range f.Nodes {
		f.Must(nil, n.Store.Release(d))
	}
}

// A node has the first half of a blob from an unfinished download, and no node has the rest. GET must answer 503.
func TestPartialBlobIsNotServed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		content := apitest.RandomBytes(1 << 20)
		d := f.PushBlob(f.Nodes[0], "a", content)
		f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/a/blobs/"+d.String(), nil), 200, "")
		loseBlob(f, d)
		half := filepath.Join(f.Nodes[1].Dir, "fetches", d.Algorithm().String()+"-"+d.Encoded())
		f.Must(nil, os.WriteFile(half, content[:len(content)/2], 0o600))
		f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/a/blobs/"+d.String(), nil), 503, apierr.Unavailable)
	})
}

func TestOnlyUnreferencedBlobsCanBeDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		m, _ := f.PushImage(f.Nodes[0], "a", "latest", "")
		config := "/v2/a/blobs/" + digest.FromString("{}").String()
		got := f.Want(f.Do("DELETE", config, nil), 405, apierr.Unsupported)
		if !bytes.Contains(got.Content, []byte(m)) {
			t.Errorf("deleting a blob in use returned %s, want the error to name the manifest that uses it", got.Content)
		}
		f.WantHeader(got, "Allow: GET, HEAD")
		f.Want(f.Do("DELETE", "/v2/a/manifests/"+m.String(), nil), 202, "")
		f.Want(f.Do("DELETE", config, nil), 202, "")
		f.Want(f.Do("DELETE", config, nil), 404, apierr.BlobUnknown)
		f.Want(f.Do("GET", config, nil), 404, apierr.BlobUnknown)
		f.Want(f.Do("DELETE", "/v2/none/blobs/"+apitest.SomeDigest, nil), 404, apierr.BlobUnknown)
	})
}

// A node serves a blob that only another node stores. If no node has the blob, HEAD returns 404, so that clients push
// it again, and GET returns 503.
func TestBlobIsServedFromAnotherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		content := apitest.RandomBytes(300 << 10)
		d := f.PushBlob(f.Nodes[0], "a", content)
		path := "/v2/a/blobs/" + d.String()

		f.Want(f.DoOn(f.Nodes[1], "HEAD", path, nil), 200, "")
		if got := f.Want(f.DoOn(f.Nodes[1], "GET", path, nil), 200, ""); !bytes.Equal(got.Content, content) {
			t.Error("the blob from the other node differs from the pushed one")
		}

		loseBlob(f, d)
		f.Want(f.Do("HEAD", path, nil), 404, "")
		got := f.Want(f.Do("GET", path, nil), 503, apierr.Unavailable)
		if got.Header.Get("Retry-After") == "" {
			t.Error("the 503 for a lost blob has no Retry-After header")
		}
		f.WantHeader(got, "Cache-Control: ", "ETag: ", "Docker-Content-Digest: ", "Accept-Ranges: ")

		// A mount must not succeed either, because no node has the blob.
		f.Want(f.Do("POST", "/v2/b/blobs/uploads/?mount="+d.String()+"&from=a", nil), 202, "")
	})
}

// If the node that stores a blob is briefly unavailable, a HEAD request for the blob waits for that node to come back.
func TestHeadWaitsForHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		f.SetPeer("node-1", "127.0.0.1:1")
		f.SetPeer("node-0", "127.0.0.1:1")

		// The upload is refused for lack of a second copy, but its blob is linked.
		d := digest.FromString("away")
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/?digest="+d.String(), []byte("away")), 503, apierr.Unavailable)

		var work sync.WaitGroup
		work.Go(func() { f.Want(f.Do("HEAD", "/v2/a/blobs/"+d.String(), nil), 200, "") })
		time.Sleep(2 * time.Second)
		f.SetPeer("node-1", f.Nodes[1].Peer)
		work.Wait()
	})
}

// The connection gets the blob as an *os.File, so that it can use sendfile.
func TestBlobIsSentAsAFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d := f.PushBlob(f.Nodes[0], "a", apitest.RandomBytes(512<<10))
		under := &readerFrom{ResponseWriter: httptest.NewRecorder()}
		f.Nodes[0].API.Handler().ServeHTTP(under, httptest.NewRequest("GET", "http://localhost/v2/a/blobs/"+d.String(), nil))
		if under.files != 2 {
			t.Errorf("the connection was given a file %d times, want 2", under.files)
		}
	})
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
			f := apitest.New(b, 1, nil)
			server := httptest.NewServer(f.Nodes[0].API.Handler()) // Use real sockets, which sendfile needs.
			defer server.Close()

			url := server.URL + "/v2/a/blobs/" + f.PushBlob(f.Nodes[0], "a", apitest.RandomBytes(size)).String()
			b.SetBytes(int64(size))
			b.ReportAllocs()

			for b.Loop() {
				resp, err := server.Client().Get(url)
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
func TestLaggingNodeCatchesUpBeforeReportingAMissingBlob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		late := f.Nodes[1]
		late.Log.Lag()
		content := []byte("fresh")
		d := f.PushBlob(f.Nodes[0], "a", content)
		if _, err := late.State.Blob("a", d); err == nil {
			t.Fatal("the node that should lag already knows the new blob")
		}
		f.Want(f.DoOn(late, "HEAD", "/v2/a/blobs/"+d.String(), nil), 200, "")

		late.Log.SetAlone(true)
		other := f.PushBlob(f.Nodes[0], "a", []byte("fresher"))
		got := f.Want(f.DoOn(late, "GET", "/v2/a/blobs/"+other.String(), nil), 503, apierr.Unavailable)
		f.WantHeader(got, "Retry-After: 2")
		f.Want(f.DoOn(late, "HEAD", "/v2/a/blobs/"+d.String(), nil), 200, "")
		var repos []oci.Repo
		if repos, _, _ = late.State.Repositories("", "", 10); len(repos) != 1 {
			t.Errorf("repositories on the lagging node = %v, want one", repos)
		}
	})
}
