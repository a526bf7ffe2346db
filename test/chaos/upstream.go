package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/upstream"
)

const (
	upstreamAddress = "10.99.0.1:5100"
	// cachedTags is the number of tags at the upstream. Each is in a repository of its own, so all nodes ask.
	cachedTags = 6
	// maxBackoff is how long Pier may leave an upstream alone after a failure.
	maxBackoff = 35 * time.Second
)

// cache is an upstream that moves its tags, fails and lies, and the record of what clients have pulled through it.
type cache struct {
	w        *workload
	registry upstream.Registry
	stop     func()
	change   sync.Mutex // held while the upstream must stay as it is

	mu        sync.Mutex
	published [cachedTags][]digest.Digest
	pulled    map[digest.Digest]*trackedImage // by checks; the upstream has deleted them
	outages   int
	pulls     int
}

func cachedRepo(tag int) string { return fmt.Sprint("r", tag) }

// startCache starts the upstream, and adds it to the cluster.
func startCache(w *workload) (*cache, error) {
	listener, err := net.Listen("tcp", upstreamAddress)
	if err != nil {
		return nil, err
	}
	c := &cache{w: w, pulled: map[digest.Digest]*trackedImage{}}
	for tag := range cachedTags {
		c.publish(tag)
	}
	server := &http.Server{Handler: &c.registry}
	ctx, cancel := context.WithCancel(w.cluster.ctx)
	var work sync.WaitGroup
	work.Go(func() { _ = server.Serve(listener) })
	work.Go(func() { c.run(ctx) })
	c.stop = func() {
		cancel()
		_ = server.Close()
		work.Wait()
		report("%d whole pulls through an upstream with %d outages", c.pulls, c.outages)
	}
	if _, err = w.pick().pier("upstream", "add", "http://"+upstreamAddress, "--as", "hub", "--fresh", "1s"); err != nil {
		c.stop()
	}
	return c, err
}

// publish moves a tag to a new image.
func (c *cache) publish(tag int) {
	blobs := []blob{c.w.randomBlob(), c.w.randomBlob(), newBlob(c.w.seed.Add(1), 300_000+rand.IntN(300_000))}
	data := map[digest.Digest][]byte{}
	for _, b := range blobs {
		data[b.digest] = content(b.seed, b.size)
	}
	body := manifestOf("cached", blobs...)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.published[tag] = append(c.published[tag], digest.FromBytes(body))
	c.registry.Put(cachedRepo(tag), "latest", body, data)
}

// run moves a tag every two seconds, and begins or ends an outage now and then.
func (c *cache) run(ctx context.Context) {
	garbage := func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { _, _ = w.Write(content(1, 1<<20)) }
	hangUp := func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }
	outages := []upstream.Fault{
		upstream.Status(429, "Retry-After", "3"), upstream.Status(503, "Retry-After", "1"), upstream.Status(404),
		upstream.Silence, hangUp, upstream.Only(garbage, "GET"), upstream.Only(garbage, "GET", "/blobs/"),
	}
	for down := false; ctx.Err() == nil; c.w.cluster.pause(2 * time.Second) {
		c.change.Lock()
		c.publish(rand.IntN(cachedTags))
		if down && rand.IntN(2) == 0 {
			c.registry.Fail(nil)
			down = false
		} else if !down && rand.IntN(10) == 0 {
			c.registry.Fail(outages[rand.IntN(len(outages))])
			down = true
			c.outages++
		}
		c.change.Unlock()
	}
}

// pull pulls a tag, and returns its image if all of it has arrived. Whatever the fault, no node may serve other bytes,
// pass on a 429, or forget a tag that it has served.
func (c *cache) pull(x *node, tag int) *trackedImage {
	w, repo := c.w, "hub/"+cachedRepo(tag)
	c.mu.Lock()
	known := slices.ContainsFunc(c.published[tag], func(d digest.Digest) bool { return c.pulled[d] != nil })
	c.mu.Unlock()
	a := x.getManifest(pushTimeout, repo, "latest")
	w.record("cached tag", a)
	if a.hasStatus(429) || known && a.hasStatus(404) {
		w.violate("%s answers %s for the cached tag of %s", x.Name, a, repo)
	}
	if !a.hasStatus(200) {
		return nil
	}
	img := &trackedImage{repo: repo, digest: digest.FromBytes(a.body), acknowledged: true}
	c.mu.Lock()
	published := slices.Contains(c.published[tag], img.digest)
	c.mu.Unlock()
	var m v1.Manifest
	if !published || json.Unmarshal(a.body, &m) != nil {
		w.violate("%s serves a manifest for %s that the upstream never had: %s", x.Name, repo, a)
		return nil
	}
	for _, layer := range append(m.Layers, m.Config) {
		a := x.getBlob(2*requestTimeout, repo, layer.Digest)
		if w.record("cached blob", a); a.hasStatus(429) || a.hasStatus(200) && !a.serves(layer.Digest) {
			w.violate("%s answers %s for the cached blob %s", x.Name, a, layer.Digest)
		}
		if !a.hasStatus(200) {
			return nil
		}
		img.blobs = append(img.blobs, blob{digest: layer.Digest})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pulls++
	return img
}

// check runs while the cluster is whole and the clients rest. With the upstream up, each tag must arrive. With the
// upstream down, all nodes must serve all that this and earlier checks have pulled.
func (c *cache) check() {
	c.change.Lock()
	defer c.change.Unlock()
	w := c.w
	c.registry.Fail(nil)
	for tag, began := 0, time.Now(); tag < cachedTags && w.cluster.ctx.Err() == nil; {
		if img := c.pull(w.pick(), tag); img != nil && img.digest == c.published[tag][len(c.published[tag])-1] {
			c.pulled[img.digest] = img
			c.registry.Delete(cachedRepo(tag), img.digest.String()) // so not even a full disk may evict it
			c.publish(tag)
			tag++
		} else if w.cluster.pause(300 * time.Millisecond); time.Since(began) > maxBackoff+requestTimeout {
			w.violate("the newest image of hub/%s doesn't arrive, although the upstream answers", cachedRepo(tag))
			return
		}
	}
	if !w.converge(convergeTimeout) {
		return
	}
	c.registry.Fail(upstream.Status(503, "Retry-After", "1"))
	defer c.registry.Fail(nil)
	for _, x := range w.cluster.nodes {
		for tag := range cachedTags {
			if c.pull(x, tag) == nil {
				w.violate("LOST: without the upstream, %s can't serve hub/%s", x.Name, cachedRepo(tag))
			}
		}
	}
	for _, img := range c.pulled {
		w.checkImage(img, true)
	}
	report("%d cached images are there without the upstream", len(c.pulled))
}
