package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/ports"
)

// cachePrograms are Pier and distribution, each as a cache of the registry at a URL.
func cachePrograms(pier, url string) []program {
	all := programs(pier, "", 1)[:2]
	all[1].name, all[1].readOnly = "proxy", true
	all[1].start = strings.Replace(all[1].start, "version: 0.1,", "version: 0.1, proxy: {remoteurl: '"+url+"'},", 1)
	return all
}

// runCache compares pulls through Pier and through distribution's proxy mode. Another distribution is the upstream.
func runCache(ctx context.Context, pier, dir string, rounds, share int) error {
	var claim ports.Claim
	defer claim.Release()
	origin, err := start(ctx, programs(pier, "", 1)[1], dir, &claim)
	if err != nil {
		return err
	}
	var servers []*server
	for _, p := range cachePrograms(pier, origin.url()) {
		s, err := start(ctx, p, dir, &claim)
		if err != nil {
			return err
		}
		servers = append(servers, s)
	}
	if _, err := servers[0].command(ctx, "", "upstream", "add", origin.url(), "--as", "hub"); err != nil {
		return err
	}
	beside, pushed := make([]row, 4), make([]row, 2)
	for round := range rounds {
		for i, kind := range []struct{ count, layers, size int }{{100, 5, 256 << 10}, {8, 3, 32 << 20}} {
			name := fmt.Sprintf("round%d-%d", round, i)
			push, pull := imageWork(max(kind.count/share, 1), kind.layers, kind.size)
			copied, own := repository{servers[0], "hub/" + name}, repository{servers[0], "own/" + name}
			pair := []repository{copied, {servers[1], name}}
			warm := pull
			warm.count *= 10
			if _, err := push.run(repository{origin, name}); err != nil {
				return err
			}
			err := errors.Join(beside[2*i].add("cold: "+pull.name, pull, round, pair...),
				beside[2*i+1].add("warm: "+pull.name, warm, round, pair...))
			if err == nil {
				_, err = push.run(own)
			}
			if err := errors.Join(err, pushed[i].add(pull.name, warm, round, copied, own)); err != nil {
				return err
			}
		}
	}
	printTable(servers, beside)
	printTable([]*server{{program: program{name: "cached"}}, {program: program{name: "pushed"}}}, pushed)
	return passLargeLayer(ctx, pier, dir, &claim, 5e9/int64(share))
}

// imageWork returns the work that pushes new images, and the work that pulls them by their tags.
func imageWork(count, perImage, size int) (push, pull work) {
	layers := newLayers(count*perImage, size)
	blobs, manifests := make([][]blob, count), make([]blob, count)
	for i := range count {
		blobs[i] = append([]blob{newConfig(rand.Text())}, layers[i*perImage:][:perImage]...)
		manifests[i] = newManifest("", blobs[i])
	}
	push = work{"push", count, 1, func(r repository, i int) (err error) {
		for _, b := range blobs[i] {
			err = errors.Join(err, r.push(b))
		}
		return errors.Join(err, r.pushManifest(fmt.Sprint(i), manifests[i]))
	}}
	pull = work{fmt.Sprintf("%d × %d KiB, MB/s", perImage, size>>10), count, float64(perImage*size) / 1e6, nil}
	pull.do = func(r repository, i int) error {
		err := r.pullManifest(fmt.Sprint(i%count), manifests[i%count])
		for _, b := range blobs[i%count] {
			err = errors.Join(err, r.pull(b))
		}
		return err
	}
	return push, pull
}

// passLargeLayer pulls one layer of zeros through a new node, and prints the node's peak memory.
func passLargeLayer(ctx context.Context, pier, dir string, claim *ports.Claim, size int64) error {
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		return err
	}
	defer func() { _ = zeros.Close() }()
	layer := blob{}
	layer.Size = size
	if layer.Digest, err = digest.FromReader(bufio.NewReaderSize(io.LimitReader(zeros, size), 1<<20)); err != nil {
		return err
	}
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			w.Header().Set("Content-Type", "application/octet-stream")
			http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(zeros, 0, size))
		}
	}))
	defer origin.Close()
	p := programs(pier, "", 1)[0]
	p.name = "large"
	s, err := start(ctx, p, dir, claim)
	if err != nil {
		return err
	}
	if _, err := s.command(ctx, "", "upstream", "add", origin.URL, "--as", "hub"); err != nil {
		return err
	}
	began := time.Now()
	if err := (repository{s, "hub/model"}).pull(layer); err != nil {
		return err
	}
	peak, err := s.peakMemory()
	fmt.Printf("\nA layer of %.1f GB passed in %.1f s. The node's peak memory was %d MB.\n",
		float64(size)/1e9, time.Since(began).Seconds(), peak/1e6)
	return err
}
