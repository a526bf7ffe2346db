//go:build e2e

package replication

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/process"
)

// BenchmarkAgainstSkopeo copies 200 images from Pier to an empty Distribution, with TLS and tokens. The images are in
// 10 repositories. All share two base layers, and each has one layer of its own.
func BenchmarkAgainstSkopeo(b *testing.B) {
	const repoCount, tagCount = 10, 20

	s := startSource(b, 1)
	base := []image.Blob{compressedLayer(20 << 20), compressedLayer(5 << 20)}
	for i := range repoCount * tagCount {
		img := imageWithLayers(append(slices.Clone(base), compressedLayer(200<<10))...)
		img.Repo = fmt.Sprint("team/app", i/tagCount)
		img.Tag = fmt.Sprint("v", i%tagCount)

		if i%tagCount > 0 {
			delete(img.Blobs, base[0].Digest)
			delete(img.Blobs, base[1].Digest)
		}
		s.push(img)
	}

	measure := func(command func(*destination) *exec.Cmd) time.Duration {
		d := startDestination(b, (*destination).startWithTokens)
		defer d.kill()

		cmd := command(d)
		start := time.Now()
		out, err := cmd.CombinedOutput()
		elapsed := time.Since(start)
		if err != nil {
			b.Fatalf("%s failed: %v\n%s", cmd.Path, err, out)
		}

		for i := range repoCount {
			repo := fmt.Sprint("team/app", i)
			from := s.repository(repo)
			to := d.repository(repo)

			if len(to.tags()) != tagCount || to.resolve("v7") != from.resolve("v7") {
				b.Fatalf("%s left the tags %q in %s, want %d with the same digests", cmd.Path, to.tags(), repo, tagCount)
			}
		}
		return elapsed
	}

	var ours, theirs time.Duration
	for b.Loop() {
		ours += measure(func(d *destination) *exec.Cmd { return s.command(exportArgs(d)...) })
		theirs += measure(func(d *destination) *exec.Cmd { return s.skopeoSync(d, repoCount) })
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ours.Seconds()/float64(b.N), "pier-s/op")
	b.ReportMetric(theirs.Seconds()/float64(b.N), "skopeo-s/op")
	b.ReportMetric(theirs.Seconds()/ours.Seconds(), "times-as-fast")
}

// skopeoSync returns one command that copies all repositories, so that Skopeo can reuse connections and mount layers.
func (s *source) skopeoSync(d *destination, repoCount int) *exec.Cmd {
	var list strings.Builder
	fmt.Fprintf(&list, "%s:\n  tls-verify: false\n  credentials: {username: replicator, password: %q}\n  images:\n",
		strings.TrimPrefix(s.Nodes[0].URL, "http://"), s.secrets["replicator"])
	for i := range repoCount {
		fmt.Fprintf(&list, "    team/app%d: []\n", i)
	}

	certs := filepath.Dir(d.write("ca.crt", d.ca.PEM()))
	return exec.Command("skopeo", "--insecure-policy", "sync", "--all", "--preserve-digests",
		"--src", "yaml", "--dest", "docker", "--dest-creds", user+":"+d.password, "--dest-cert-dir", certs,
		d.write("sync.yaml", list.String()), strings.TrimPrefix(d.url, "https://")+"/acme")
}

// compressedLayer returns random bytes that begin like a gzip file, so that Skopeo leaves them as they are.
func compressedLayer(size int) image.Blob {
	return image.NewBlob(v1.MediaTypeImageLayerGzip, append([]byte{0x1f, 0x8b, 8}, image.RandomBytes(size)...))
}

func imageWithLayers(layers ...image.Blob) harness.Image {
	config := image.RandomConfig()
	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layers...)}.Build()

	blobs := image.ByDigest(append(layers, config)...)
	return harness.Image{Blobs: blobs, Manifest: manifest.Body, Digest: manifest.Digest}
}

// BenchmarkMemoryForLargeLayer reports the most memory that the command has while it copies a layer of 2 GB.
func BenchmarkMemoryForLargeLayer(b *testing.B) {
	const size = 2_000_000_000
	content := func() io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), size) }

	d, err := digest.FromReader(content())
	must(b, err)

	s := startSource(b, 1)
	ci := s.as("ci", s.Nodes[0])
	ci.HTTP.Timeout = 0

	upload, err := ci.StartUpload("team/model")
	must(b, err)
	must(b, ci.FinishUpload(upload, d, ociclient.Sized{Reader: content(), Size: size}))

	img := imageWithLayers(image.Blob{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: size})
	delete(img.Blobs, d)
	img.Repo = "team/model"
	img.Tag = "v1"
	s.push(img)

	var peak int64
	for b.Loop() {
		to := startDestination(b, (*destination).startWithTokens)

		// With --follow, the process is still there after the copy, so the kernel can tell its peak.
		j := s.follow(to, s.Nodes[0])
		j.awaitOutput("acme/model:v1 added")

		used, err := process.ProcBytes(j.pid, "status", "VmHWM")
		must(b, err)
		j.kill()

		peak = max(peak, used)
		compare(s, to, img.Repo, exceptions{})
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(peak)/(1<<20), "peak-MiB")
}
