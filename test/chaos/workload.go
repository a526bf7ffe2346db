package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/test/kit/tagmodel"
)

// trackedImage is a pushed image, together with what the clients know about its fate. workload.mu guards its flags.
type trackedImage struct {
	repo, tag string
	digest    digest.Digest
	// blobs holds the configuration and the layers.
	blobs []blob

	// acknowledged is set once the push of the manifest has succeeded.
	acknowledged bool
	// replaced is set once a later push to the same tag has succeeded.
	replaced bool
	// deleting is set once a client has begun to delete the image, or a tag that may point at it. From then on, the image
	// may or may not exist.
	deleting bool
	// deleted is set once the manifest has been deleted. blobsDeleted is set once all the blobs have been deleted.
	deleted      bool
	blobsDeleted bool
	// shared is set if another image uses one of the blobs too.
	shared bool
	// blobsIndeterminate is set if a failed upload of one of the blobs may still take effect at any time.
	blobsIndeterminate bool
	// checked is set once checkImage has examined the image.
	checked bool
}

// mustExist reports whether the cluster is obliged to serve the image.
func (img *trackedImage) mustExist() bool { return img.acknowledged && !img.deleting }

// workload runs the clients, and records the responses that they get, so that the cluster can be checked against them.
type workload struct {
	cluster  *cluster
	began    time.Time
	requests atomic.Int64
	// seed is a counter that makes blobs, manifests and tags unique.
	seed atomic.Uint64
	// Each client operation holds a read lock on clientGate, so taking the write lock pauses all clients.
	clientGate sync.RWMutex
	// cache is nil if the cluster has no upstream.
	cache *cache
	// volume, unless it is nil, limits the bytes per second of all but the smallest blobs.
	volume *rate.Limiter
	// largeImages counts the finished large uploads. It needs no lock, because only faults use it.
	largeImages int
	// abandoned counts the clients that have gone on after abandoning a request; see late.go.
	abandoned atomic.Int64
	// revocations counts the revocations that were checked on all nodes; see revocations.go.
	revocations atomic.Int64

	mu sync.Mutex
	// images holds the images that the clients have pushed. kept holds those that faults have pushed, which are never
	// deleted and whose tags have no history.
	images []*trackedImage
	kept   []*trackedImage
	// histories is keyed by "REPOSITORY:TAG".
	histories map[string]*history
	// generation counts how often the tag in each "REPOSITORY/SLOT" has been replaced by a new tag; see pickTag.
	generation map[string]int
	// deletions counts, for each tag, the deletions that may still take effect.
	deletions map[*history]int

	violations []string
	// kinds counts the violations by their format string, and failures counts the failed requests by their message.
	kinds    map[string]int
	failures map[string]int
}

const (
	repositories = 4
	// tagsInUse is the number of tags in each repository that the clients work on at any time.
	tagsInUse = 4
	// maxHistory is the number of operations after which a tag is retired, because longer histories take too long to
	// check.
	maxHistory = 250
)

func newWorkload(c *cluster) *workload {
	return &workload{
		cluster:    c,
		began:      time.Now(),
		histories:  map[string]*history{},
		generation: map[string]int{},
		deletions:  map[*history]int{},
		kinds:      map[string]int{},
		failures:   map[string]int{},
	}
}

// violate records and prints a broken promise. After five violations with the same format string, or once the run is
// interrupted, it only counts them.
func (w *workload) violate(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.kinds[format]++
	if w.kinds[format] > 5 || w.cluster.ctx.Err() != nil {
		return
	}

	violation := fmt.Sprintf(format, args...)
	w.violations = append(w.violations, violation)
	report("VIOLATION %s", violation)
}

// now returns the nanoseconds since the start of the run.
func (w *workload) now() int64 { return int64(time.Since(w.began)) }

// pick returns a random node, which may be down.
func (w *workload) pick() *node { return oneOf(w.cluster.nodes) }

func repoName(i int) string { return fmt.Sprintf("chaos/r%d", i) }

