package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
)

// trackedImage is a push and what its client knows of it. The workload's lock guards the flags.
type trackedImage struct {
	repo, tag string
	digest    digest.Digest
	blobs     []blob

	acknowledged       bool // the manifest's PUT was answered with 201
	replaced           bool // a later push to its tag was acknowledged
	deleting           bool // a client has begun to delete it, or the tag that may point at it; so it may be there or not
	deleted            bool // its deletion was answered with 202
	blobsDeleted       bool // and that of its blobs, which no other image uses
	shared             bool // its blobs are in other images too
	blobsIndeterminate bool // a request about a blob had no answer, and may have its effect at any time
	checked            bool
}

// workload is the clients and the record of their answers. It has a method for each operation and check.
type workload struct {
	cluster    *cluster
	began      time.Time
	requests   atomic.Int64
	seed       atomic.Uint64
	clientGate sync.RWMutex // held for writing while the clients rest
	cache      *cache       // nil if the cluster has no upstream
	// largeImages counts the large uploads that were finished. Only faults use it.
	largeImages int

	mu         sync.Mutex
	images     []*trackedImage
	kept       []*trackedImage     // no client deletes them, and their tags have no history
	histories  map[string]*history // by repo:tag
	generation map[string]int      // by repo/slot: the tag in use
	deletions  map[*history]int    // of a tag, that may still have their effect
	violations []string
	kinds      map[string]int // violations by their text
	failures   map[string]int
	stale      int // answers with a Warning header
}

const (
	repositories = 4
	tagsInUse    = 4 // of each repository
	// maxHistory is when a tag is given up for a new one: longer histories take too long to check.
	maxHistory = 250
)

func newWorkload(c *cluster) *workload {
	return &workload{
		cluster: c, began: time.Now(), histories: map[string]*history{}, generation: map[string]int{},
		failures: map[string]int{}, kinds: map[string]int{}, deletions: map[*history]int{},
	}
}

// violate records a broken promise. More than five of a kind say nothing new.
func (w *workload) violate(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.kinds[format]++; w.kinds[format] > 5 || w.cluster.ctx.Err() != nil {
		return
	}
	v := fmt.Sprintf(format, args...)
	w.violations = append(w.violations, v)
	report("VIOLATION %s", v)
}

func (w *workload) now() int64 { return int64(time.Since(w.began)) }

func (w *workload) pick() *node { return w.cluster.nodes[rand.IntN(len(w.cluster.nodes))] }

func repoName(i int) string { return fmt.Sprintf("chaos/r%d", i) }

