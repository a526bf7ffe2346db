package api

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// forEachLoss runs a test with the location of an upload whose node is down, and again with one whose node was removed.
func forEachLoss(t *testing.T, test func(t *testing.T, f *apitest.Fixture, location string)) {
	bubble.Run(t, "down", func(t *testing.T) {
		f := apitest.New(t, 3, nil)
		location := f.Begin(f.Nodes[1], "a", "")
		f.Nodes[1].Down()
		test(t, f, location)
	})

	bubble.Run(t, "removed", func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		test(t, f, strings.Replace(f.Begin(f.Nodes[0], "a", ""), "node-0", "removed", 1))
	})
}

func TestWholeBlobIsAcceptedForALostUpload(t *testing.T) {
	forEachLoss(t, func(_ *testing.T, f *apitest.Fixture, location string) {
		for _, size := range []int{0, 100, 300_000} {
			content := apitest.RandomBytes(size)
			d := digest.SHA512.FromBytes(content)

			f.Want(f.Do("PUT", location+"?digest="+d.String(), content), 201, "")
			f.WantBlob(f.Nodes[0], "a", content, d)
		}
	})
}

func TestFirstChunkMovesALostUpload(t *testing.T) {
	forEachLoss(t, func(_ *testing.T, f *apitest.Fixture, location string) {
		for _, headers := range [][]string{nil, {"Content-Range: 0-2"}} {
			moved := f.Want(f.Do("PATCH", location, []byte("abc"), headers...), 202, "").Header.Get("Location")
			f.Want(f.Do("PUT", moved+"?digest="+apitest.DigestOf([]byte("abcdef")), []byte("def")), 201, "")
		}
	})
}

func TestContinuationOfALostUploadMustRestart(t *testing.T) {
	forEachLoss(t, func(t *testing.T, f *apitest.Fixture, location string) {
		before := len(f.Nodes[0].Uploads())
		query := "?digest=" + apitest.DigestOf([]byte("abcdef"))

		for _, method := range []string{"GET", "PUT", "DELETE"} {
			f.Want(f.Do(method, location+query, nil), 404, apierr.UploadInvalid)
		}
		f.Want(f.Do("PUT", location+query, []byte("def")), 404, apierr.UploadInvalid)
		f.Want(f.Do("PATCH", location, []byte("def"), "Content-Range: 3-5"), 404, apierr.UploadInvalid)

		// Without a range, only the digest reveals that a chunk wasn't the first one.
		moved := f.Want(f.Do("PATCH", location, []byte("def")), 202, "").Header.Get("Location")
		f.Want(f.Do("PUT", moved+query, nil), 404, apierr.UploadInvalid)

		if left := f.Nodes[0].Uploads(); len(left) != before {
			t.Errorf("the node has the uploads %v, want %d as before", left, before)
		}
	})
}

// Each client gets a response after which it sends the blob again; see docs/reference/retries.md.
func TestOwnerThatDiesDuringABodyCausesARetry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		f.Nodes[0].Config.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
			_, _ = io.CopyN(io.Discard, r.Body, 10)
			return nil, io.ErrUnexpectedEOF
		})
		f.Nodes[0].Renew()

		content := apitest.RandomBytes(100_000)
		location := f.Begin(f.Nodes[1], "a", "") + "?digest=" + apitest.DigestOf(content)

		f.Want(f.Do("PUT", location, content), 503, apierr.UploadInvalid)
		for _, agent := range []string{"containers/5.23.1", "Buildah/1.28.2", "skopeo/1.9.3"} {
			f.Want(f.Do("PUT", location, content, "User-Agent: "+agent), 408, apierr.UploadInvalid)
		}
		f.Want(f.Do("PATCH", location, content), 404, apierr.UploadInvalid)
	})
}