// pickTag returns the history of a random active tag. Each repository has tagsInUse slots, whose tags are named
// tSLOT.GENERATION. When a tag's history is full, its slot moves on to the next generation.
func (w *workload) pickTag() *history {
	repo := repoName(rand.IntN(repositories))
	slot := rand.IntN(tagsInUse)
	key := fmt.Sprint(repo, "/", slot)

	w.mu.Lock()
	defer w.mu.Unlock()

	for {
		tag := fmt.Sprintf("t%d.%d", slot, w.generation[key])
		h := w.histories[repo+":"+tag]
		if h == nil {
			h = &history{repo: repo, tag: tag}
			w.histories[repo+":"+tag] = h
		}

		if h.usable() {
			return h
		}
		w.generation[key]++
	}
}

// underLoad calls do while n clients send random requests. It returns after the clients have finished their last
// operations.
func (w *workload) underLoad(n int, do func()) {
	ctx, stop := context.WithCancel(w.cluster.ctx)

	var clients sync.WaitGroup
	for range n {
		clients.Go(func() {
			for ctx.Err() == nil {
				w.step()
			}
		})
	}

	do()
	stop()
	clients.Wait()
}

// step performs one random client operation.
func (w *workload) step() {
	w.clientGate.RLock()
	defer w.clientGate.RUnlock()

	if w.cache != nil && rand.IntN(10) == 0 {
		w.cache.pull(w.pick(), rand.IntN(cachedTags))
		return
	}

	switch percent := rand.IntN(100); {
	case percent < 40:
		w.push()
	case percent < 80:
		w.readTag(w.pick(), w.pickTag())
	case percent < 92:
		w.readDigest()
	case percent < 95:
		w.deleteTag()
	case percent < 98:
		w.deleteManifest()
	default:
		w.deleteImage()
	}
}

// record counts a request and its failure, if any, for the summary. A 500 is always a violation, whatever faults are
// active.
func (w *workload) record(action string, resp response) {
	w.requests.Add(1)
	if resp.err == nil && resp.code < 400 {
		return
	}

	message := resp.String()
	if resp.err != nil {
		// A dead node refuses connections instantly, so without a pause the clients would spin.
		w.cluster.pause(20 * time.Millisecond)
		// Keep only the root cause, so that the same error for different URLs is counted together.
		message = message[strings.LastIndex(message, ": ")+1:]
	}

	w.mu.Lock()
	w.failures[fmt.Sprintf("%s: %.110s", action, message)]++
	w.mu.Unlock()

	if resp.hasStatus(500) {
		w.violate("a request (%s) failed with an internal error: %s", action, resp)
	}
}

// randomBlob returns a new blob of between about 0.5 and 128 KiB.
func (w *workload) randomBlob() blob {
	size := 1024 << rand.IntN(8)
	if w.volume != nil && !w.volume.AllowN(time.Now(), size) {
		size = 1024
	}

	return newBlob(w.seed.Add(1), size-rand.IntN(500))
}

// uniqueManifest is like manifestOf, but no two calls return the same manifest.
func (w *workload) uniqueManifest(blobs ...blob) []byte {
	return manifestOf(fmt.Sprint(w.seed.Add(1)), blobs...)
}

// push pushes a new image to a random tag.
func (w *workload) push() {
	h := w.pickTag()
	img := &trackedImage{repo: h.repo, tag: h.tag}
	if !w.pushBlobs(img) {
		return
	}

	manifest := w.uniqueManifest(img.blobs...)
	img.digest = digest.FromBytes(manifest)

	w.mu.Lock()
	predecessors := slices.DeleteFunc(w.imagesOf(h), func(old *trackedImage) bool { return !old.acknowledged })
	img.deleting = w.deletions[h] > 0
	w.images = append(w.images, img)
	w.mu.Unlock()

	op := h.begin(w.now(), tagmodel.Push, img.digest.String())
	resp := w.pick().putManifest(h.repo, h.tag, manifest)
	w.record("manifest", resp)

	switch {
	case resp.hasStatus(201):
		w.mu.Lock()
		img.acknowledged = true
		for _, old := range predecessors {
			old.replaced = true
		}
		w.mu.Unlock()
		h.end(op, w.now(), "")
	case resp.indeterminate():
		h.endIndeterminate(op, w.now())
	default:
		h.discard(op)
	}
}

