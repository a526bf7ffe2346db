package promises

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

const objectReads = "GET .*/blobs/"

// coldLayer is a test cluster with a large layer and a small image, both of which are stored only in the bucket.
type coldLayer struct {
	*site
	small   harness.Image
	path    string
	content []byte
}

// withColdLayer runs a test on a cluster with a layer of the given size that is stored only in the bucket.
func withColdLayer(t *testing.T, nodes, size int, test func(*testing.T, coldLayer)) {
	withColdImage(t, nodes, func(t *testing.T, s *site, small harness.Image) {
		path, content := largestBlob(s.push("app", size))
		s.moveBlobsToBucket()
		s.s3.TakeRequests("")
		test(t, coldLayer{s, small, path, content})
	})
}

// get reads the layer from the first node, and returns what has arrived, even if the response is cut off.
func (l coldLayer) get(ranges string) []byte {
	body := l.startDownload(l.T.Context(), l.path, ranges)
	defer func() { _ = body.Close() }()

	got, _ := io.ReadAll(body)
	return got
}

// startDownload sends a request to the first node, and leaves the response unread.
func (s *site) startDownload(ctx context.Context, path, ranges string) io.ReadCloser {
	request, err := http.NewRequestWithContext(ctx, "GET", s.Nodes[0].BaseURL()+path, nil)
	s.Must(err)
	request.Header.Set("Range", ranges)

	response, err := (&http.Transport{DialContext: s.DialContext, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return http.NoBody
	}
	return response.Body
}

func (l coldLayer) wantBytes(ranges string, want []byte) {
	l.T.Helper()

	if got := l.get(ranges); !bytes.Equal(got, want) {
		l.T.Errorf("GET with the range %q = %d bytes, want the matching %d bytes of the layer", ranges, len(got), len(want))
	}
}

// beforeReads makes the fake S3 server call before, with the requested byte offset, ahead of serving each blob read.
func (s *site) beforeReads(before func(w http.ResponseWriter, offset int)) {
	s.s3.Intercept(objectReads, func(w http.ResponseWriter, r *http.Request) {
		var offset int
		_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d", &offset)
		before(w, offset)
		s.s3.Store.ServeHTTP(w, r)
	})
}

func (l coldLayer) objectKey() string {
	keys := l.s3.Keys(blobKeys)
	hex := digest.FromBytes(l.content).Encoded()
	return keys[slices.IndexFunc(keys, func(key string) bool { return strings.Contains(key, hex) })]
}

func TestPiecesMoveInParallelAndAreRetriedAlone(t *testing.T) {
	tier.Full(t)

	withColdLayer(t, 1, 32*mib, func(t *testing.T, l coldLayer) {
		var hasBroken atomic.Bool
		l.beforeReads(func(w http.ResponseWriter, offset int) {
			advanceClock(time.Second)
			if offset == 12*mib && !hasBroken.Swap(true) {
				w.Header().Set("Content-Length", fmt.Sprint(4*mib))
				w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
				_, _ = w.Write(make([]byte, mib))
				panic(http.ErrAbortHandler)
			}
		})

		began := time.Now()
		l.wantBytes("", l.content)
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("downloading the layer took %v, want at most 5s because its nine 1s S3 requests should overlap", took)
		}
		l.wantBytes("", l.content)
		l.wantAtMostRequests(objectReads, 9)

		metrics, _, err := l.Nodes[0].Want(http.StatusOK, "GET", "/metrics", nil)
		l.Must(err)
		for _, want := range []string{
			"cache_hits_total 1$", "cache_misses_total 1$", "errors_total [1-9]", "latency_seconds_sum 9",
		} {
			if !regexp.MustCompile("(?m)^pier_bucket_" + want).Match(metrics) {
				t.Errorf("bucket metrics = %q, want one that matches %s",
					regexp.MustCompile("(?m)^pier_bucket.*").FindAll(metrics, -1), want)
			}
		}
	})
}

func TestConcurrentRangeRequestsShareOneS3Download(t *testing.T) {
	tier.Full(t)

	withColdLayer(t, 3, 24*mib, func(_ *testing.T, l coldLayer) {
		l.beforeReads(func(http.ResponseWriter, int) { advanceClock(time.Second) })

		var clients sync.WaitGroup
		for offset := 0; offset < len(l.content); offset += 8 * mib {
			clients.Go(func() { l.wantBytes(fmt.Sprintf("bytes=%d-", offset), l.content[offset:]) })
		}
		clients.Wait()
		l.wantAtMostRequests(objectReads, 6)
	})
}

func TestRangesReadOnlyTheirPieces(t *testing.T) {
	tier.Full(t)

	withColdLayer(t, 1, 16*mib, func(_ *testing.T, l coldLayer) {
		l.wantBytes("bytes=0-999", l.content[:1000])
		l.wantBytes("bytes=-50", l.content[16*mib-50:])
		l.wantText(string(l.get("bytes=9-9,0-0,5000000-5000000,5000002-5000002")), "bytes 5000002-5000002/")
		for _, ranges := range []string{"5000000-5000000,0-0", "4194303-4194304, +4194303-4194304", "-1,0-0"} {
			l.wantText(string(l.get("bytes="+ranges)), "ascending order")
		}
		advanceClock(time.Minute)
		l.wantAtMostRequests(objectReads, 4)

		// Request the same range many times. The node must then cache the layer instead of reading from S3 each time.
		for range 20 {
			l.wantBytes("bytes=0-999", l.content[:1000])
			advanceClock(time.Second)
		}
		l.wantAtMostRequests(objectReads, 2+4)
	})
}

