package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/ports"
)

// imageSet describes count images, each of which has the given number of layers of layerSize bytes.
type imageSet struct{ count, layers, layerSize int }

// imageSets are what the cache benchmark transfers: many small images, and a few large ones.
var imageSets = []imageSet{
	{count: 100, layers: 5, layerSize: 256 << 10},
	{count: 8, layers: 3, layerSize: 32 << 20},
}

// proxyProgram returns the distribution registry, configured as a pull-through cache of the registry at url.
func proxyProgram(url string) program {
	p := distributionWith("proxy: {remoteurl: '" + url + "'}")
	p.name = "proxy"
	p.readOnly = true
	return p
}

// runCache compares Pier's pull-through cache with distribution's proxy mode. A second instance of distribution is the
// upstream of both.
func runCache(ctx context.Context, binary, dir string, rounds, divisor int) error {
	var claim ports.Claim
	defer claim.Release()

	origin, err := start(ctx, distributionProgram(), dir, &claim)
	if err != nil {
		return err
	}
	pier, err := start(ctx, pierProgram("pier", binary), dir, &claim)
	if err != nil {
		return err
	}
	proxy, err := start(ctx, proxyProgram(origin.url()), dir, &claim)
	if err != nil {
		return err
	}

	if _, err := pier.command(ctx, "", "upstream", "add", origin.url(), "--as", "hub"); err != nil {
		return err
	}

	b := cacheBenchmark{origin: origin, pier: pier, proxy: proxy}
	for round := range rounds {
		for i, set := range imageSets {
			push, pull := imageWork(set, divisor)
			if err := b.measure(fmt.Sprintf("round%d-%d", round, i), round, push, pull); err != nil {
				return err
			}
		}
	}

	b.againstProxy.print(pier.name, proxy.name)
	b.againstPushed.print("cached", "pushed")
	return passLargeLayer(ctx, binary, dir, &claim, 5e9/int64(divisor))
}

type cacheBenchmark struct {
	origin, pier, proxy *server

	// againstProxy compares the two caches. againstPushed compares pulls from Pier's warm cache with pulls of the same
	// images after they were pushed to Pier.
	againstProxy, againstPushed table
}

// measure pushes images to a new repository at the origin, and pulls them through cold and then warm caches.
func (b *cacheBenchmark) measure(repo string, round int, push, pull work) error {
	if _, err := push.run(repository{b.origin, repo}); err != nil {
		return err
	}

	mirrored := repository{b.pier, "hub/" + repo}
	proxied := repository{b.proxy, repo}
	if err := b.againstProxy.measure("cold: "+pull.name, pull, round, mirrored, proxied); err != nil {
		return err
	}

	warm := pull
	warm.count *= 10
	if err := b.againstProxy.measure("warm: "+pull.name, warm, round, mirrored, proxied); err != nil {
		return err
	}

	pushed := repository{b.pier, "own/" + repo}
	if _, err := push.run(pushed); err != nil {
		return err
	}
	return b.againstPushed.measure(pull.name, warm, round, mirrored, pushed)
}

// imageWork generates new images, and returns the work that pushes them and the work that pulls them by tag. The number
// of images is set.count divided by divisor.
func imageWork(set imageSet, divisor int) (push, pull work) {
	count := max(set.count/divisor, 1)

	var blobs [][]blob
	var manifests []blob
	for layers := range slices.Chunk(newLayers(count*set.layers, set.layerSize), set.layers) {
		parts := append([]blob{newConfig(rand.Text())}, layers...)
		blobs = append(blobs, parts)
		manifests = append(manifests, newManifest("", parts))
	}

	push = work{
		name:  "push",
		count: count,
		units: 1,
		do: func(r repository, i int) error {
			return r.pushImage(fmt.Sprint(i), manifests[i], blobs[i])
		},
	}
	pull = work{
		name:  fmt.Sprintf("%d × %d KiB, MB/s", set.layers, set.layerSize>>10),
		count: count,
		units: float64(set.layers*set.layerSize) / 1e6,
		do: func(r repository, i int) error {
			i %= count
			return r.pullImage(fmt.Sprint(i), manifests[i], blobs[i])
		},
	}
	return push, pull
}

// passLargeLayer pulls an all-zero layer of size bytes through the cache of a new node, and prints how long that took
// and the node's peak memory use.
func passLargeLayer(ctx context.Context, binary, dir string, claim *ports.Claim, size int64) error {
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		return err
	}
	defer func() { _ = zeros.Close() }()

	var layer blob
	layer.Size = size
	layer.Digest, err = digest.FromReader(bufio.NewReaderSize(io.LimitReader(zeros, size), 1<<20))
	if err != nil {
		return err
	}

	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			w.Header().Set("Content-Type", "application/octet-stream")
			http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(zeros, 0, size))
		}
	}))
	defer origin.Close()

	pier, err := start(ctx, pierProgram("large", binary), dir, claim)
	if err != nil {
		return err
	}
	if _, err := pier.command(ctx, "", "upstream", "add", origin.URL, "--as", "hub"); err != nil {
		return err
	}

	repo := repository{pier, "hub/model"}
	began := time.Now()
	if err := repo.pull(layer); err != nil {
		return err
	}

	peak, err := pier.peakMemory()
	fmt.Printf("\nA layer of %.1f GB passed in %.1f s. The node's peak memory was %d MB.\n",
		float64(size)/1e9, time.Since(began).Seconds(), peak/1e6)
	return err
}