// pushBlobs chooses the blobs of a new image, pushes them, and reports whether that succeeded. One in four images
// reuses a layer of an existing image.
func (w *workload) pushBlobs(img *trackedImage) bool {
	if base := w.pickPresent(); base != nil && rand.IntN(4) == 0 {
		return w.pushSharedBlobs(img, base)
	}

	img.blobs = []blob{w.randomBlob(), w.randomBlob(), w.randomBlob()}
	for _, b := range img.blobs {
		if !w.uploadWithRetries(img, b) {
			return false
		}
	}
	return true
}

// pushSharedBlobs gives img a new configuration and the first layer of base. It tries to mount the layer, and uploads
// it if the node declines.
func (w *workload) pushSharedBlobs(img, base *trackedImage) bool {
	w.mu.Lock()
	base.shared = true
	img.shared = true
	w.mu.Unlock()

	layer := base.blobs[1]
	mount := w.pick().mountBlob(img.repo, base.repo, layer)
	w.record("mount", mount)
	if mount.indeterminate() {
		return false
	}

	config := w.randomBlob()
	img.blobs = []blob{config, layer}
	if !w.uploadWithRetries(img, config) {
		return false
	}

	if mount.hasStatus(201) {
		return true
	}
	return w.uploadWithRetries(img, layer)
}

// uploadWithRetries makes up to three attempts to upload a blob, as real clients do, and reports whether one succeeded.
func (w *workload) uploadWithRetries(img *trackedImage, b blob) bool {
	for range 3 {
		resp := upload(w.pick, img.repo, b)
		w.record("upload", resp)
		if resp.hasStatus(201) {
			return true
		}

		if resp.indeterminate() {
			img.blobsIndeterminate = true
		}
	}
	return false
}

// pickPresent returns a random image that must exist, or nil if it doesn't find one in a few attempts.
func (w *workload) pickPresent() *trackedImage {
	w.mu.Lock()
	defer w.mu.Unlock()

	for range min(20, len(w.images)) {
		if img := oneOf(w.images); img.mustExist() {
			return img
		}
	}
	return nil
}

// readTag resolves a tag at a node, and adds the result to the tag's history. It returns false if the request fails.
func (w *workload) readTag(x *node, h *history) bool {
	op := h.begin(w.now(), tagmodel.Read, "")
	resp := x.getManifest(requestTimeout, h.repo, h.tag)
	w.record("read", resp)

	actual := digest.FromBytes(resp.body).String()
	claimed := resp.header.Get("Docker-Content-Digest")
	if resp.hasStatus(200) && actual != claimed {
		w.violate("%s serves %s:%s with the digest %s, but its header says %s", x.Name, h.repo, h.tag, actual, claimed)
	}

	switch {
	case resp.hasStatus(200):
		h.end(op, w.now(), actual)
		return true
	case resp.hasStatus(404):
		h.end(op, w.now(), "")
		return true
	}

	h.discard(op)
	return false
}

// readDigest pulls the manifest and one blob of an image that must exist, each by digest and from a random node.
func (w *workload) readDigest() {
	img := w.pickPresent()
	if img == nil {
		return
	}

	x := w.pick()
	resp := x.getManifest(requestTimeout, img.repo, img.digest.String())
	w.record("manifest by digest", resp)
	w.checkResponse(x, img, img.digest, resp)

	b := oneOf(img.blobs)
	x = w.pick()
	resp = x.getBlob(2*requestTimeout, img.repo, b.digest)
	w.record("blob", resp)
	w.checkResponse(x, img, b.digest, resp)
}

