//go:build e2e

package s3

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/test/kit/harness"
)

// This latency and speed resemble those of one connection to Amazon S3.
const (
	linkLatency = 30 * time.Millisecond
	linkSpeed   = 80_000_000 // in bytes per second
)

// link simulates the network between the registries and Ceph, and counts the bytes that they read.
type link struct {
	isThrottled atomic.Bool
	read        atomic.Int64 // the bytes of all responses
}

// linkBody is a response body that counts its bytes, and limits the speed at which they are read.
type linkBody struct {
	io.ReadCloser
	link *link
	due  time.Time // when the bytes so far should have arrived
}

func (b *linkBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.link.read.Add(int64(n))

	b.due = b.due.Add(time.Duration(n) * time.Second / linkSpeed)
	if pause := time.Until(b.due); b.link.isThrottled.Load() && pause > time.Millisecond {
		<-time.After(pause)
	}
	return n, err
}

// largeBuffers gives the reverse proxy large copy buffers, so that it takes little CPU time from the measured
// registries.
type largeBuffers struct{}

func (largeBuffers) Get() []byte { return make([]byte, 256<<10) }
func (largeBuffers) Put([]byte)  {}

func (l *link) serve(address string) *httptest.Server {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
	proxy.BufferPool = largeBuffers{}
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(response *http.Response) error {
		if l.isThrottled.Load() {
			<-time.After(linkLatency)
		}
		response.Body = &linkBody{ReadCloser: response.Body, link: l, due: time.Now()}
		return nil
	}
	return httptest.NewServer(proxy)
}

// BenchmarkColdPulls compares Pier with the distribution registry for pulls of layers that are stored only in S3. It
// reports Pier's speedup, and the bytes that each registry read from S3 as a multiple of the layers' size.
func BenchmarkColdPulls(b *testing.B) {
	const size = 256 << 20

	s := &site{ceph: startCeph(b)}
	var network link
	server := network.serve(s.httpAddress)
	defer server.Close()

	pier, distribution := s.startPier(server.URL), s.startDistribution(server.URL)
	one := harness.NewImage("one", "1", size)
	eight := harness.NewImage("eight", "1", slices.Repeat([]int{size / 8}, 8)...)
	for _, c := range []contender{pier, distribution} {
		s.must(pushAtOnce(c.client, one))
		s.must(pushAtOnce(c.client, eight))
	}
	pier.settle()

	compare := func(name string, image harness.Image, chunk int) {
		b.Run(name, func(b *testing.B) {
			var seconds, read [2]float64
			for b.Loop() {
				pier.emptyCache()
				for i, c := range []contender{pier, distribution} {
					network.read.Store(0)
					began := time.Now()
					if err := pullInChunks(c.client, image, chunk); err != nil {
						b.Fatal(err)
					}
					seconds[i] += time.Since(began).Seconds()

					c.settle()
					read[i] += float64(network.read.Load()) / size
				}
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(seconds[1]/seconds[0], "times-as-fast")
			for i, name := range []string{"pier", "distribution"} {
				b.ReportMetric(seconds[i]/float64(b.N), name+"-s")
				b.ReportMetric(read[i]/float64(b.N), name+"-read")
			}
		})
	}

	for _, mode := range []string{"throttled", "direct"} {
		network.isThrottled.Store(mode == "throttled")
		compare(mode+"/256MiB", one, size)
		compare(mode+"/8x32MiB", eight, size)
		compare(mode+"/chunks", one, 8<<20)
	}
}

// pullInChunks downloads an image's blobs in chunks, with three requests at a time. Like containerd's parallel pulls,
// each request asks for the rest of the blob, and closes the connection after one chunk.
func pullInChunks(c *harness.Client, image harness.Image, chunk int) error {
	var pulls errgroup.Group
	pulls.SetLimit(3)

	for d, blob := range image.Blobs {
		for offset := 0; offset < len(blob); offset += chunk {
			request, err := http.NewRequest(http.MethodGet, c.BaseURL()+"/v2/"+image.Repo+"/blobs/"+d.String(), nil)
			if err != nil {
				return err
			}
			if len(blob) > chunk {
				request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
			}
			pulls.Go(func() error { return wantPrefix(request, blob[offset:min(offset+chunk, len(blob))]) })
		}
	}
	return pulls.Wait()
}

// wantPrefix sends the request, and returns an error unless the response body begins with want. It doesn't read the
// rest.
func wantPrefix(request *http.Request, want []byte) error {
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	buf := make([]byte, 256<<10)
	for part := range slices.Chunk(want, len(buf)) {
		if n, err := io.ReadFull(response.Body, buf[:len(part)]); !bytes.Equal(buf[:n], part) {
			return fmt.Errorf("GET %s = %s, want the layer's bytes: %w", request.URL, response.Status, err)
		}
	}
	return nil
}