func TestStalledClientsDoNotBlockOtherDownloads(t *testing.T) {
	tier.Full(t)

	withColdLayer(t, 1, 16*mib, func(t *testing.T, l coldLayer) {
		l.Nodes[0].Disk.Fill(0)
		defer l.Nodes[0].Disk.Free()

		// Start many downloads whose clients never read the response. A new download may have to wait for one stalled client
		// to lose its buffers, but never for several in a row.
		var stalled []io.ReadCloser
		for i := range 34 {
			began := time.Now()
			stalled = append(stalled, l.startDownload(t.Context(), l.path, "bytes=0-15999999"))
			if took := time.Since(began); took > 4*time.Second {
				t.Errorf("with %d stalled clients, the next response began after %v on the fake clock, want at most 4s", i, took)
			}
		}

		began := time.Now()
		l.pull(l.small)
		if took := time.Since(began); took > time.Second {
			t.Errorf("pulling a small image while other clients are stalled took %v, want at most 1s", took)
		}

		if got, err := io.ReadAll(stalled[0]); !bytes.Equal(got, l.content[:16000000]) {
			t.Errorf("a stalled client that resumed reading got %d bytes and %v, want its whole range", len(got), err)
		}
		for _, body := range stalled {
			_ = body.Close()
		}
	})
}

func TestSmallBlobsDoNotWaitForLargeDownloads(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, small harness.Image) {
		large := s.push("large", slices.Repeat([]int{4 * mib}, 32)...)
		s.moveBlobsToBucket()
		s.s3.Intercept(objectReads, fakes3.Hang)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var clients sync.WaitGroup
		for d, blob := range large.Blobs {
			if len(blob) > mib {
				clients.Go(func() { _ = s.startDownload(ctx, "/v2/large/blobs/"+d.String(), "").Close() })
			}
		}
		clients.Wait()
		s.s3.Heal()

		began := time.Now()
		s.pull(small)
		if took := time.Since(began); took > time.Second {
			t.Errorf("pulling a small image while 32 large downloads hang took %v, want at most 1s", took)
		}
	})
}

func TestPullContinuesWhenTheDiskFills(t *testing.T) {
	tier.Full(t)

	t.Run("intact", func(t *testing.T) { pullWhileTheDiskFills(t, false) })
	t.Run("forged", func(t *testing.T) {
		pullWhileTheDiskFills(t, true)
	})
}

func pullWhileTheDiskFills(t *testing.T, isForged bool) {
	withColdLayer(t, 1, 24*mib, func(t *testing.T, l coldLayer) {
		defer l.Nodes[0].Disk.Free()
		l.beforeReads(func(_ http.ResponseWriter, offset int) {
			if offset == 4*mib {
				advanceClock(time.Second)
				l.Nodes[0].Disk.Fill(-1 << 40)
				advanceClock(time.Second)
			}
		})
		if !isForged {
			l.wantBytes("", l.content)
			return
		}

		// XORing the content with the generator polynomial changes it without changing its CRC.
		forged := slices.Clone(l.content)
		for i, b := range []byte{0xf1, 0x76, 0xec, 0x05, 0x01} {
			forged[i] ^= b
		}
		l.s3.Put(l.objectKey(), forged)

		for _, ranges := range []string{"", "", "bytes=0-"} {
			if got := l.get(ranges); len(got) == len(forged) {
				t.Errorf("a forged object was sent in full with the range %q, want a broken response", ranges)
			}
		}
		if n := l.bucket().Suspect.Count; n != 1 {
			t.Errorf("objects marked as suspect after reading a forged object = %d, want 1", n)
		}

		l.s3.Heal()
		advanceClock(5 * time.Second)
		l.Nodes[0].Disk.Free()
		l.Must(l.Nodes[0].PushBlob("app", digest.FromBytes(l.content), l.content))
		l.wantBytes("", l.content)
	})
}

func TestFirstBackupSkipsALostObject(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, small harness.Image) {
		large := s.push("app", slices.Repeat([]int{2 * mib}, 12)...)
		s.moveBlobsToBucket()
		s.s3.Delete(blobKeys)

		target := s.openBackupTarget(t.TempDir())
		_, runErr := target.Run(t.Context(), s.Nodes[0].Control(), noProgress)
		if _, err := target.Find(t.Context(), time.Time{}); err != nil {
			t.Errorf("the backup run returned %v and Find returned %v, want a stored backup despite the lost objects",
				runErr, err)
		}

		s.Must(s.Nodes[0].Push(small))
		s.Must(s.Nodes[0].Push(large))
	})
}