// pickTag picks one that is in use.
func (w *workload) pickTag() *history {
	repo, slot := repoName(rand.IntN(repositories)), rand.IntN(tagsInUse)
	w.mu.Lock()
	defer w.mu.Unlock()
	key := fmt.Sprint(repo, "/", slot)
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

// run keeps n clients busy until stop is closed.
func (w *workload) run(n int, stop chan struct{}) {
	var clients sync.WaitGroup
	for range n {
		clients.Go(func() {
			for w.cluster.ctx.Err() == nil {
				select {
				case <-stop:
					return
				default:
					w.step()
				}
			}
		})
	}
	clients.Wait()
}

// underLoad runs n clients while do goes on.
func (w *workload) underLoad(n int, do func()) {
	stop, done := make(chan struct{}), make(chan struct{})
	go func() { w.run(n, stop); close(done) }()
	do()
	close(stop)
	<-done
}

func (w *workload) step() {
	w.clientGate.RLock()
	defer w.clientGate.RUnlock()
	if w.cache != nil && rand.IntN(10) == 0 {
		w.cache.pull(w.pick(), rand.IntN(cachedTags))
		return
	}
	switch p := rand.IntN(100); {
	case p < 40:
		w.push()
	case p < 80:
		w.readTag(w.pick(), w.pickTag(), requestTimeout)
	case p < 92:
		w.readDigest()
	case p < 95:
		w.deleteTag()
	case p < 98:
		w.deleteManifest()
	default:
		w.deleteImage()
	}
}

// record counts an answer that isn't a success. A 500 is a fault of the registry in any case.
func (w *workload) record(what string, a response) {
	w.requests.Add(1)
	if a.err == nil && a.code < 400 {
		return
	}
	s := a.String()
	if a.err != nil {
		w.cluster.pause(20 * time.Millisecond) // a dead node refuses faster than a live one serves
		s = s[strings.LastIndex(s, ": ")+1:]
	}
	w.mu.Lock()
	w.failures[fmt.Sprintf("%s: %.110s", what, s)]++
	w.mu.Unlock()
	if a.hasStatus(500) {
		w.violate("%s was answered %s", what, a)
	}
}

func (w *workload) randomBlob() blob {
	return newBlob(w.seed.Add(1), 1024<<rand.IntN(8)-rand.IntN(500))
}

// push sends an image. Every fourth one mounts a layer of another image.
func (w *workload) push() {
	h := w.pickTag()
	img := &trackedImage{repo: h.repo, tag: h.tag}
	mounted := false
	if old := w.pickPresent(); old != nil && rand.IntN(4) == 0 {
		layer := old.blobs[1]
		w.mu.Lock()
		old.shared, img.shared = true, true
		w.mu.Unlock()
		a := w.pick().mountBlob(h.repo, old.repo, layer)
		if w.record("mount", a); a.indeterminate() {
			return
		}
		mounted = a.hasStatus(201)
		img.blobs = []blob{w.randomBlob(), layer}
	} else {
		img.blobs = []blob{w.randomBlob(), w.randomBlob(), w.randomBlob()}
	}
	for i, b := range img.blobs {
		if !(i == 1 && mounted) && !w.uploadWithRetries(img, b) {
			return
		}
	}
	body := manifestOf(fmt.Sprint(w.seed.Add(1)), img.blobs...)
	img.digest = digest.FromBytes(body)
	w.mu.Lock()
	earlier := slices.DeleteFunc(w.imagesOf(h), func(old *trackedImage) bool { return !old.acknowledged })
	w.images, img.deleting = append(w.images, img), w.deletions[h] > 0
	w.mu.Unlock()
	op := h.begin(w.now(), opPush, img.digest.String())
	a := w.pick().putManifest(h.repo, h.tag, body)
	w.record("manifest", a)
	switch {
	case a.hasStatus(201):
		w.mu.Lock()
		img.acknowledged = true
		for _, old := range earlier {
			old.replaced = true
		}
		w.mu.Unlock()
		h.end(op, w.now(), "")
	case a.indeterminate():
		h.endIndeterminate(op)
	default:
		h.discard(op)
	}
}

// uploadWithRetries tries a blob three times, as clients do.
func (w *workload) uploadWithRetries(img *trackedImage, b blob) bool {
	for range 3 {
		a := upload(w.pick, img.repo, b)
		w.record("upload", a)
		if a.hasStatus(201) {
			return true
		}
		img.blobsIndeterminate = img.blobsIndeterminate || a.indeterminate()
	}
	return false
}

// pickPresent picks an image that must be there.
func (w *workload) pickPresent() *trackedImage {
	w.mu.Lock()
	defer w.mu.Unlock()
	for range min(20, len(w.images)) {
		if img := w.images[rand.IntN(len(w.images))]; img.acknowledged && !img.deleting {
			return img
		}
	}
	return nil
}

// readTag returns the digest that a tag has at a node; ok when the node answers for it.
func (w *workload) readTag(x *node, h *history, within time.Duration) (string, bool) {
	op := h.begin(w.now(), opRead, "")
	a := x.getManifest(within, h.repo, h.tag)
	w.record("read", a)
	stale := a.err == nil && a.header.Get("Warning") != ""
	got := digest.FromBytes(a.body).String()
	if a.hasStatus(200) && got != a.header.Get("Docker-Content-Digest") {
		w.violate("%s serves %s:%s with the bytes of %s as %s",
			x.Name, h.repo, h.tag, got, a.header.Get("Docker-Content-Digest"))
	}
	switch {
	case a.hasStatus(200) && !stale:
		h.end(op, w.now(), got)
		return got, true
	case a.hasStatus(404) && !stale:
		h.end(op, w.now(), "")
		return "", true
	case stale:
		w.mu.Lock()
		w.stale++
		w.mu.Unlock()
	}
	h.discard(op)
	return "", false
}

// readDigest reads what must be there. Whatever the fault, a node may answer 503, but never 404 and never other bytes.
func (w *workload) readDigest() {
	img := w.pickPresent()
	if img == nil {
		return
	}
	x := w.pick()
	a := x.getManifest(requestTimeout, img.repo, img.digest.String())
	w.record("manifest by digest", a)
	w.checkResponse(x, img, img.digest, a)
	b := img.blobs[rand.IntN(len(img.blobs))]
	x = w.pick()
	a = x.getBlob(2*requestTimeout, img.repo, b.digest)
	w.record("blob", a)
	w.checkResponse(x, img, b.digest, a)
}

func (w *workload) checkResponse(x *node, img *trackedImage, d digest.Digest, a response) {
	w.mu.Lock()
	deleting := img.deleting
	w.mu.Unlock()
	switch {
	case a.hasStatus(200) && !a.serves(d):
		w.violate("%s serves wrong bytes as %s of %s: %d bytes", x.Name, d, img.repo, len(a.body))
	case a.hasStatus(404) && !deleting:
		w.violate("%s says that %s of %s, which was acknowledged, isn't there: %s", x.Name, d, img.repo, a)
	}
}

// imagesOf returns the images that a tag may point at. The caller holds mu.
func (w *workload) imagesOf(h *history) []*trackedImage {
	return slices.DeleteFunc(slices.Clone(w.images), func(img *trackedImage) bool {
		return img.replaced || img.tag != h.tag || img.repo != h.repo
	})
}

// deleteTag moves a tag to the trash. Emptying the trash then removes the tag's image.
func (w *workload) deleteTag() {
	h := w.pickTag()
	w.mu.Lock()
	w.deletions[h]++
	for _, img := range w.imagesOf(h) {
		img.deleting = true
	}
	w.mu.Unlock()
	op := h.begin(w.now(), opDelete, "")
	a := w.pick().delete(h.repo, "manifests/"+h.tag)
	if w.record("delete tag", a); a.hasStatus(202) || a.hasStatus(404) || !a.indeterminate() {
		w.mu.Lock()
		w.deletions[h]--
		w.mu.Unlock()
	}
	switch {
	case a.hasStatus(202):
		h.end(op, w.now(), "was there")
	case a.hasStatus(404):
		h.end(op, w.now(), "")
	case a.indeterminate():
		h.endIndeterminate(op)
	default:
		h.discard(op)
	}
}

// deleteManifest deletes an image by digest and returns it when that was acknowledged.
func (w *workload) deleteManifest() *trackedImage {
	img := w.pickPresent()
	if img == nil {
		return nil
	}
	w.mu.Lock()
	taken := img.deleting
	img.deleting = true
	h := w.histories[img.repo+":"+img.tag]
	w.mu.Unlock()
	if taken {
		return nil
	}
	op := h.begin(w.now(), opDeleteManifest, img.digest.String())
	a := w.pick().delete(img.repo, "manifests/"+img.digest.String())
	w.record("delete manifest", a)
	if a.hasStatus(202) {
		h.end(op, w.now(), "")
		w.mu.Lock()
		defer w.mu.Unlock()
		img.deleted = true
		return img
	}
	if a.hasStatus(404) {
		w.violate("%s of %s was acknowledged, and its deletion finds nothing: %s", img.digest, img.repo, a)
	}
	h.endIndeterminate(op)
	return nil
}

// deleteImage deletes an image with its blobs.
func (w *workload) deleteImage() {
	img := w.deleteManifest()
	if img == nil {
		return
	}
	w.mu.Lock()
	keep := img.shared || img.blobsIndeterminate
	w.mu.Unlock()
	if keep {
		return
	}
	for _, b := range img.blobs {
		a := w.pick().delete(img.repo, "blobs/"+b.digest.String())
		if w.record("delete blob", a); !a.hasStatus(202) {
			return
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	img.blobsDeleted = true
}

func (w *workload) summary() {
	report("%d requests, %d answers that were marked as perhaps outdated", w.requests.Load(), w.stale)
	most := slices.SortedFunc(maps.Keys(w.failures), func(a, b string) int { return w.failures[b] - w.failures[a] })
	for _, what := range most[:min(len(most), 20)] {
		report("%5d × %s", w.failures[what], what)
	}
	report("%d violations", len(w.violations))
	for kind, n := range w.kinds {
		report("%5d × %.80s", n, kind)
	}
}
