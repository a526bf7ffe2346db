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
	// cachedTags is the number of tags at the upstream. Each is in its own repository, so that the requests to the
	// upstream are spread over all nodes.
	cachedTags = 6
	// maxBackoff is how long Pier may back off from an upstream after a failure.
	maxBackoff = 35 * time.Second
)

// cache tests the pull-through cache. It runs an upstream registry that moves its tags, fails and serves garbage, and
// records what clients have pulled through Pier.
type cache struct {
	w        *workload
	registry upstream.Registry
	stop     func()
	// change is held by cache.steady, so that cache.run can't move tags or start an outage.
	change sync.Mutex

	mu sync.Mutex
	// published holds every digest that each tag has had at the upstream, oldest first.
	published [cachedTags][]digest.Digest
	// pulled holds the images that check has pulled and then deleted from the upstream. Pier must keep them.
	pulled  map[digest.Digest]*trackedImage
	outages int
	pulls   int
}

func cachedRepo(tag int) string { return fmt.Sprint("r", tag) }

// startCache starts the upstream registry, and adds it to the cluster under the name "hub".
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
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(listener) })
	running.Go(func() { c.run(ctx) })

	c.stop = func() {
		cancel()
		_ = server.Close()
		running.Wait()
		report("%d complete pulls through an upstream with %d outages", c.pulls, c.outages)
	}

	if _, err := w.pick().pier("upstream", "add", "http://"+upstreamAddress, "--as", "hub", "--fresh", "1s"); err != nil {
		c.stop()
		return nil, err
	}
	return c, nil
}

// publish points a tag at a new image in the upstream.
func (c *cache) publish(tag int) {
	blobs := []blob{c.w.randomBlob(), c.w.randomBlob(), newBlob(c.w.seed.Add(1), 300_000+rand.IntN(300_000))}
	contents := map[digest.Digest][]byte{}
	for _, b := range blobs {
		contents[b.digest] = content(b.seed, b.size)
	}
	manifest := manifestOf("cached", blobs...)

	c.mu.Lock()
	defer c.mu.Unlock()

	c.published[tag] = append(c.published[tag], digest.FromBytes(manifest))
	c.registry.Put(cachedRepo(tag), "latest", manifest, contents)
}

// run moves a random tag every two seconds, and occasionally starts or ends an outage of the upstream.
func (c *cache) run(ctx context.Context) {
	garbage := func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { _, _ = w.Write(content(1, 1<<20)) }
	hangUp := func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }
	outages := []upstream.Fault{
		upstream.Status(429, "Retry-After", "3"),
		upstream.Status(503, "Retry-After", "1"),
		upstream.Status(404),
		upstream.Silence,
		hangUp,
		upstream.Only(garbage, "GET"),
		upstream.Only(garbage, "GET", "/blobs/"),
	}

	down := false
	for ctx.Err() == nil {
		c.change.Lock()
		c.publish(rand.IntN(cachedTags))
		switch {
		case down && rand.IntN(2) == 0:
			c.registry.Fail(nil)
			down = false
		case !down && rand.IntN(10) == 0:
			c.registry.Fail(oneOf(outages))
			down = true
			c.outages++
		}
		c.change.Unlock()

		c.w.cluster.pause(2 * time.Second)
	}
}

// steady ends the upstream's outage, and keeps it from failing or moving tags until resume is called.
func (c *cache) steady() (resume func()) {
	c.change.Lock()
	c.registry.Fail(nil)
	return c.change.Unlock
}

