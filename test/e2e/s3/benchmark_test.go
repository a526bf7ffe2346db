//go:build e2e

package s3

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/test/kit/harness"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const distributionConfig = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
http: {addr: %q}
storage:
  cache: {blobdescriptor: inmemory}
  redirect: {disable: true}
  s3: {regionendpoint: %q, region: %q, bucket: %q, rootdirectory: /distribution, forcepathstyle: true}
`

// contender is one of the registries that the benchmark compares. It keeps its layers in Ceph.
type contender struct {
	client *harness.Client
	pid    func() int
	// settle waits for the background uploads, and emptyCache removes the blobs from the local disk.
	settle, emptyCache func()
}

// cost holds the resources that a registry has used for an operation. All fields but duration include background work.
type cost struct {
	duration, cpu    time.Duration
	requests, memory int64
}

// BenchmarkBesideDistribution compares the costs of one Pier node with those of the distribution registry on S3. It
// measures each operation once, and a ratio below 1 means that Pier costs less. It pushes with two different clients,
// because distribution's costs depend on the client.
func BenchmarkBesideDistribution(b *testing.B) {
	b.Run("monolithic", func(b *testing.B) { compareCosts(b, pushAtOnce) })
	b.Run("crane", func(b *testing.B) {
		compareCosts(b, func(c *harness.Client, image harness.Image) error { return pushWithCrane(b, c, image) })
	})
}

func compareCosts(b *testing.B, push func(*harness.Client, harness.Image) error) {
	s := &site{ceph: startCeph(b)}

	var requests atomic.Int64
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.httpAddress})
	counter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		proxy.ServeHTTP(w, r)
	}))
	defer counter.Close()

	pier, distribution := s.startPier(counter.URL), s.startDistribution(counter.URL)
	compare := func(name string, work func(*harness.Client, harness.Image) error, image harness.Image) {
		ours, theirs := s.measure(pier, &requests, work, image), s.measure(distribution, &requests, work, image)
		b.Logf("%-22s requests %d and %d; ratios: time %.2f, CPU time %.2f, peak memory %.2f", name,
			ours.requests, theirs.requests, ours.duration.Seconds()/theirs.duration.Seconds(),
			ours.cpu.Seconds()/theirs.cpu.Seconds(), float64(ours.memory)/float64(theirs.memory))
	}

	small := harness.NewImage("small", "1", slices.Repeat([]int{1 << 20}, 5)...)
	large := harness.NewImage("large", "1", slices.Repeat([]int{32 << 20}, 8)...)

	compare("push 5 × 1 MiB", push, small)
	compare("push 8 × 32 MiB", push, large)
	compare("push 100 MiB", push, harness.NewImage("huge", "1", 100<<20))

	pier.emptyCache()
	for _, cache := range []string{"cold", "cached"} {
		compare("pull 5 × 1 MiB "+cache, pullBlobs, small)
		compare("pull 8 × 32 MiB "+cache, pullBlobs, large)
	}
}

// pushAtOnce uploads four blobs at a time, as crane does.
func pushAtOnce(c *harness.Client, image harness.Image) error {
	var uploads errgroup.Group
	uploads.SetLimit(4)
	for d, blob := range image.Blobs {
		uploads.Go(func() error { return c.PushBlob(image.Repo, d, blob) })
	}
	return errors.Join(uploads.Wait(), c.PushManifests(image))
}

func pushWithCrane(b *testing.B, c *harness.Client, image harness.Image) error {
	manifest := image.Digest
	index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d}]}`,
		"application/vnd.oci.image.manifest.v1+json", manifest, len(image.Manifest))

	layout := fstest.MapFS{"index.json": {Data: index}, "blobs/sha256/" + manifest.Encoded(): {Data: image.Manifest}}
	for d, blob := range image.Blobs {
		layout["blobs/sha256/"+d.Encoded()] = &fstest.MapFile{Data: blob}
	}

	dir := b.TempDir()
	if err := os.CopyFS(dir, layout); err != nil {
		return err
	}

	name := strings.TrimPrefix(c.BaseURL(), "http://") + "/" + image.Repo + ":" + image.Tag
	if output, err := exec.Command("../../../.build/bin/crane", "push", dir, name).CombinedOutput(); err != nil {
		return fmt.Errorf("crane push failed: %w: %s", err, output)
	}
	return nil
}

func pullBlobs(c *harness.Client, image harness.Image) error {
	for d := range image.Blobs {
		if _, _, err := c.Want(http.StatusOK, "GET", "/v2/"+image.Repo+"/blobs/"+d.String(), nil); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) measure(
	c contender, requests *atomic.Int64, work func(*harness.Client, harness.Image) error, image harness.Image,
) cost {
	requests.Store(0)
	before, beforeErr := process.CPUTime(c.pid())

	began := time.Now()
	s.must(work(c.client, image))
	duration := time.Since(began)
	c.settle()

	after, afterErr := process.CPUTime(c.pid())
	memory, memoryErr := process.ProcBytes(c.pid(), "status", "VmHWM")
	s.must(errors.Join(beforeErr, afterErr, memoryErr))
	return cost{duration: duration, cpu: after - before, requests: requests.Load(), memory: memory}
}

func (s *site) startPier(endpoint string) contender {
	s.startNodes(1)
	node := s.nodes[0]
	s.pier("storage", "bucket", "set", layersURL, "--endpoint", endpoint, "--in-clear")
	s.pier("storage", "bucket", "sync")

	settle := func() {
		// Wait until the node's process is idle. Right after a push, the metric of pending uploads may not count the new
		// blobs yet, and right after a start, the leader still has to write to the bucket.
		_, err := process.WaitIdle(s.t.Context(), node.PID(), 3*time.Second)
		s.must(err)

		wait.Until(s.t, stepTimeout, "the uploads end", func() error {
			body, _, err := clientOf(node).Want(http.StatusOK, "GET", "/metrics", nil)
			s.must(err)

			if !strings.Contains(string(body), "pier_bucket_waiting_bytes 0\n") {
				return errors.New("blobs are waiting")
			}
			return nil
		})
	}

	emptyCache := func() {
		s.must(node.Stop())
		s.must(os.RemoveAll(filepath.Join(node.DataDir, "blobs")))
		s.must(node.Start())
		s.must(node.WaitReady(s.t.Context()))
		settle()
	}

	// Scrape the metrics once before measuring, because the first scrape runs diagnostic checks that send two S3 requests.
	settle()
	return contender{client: clientOf(node), pid: node.PID, settle: settle, emptyCache: emptyCache}
}

func (s *site) startDistribution(endpoint string) contender {
	address := ports.Address(s.t)
	s.writeFile("distribution.yaml", fmt.Sprintf(distributionConfig, address, endpoint, region, bucket))

	s.t.Setenv("OTEL_TRACES_EXPORTER", "none")
	server := s.startDaemon("../../../.build/bin/registry", "serve", s.path("distribution.yaml"))

	registry := clientOf(&process.Node{Name: "distribution", URL: "http://" + address})
	wait.Until(s.t, stepTimeout, "distribution starts", func() error {
		_, _, err := registry.Want(http.StatusOK, "GET", "/v2/", nil)
		return err
	})
	return contender{client: registry, pid: func() int { return server.Pid }, settle: func() {}}
}