// checkResponse checks a node's response to a request for the manifest or blob d of an acknowledged image. During a
// fault the node may be unavailable, but it must never serve wrong bytes, nor respond with 404 unless the image is
// being deleted.
func (w *workload) checkResponse(x *node, img *trackedImage, d digest.Digest, resp response) {
	deleting := w.isDeleting(img)

	switch {
	case resp.hasStatus(200) && !resp.serves(d):
		w.violate("%s serves wrong bytes as %s of %s: %d bytes", x.Name, d, img.repo, len(resp.body))
	case resp.hasStatus(404) && !deleting:
		w.violate("%s can't find %s in %s, although its push was acknowledged: %s", x.Name, d, img.repo, resp)
	}
}

func (w *workload) isDeleting(img *trackedImage) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	return img.deleting
}

// imagesOf returns the images that a tag may currently point at. The caller must hold w.mu.
func (w *workload) imagesOf(h *history) []*trackedImage {
	return slices.DeleteFunc(slices.Clone(w.images), func(img *trackedImage) bool {
		return img.replaced || img.tag != h.tag || img.repo != h.repo
	})
}

// deleteTag moves a random tag to the trash. Emptying the trash later removes the tag's image too, so every image that
// the tag may point at is marked as being deleted.
func (w *workload) deleteTag() {
	h := w.pickTag()

	w.mu.Lock()
	w.deletions[h]++
	for _, img := range w.imagesOf(h) {
		img.deleting = true
	}
	w.mu.Unlock()

	op := h.begin(w.now(), tagmodel.Delete, "")
	resp := w.pick().delete(h.repo, "manifests/"+h.tag)
	w.record("delete tag", resp)

	switch {
	case resp.hasStatus(202):
		h.end(op, w.now(), "was there")
	case resp.hasStatus(404):
		h.end(op, w.now(), "")
	case resp.indeterminate():
		h.endIndeterminate(op, w.now())
		return // The deletion stays counted, because it may still hit an image that is pushed later.
	default:
		h.discard(op)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.deletions[h]--
}

// deleteManifest deletes the manifest of a random image by digest. It returns the image if that succeeded, and nil
// otherwise.
func (w *workload) deleteManifest() *trackedImage {
	img := w.pickPresent()
	if img == nil {
		return nil
	}

	w.mu.Lock()
	alreadyDeleting := img.deleting
	img.deleting = true
	h := w.histories[img.repo+":"+img.tag]
	w.mu.Unlock()
	if alreadyDeleting {
		return nil
	}

	op := h.begin(w.now(), tagmodel.DeleteManifest, img.digest.String())
	resp := w.pick().delete(img.repo, "manifests/"+img.digest.String())
	w.record("delete manifest", resp)

	if resp.hasStatus(404) {
		w.violate("%s of %s was acknowledged, but wasn't found when a client deleted it: %s", img.digest, img.repo, resp)
	}
	if !resp.hasStatus(202) {
		h.endIndeterminate(op, w.now())
		return nil
	}
	h.end(op, w.now(), "")

	w.mu.Lock()
	defer w.mu.Unlock()
	img.deleted = true
	return img
}

// deleteImage deletes the manifest of a random image, and then its blobs. It leaves the blobs alone if another image
// uses them, or if a delayed upload could bring one back.
func (w *workload) deleteImage() {
	img := w.deleteManifest()
	if img == nil {
		return
	}

	w.mu.Lock()
	keepBlobs := img.shared || img.blobsIndeterminate
	w.mu.Unlock()
	if keepBlobs {
		return
	}

	for _, b := range img.blobs {
		resp := w.pick().delete(img.repo, "blobs/"+b.digest.String())
		w.record("delete blob", resp)
		if !resp.hasStatus(202) {
			return
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	img.blobsDeleted = true
}

// summary prints the 20 most frequent request failures, and the number of violations of each kind.
func (w *workload) summary() {
	report("%d requests, %d revocations during faults", w.requests.Load(), w.revocations.Load())

	byFrequency := slices.SortedFunc(maps.Keys(w.failures), func(a, b string) int { return w.failures[b] - w.failures[a] })
	for _, failure := range byFrequency[:min(len(byFrequency), 20)] {
		report("%5d × %s", w.failures[failure], failure)
	}

	report("%d violations", len(w.violations))
	for kind, count := range w.kinds {
		report("%5d × %.80s", count, kind)
	}
}
