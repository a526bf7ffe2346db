//go:build e2e

package clients

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"pier/test/kit/wait"
)

// These addresses are in the network of testdata/lan.sh.
const hubAddress, behindHub = "10.99.0.1:5100", "127.0.0.1:5101"

// hub stands in for Docker Hub. It is a real distribution registry behind a proxy, which counts blob downloads and can
// slow them down.
type hub struct {
	stop func()
	// While limited is set, the hub refuses GET requests for manifests, as Docker Hub does at its rate limit.
	limited  atomic.Bool
	refusals atomic.Int64

	mu    sync.Mutex
	blobs map[string]*blobTraffic // by digest
}

type blobTraffic struct {
	// machines names the machine that made each download.
	machines []string
	bytes    int64
	// Downloads of the blob are throttled until released is closed, except for as many initial bytes as the field free
	// allows. If released is nil, downloads are never throttled.
	released chan struct{}
	free     int64
}

// hubImage is an image in the fake Docker Hub. blobs[0] is its largest layer, and size is the size of that layer.
type hubImage struct {
	name  string
	blobs []string
	size  int64
}

func startHub(t *testing.T) *hub {
	dir := t.TempDir()
	writeFile(t, dir+"/config", `{version: 0.1, log: {level: warn, accesslog: {disabled: true}}, `+
		`http: {addr: "`+behindHub+`"}, storage: {filesystem: {rootdirectory: data}}}`)
	background(t, dir, "distribution", "env", "OTEL_TRACES_EXPORTER=none", "registry", "serve", "config")
	wait.Until(t, time.Minute, "distribution listens", func() error {
		conn, err := net.Dial("tcp", behindHub)
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	h := &hub{blobs: map[string]*blobTraffic{}}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: behindHub})
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if h.limited.Load() && r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			h.refusals.Add(1)
			http.Error(w, `{"errors":[{"code":"TOOMANYREQUESTS"}]}`, http.StatusTooManyRequests)
			return
		}

		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/") {
			w = h.recordDownload(w, r)
		}
		proxy.ServeHTTP(w, r)
	})}
	lis, err := net.Listen("tcp", hubAddress)
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(lis) }()
	h.stop = func() { _ = server.Close() }
	t.Cleanup(h.stop)
	return h
}

// push pushes library/REPO:1 to the fake Docker Hub, with one layer of about size bytes and two small layers.
func (h *hub) push(t *testing.T, repo string, size int64) hubImage {
	t.Helper()

	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	img, err := mutate.ConfigFile(empty.Image,
		&v1.ConfigFile{OS: "linux", Architecture: "amd64", RootFS: v1.RootFS{Type: "layers"}})
	ok(err)
	for _, n := range []int64{size, 1 << 10, 1 << 10} {
		layer, err := random.Layer(n, types.DockerLayer)
		ok(err)
		img, err = mutate.AppendLayers(img, layer)
		ok(err)
	}

	ref, err := name.ParseReference(behindHub + "/library/" + repo + ":1")
	ok(err)
	ok(remote.Write(ref, img))

	m, err := img.Manifest()
	ok(err)
	out := hubImage{name: repo + ":1", size: m.Layers[0].Size}

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, b := range append(m.Layers, m.Config) {
		out.blobs, h.blobs[b.Digest.String()] = append(out.blobs, b.Digest.String()), &blobTraffic{}
	}
	return out
}

// throttleLayer throttles downloads of the image's largest layer to 10 KiB/s until release is called. The parameter
// free is the number of initial bytes that are sent at full speed.
func (h *hub) throttleLayer(image hubImage, free int64) (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.blobs[image.blobs[0]]
	b.free, b.released = free, make(chan struct{})
	return sync.OnceFunc(func() { close(b.released) })
}

func (h *hub) traffic(digest string) blobTraffic {
	h.mu.Lock()
	defer h.mu.Unlock()
	return *h.blobs[digest]
}

func (h *hub) wantOneDownload(t *testing.T, image hubImage) {
	t.Helper()
	for _, d := range image.blobs {
		if got := h.traffic(d).machines; len(got) != 1 {
			t.Errorf("%s: %s was downloaded by %v, want one download", image.name, d, got)
		}
	}
}

// checkDownloaded fails unless the hub has sent at least the given number of different blobs.
func (h *hub) checkDownloaded(want int) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	sent := 0
	for _, b := range h.blobs {
		if b.bytes > 0 {
			sent++
		}
	}
	if sent < want {
		return fmt.Errorf("the hub has sent %d blobs, want %d", sent, want)
	}
	return nil
}

// recordDownload records a blob download in the traffic statistics, and returns the writer to use for the response.
func (h *hub) recordDownload(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	h.mu.Lock()
	defer h.mu.Unlock()

	digest := path.Base(r.URL.Path)
	if h.blobs[digest] == nil {
		h.blobs[digest] = &blobTraffic{} // A real client has pushed the blob.
	}

	b := h.blobs[digest]
	b.machines = append(b.machines, "node"+strings.TrimPrefix(host, "10.99.0.1"))
	return &blobWriter{ResponseWriter: w, hub: h, blob: b}
}

type blobWriter struct {
	http.ResponseWriter
	hub  *hub
	blob *blobTraffic
}

func (w *blobWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		w.hub.mu.Lock()
		b := *w.blob
		w.hub.mu.Unlock()

		if b.released != nil && b.bytes >= b.free {
			// If the connection is broken, the Write below reports it.
			_ = http.NewResponseController(w.ResponseWriter).Flush()
			select {
			case <-b.released:
			case <-time.After(100 * time.Millisecond):
			}
		}

		var n int
		n, err = w.ResponseWriter.Write(p[written:min(written+1<<10, len(p))])
		written += n

		w.hub.mu.Lock()
		w.blob.bytes += int64(n)
		w.hub.mu.Unlock()
	}
	return written, err
}