// pull pulls a tag through a node, and returns its image, or nil if any request fails. Whatever faults are active, the
// node must never serve wrong bytes, pass on the upstream's 429, or forget a tag that is already cached.
func (c *cache) pull(x *node, tag int) *trackedImage {
	repo := "hub/" + cachedRepo(tag)

	c.mu.Lock()
	isCached := slices.ContainsFunc(c.published[tag], func(d digest.Digest) bool { return c.pulled[d] != nil })
	c.mu.Unlock()

	resp := x.getManifest(pushTimeout, repo, "latest")
	c.w.record("cached tag", resp)

	forgotten := isCached && resp.hasStatus(404)
	if forgotten || resp.hasStatus(429) {
		c.w.violate("%s responds with %s for the cached tag of %s, want the cached manifest", x.Name, resp, repo)
	}
	if !resp.hasStatus(200) {
		return nil
	}

	img := &trackedImage{repo: repo, digest: digest.FromBytes(resp.body), acknowledged: true}
	c.mu.Lock()
	wasPublished := slices.Contains(c.published[tag], img.digest)
	c.mu.Unlock()

	var manifest v1.Manifest
	if err := json.Unmarshal(resp.body, &manifest); err != nil || !wasPublished {
		c.w.violate("%s serves a manifest for %s that the upstream never had: %s", x.Name, repo, resp)
		return nil
	}

	for _, descriptor := range append(manifest.Layers, manifest.Config) {
		if !c.pullBlob(x, repo, descriptor.Digest) {
			return nil
		}
		img.blobs = append(img.blobs, blob{digest: descriptor.Digest})
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.pulls++
	return img
}

// pullBlob pulls and verifies a blob of a mirrored repository, and reports whether the request succeeded.
func (c *cache) pullBlob(x *node, repo string, d digest.Digest) bool {
	resp := x.getBlob(2*requestTimeout, repo, d)
	c.w.record("cached blob", resp)

	wrongBytes := resp.hasStatus(200) && !resp.serves(d)
	if wrongBytes || resp.hasStatus(429) {
		c.w.violate("%s responds with %s for the cached blob %s, want neither wrong bytes nor a 429", x.Name, resp, d)
	}
	return resp.hasStatus(200)
}

// check first verifies that the newest image of each tag can be pulled while the upstream works. It then takes the
// upstream down, and verifies that every node still serves what this and earlier checks have pulled. The cluster must
// be healthy, and no clients may be running.
func (c *cache) check() {
	resume := c.steady()
	defer resume()

	deadline := time.Now().Add(maxBackoff + requestTimeout)
	for tag := range cachedTags {
		img := c.pullNewest(tag, deadline)
		if img == nil {
			return
		}

		// Once the upstream no longer has the image, Pier must not evict it, not even from a full disk.
		c.pulled[img.digest] = img
		c.registry.Delete(cachedRepo(tag), img.digest.String())
		c.publish(tag)
	}

	if c.w.converge(convergeTimeout) {
		c.checkWithoutUpstream()
	}
}

// pullNewest pulls a tag until it gets the upstream's current image. It returns nil if the run is interrupted or the
// deadline passes, and records a violation in the latter case.
func (c *cache) pullNewest(tag int, deadline time.Time) *trackedImage {
	newest := c.published[tag][len(c.published[tag])-1]

	for c.w.cluster.ctx.Err() == nil {
		img := c.pull(c.w.pick(), tag)
		if img != nil && img.digest == newest {
			return img
		}

		c.w.cluster.pause(300 * time.Millisecond)
		if time.Now().After(deadline) {
			c.w.violate("the newest image of hub/%s can't be pulled, although the upstream is up", cachedRepo(tag))
			break
		}
	}
	return nil
}

func (c *cache) checkWithoutUpstream() {
	c.registry.Fail(upstream.Status(503, "Retry-After", "1"))
	defer c.registry.Fail(nil)

	for _, x := range c.w.cluster.nodes {
		for tag := range cachedTags {
			if c.pull(x, tag) == nil {
				c.w.violate("LOST: without the upstream, %s can't serve hub/%s", x.Name, cachedRepo(tag))
			}
		}
	}

	for _, img := range c.pulled {
		c.w.checkImage(img, true)
	}
	report("%d cached images are served without the upstream", len(c.pulled))
}
