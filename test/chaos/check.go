package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
)

const (
	// readyTimeout is how soon after the last fault every node must take pushes.
	readyTimeout = 30 * time.Second
	// convergeTimeout is how soon all nodes must have the same state and blobs. Links to blobs that are lost are dropped after a
	// minute.
	convergeTimeout = 3 * time.Minute
)

// settle ends all faults and waits until the cluster is whole. It returns false when the rest can't be checked.
func (w *workload) settle() bool {
	c := w.cluster
	if err := c.heal(); err != nil {
		report("heal the network: %v", err)
	}
	for _, x := range c.nodes {
		if err := errors.Join(x.thaw(), x.Start()); err != nil {
			report("start %s: %v", x.Name, err)
		}
	}
	began := time.Now()
	for late := false; c.ctx.Err() == nil; c.pause(200 * time.Millisecond) {
		var err error
		for _, x := range c.nodes {
			err = errors.Join(err, x.Start(), x.CheckReady(c.ctx)) // restart a process that ended, as a supervisor would
		}
		if err == nil {
			break
		}
		if took := time.Since(began); took > readyTimeout && !late {
			late = true
			w.violate("not ready within %s of the last fault: %v", readyTimeout, err)
		} else if took > 4*readyTimeout {
			w.violate("and not within %s: %v", 4*readyTimeout, err)
			return false
		}
	}
	for _, x := range c.nodes {
		b := w.randomBlob()
		a := upload(func() *node { return x }, "chaos/probe", b)
		if a.hasStatus(201) {
			a = x.putManifest("chaos/probe", "p", manifestOf(fmt.Sprint(w.seed.Add(1)), b))
		}
		if !a.hasStatus(201) {
			w.violate("%s is ready and takes no push: %s", x.Name, a)
		}
	}
	return w.converge(convergeTimeout)
}

// converge waits until all nodes have applied the same commands and lack no blob.
func (w *workload) converge(within time.Duration) bool {
	began := time.Now()
	for same := 0; ; w.cluster.pause(300 * time.Millisecond) {
		why := w.divergence()
		if same++; why != "" {
			same = 0
		}
		switch {
		case same == 5: // a node that has just started may not know yet what it lacks
			return true
		case w.cluster.ctx.Err() != nil:
			return false
		case time.Since(began) > within:
			w.violate("the nodes differ %s after the last fault: %s", within, why)
			return false
		}
	}
}

// divergence says what the nodes still have to catch up on.
func (w *workload) divergence() string {
	s, err := w.cluster.nodes[0].status()
	if len(s.Nodes) != len(w.cluster.nodes) {
		return fmt.Sprintf("%d members, %+v, %v", len(s.Nodes), s.Nodes, err)
	}
	voting := !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.Role == "nonvoter" })
	if w.cluster.hasZones() {
		voting = w.checkVoters(s)
	}
	for _, n := range s.Nodes {
		if n.AppliedIndex != s.Nodes[0].AppliedIndex || n.State != "alive" || !voting || n.BlobsMissing > 0 {
			return fmt.Sprintf("%+v", s.Nodes)
		}
	}
	return ""
}

// check compares what every node serves with what was acknowledged. The clients must rest. Images that were checked
// before are read again only with all.
func (w *workload) check(all bool) {
	began := time.Now()
	w.checkLists()
	w.checkTags()
	w.mu.Lock()
	images := slices.Concat(w.images, w.kept)
	w.mu.Unlock()
	next := make(chan *trackedImage)
	var readers sync.WaitGroup
	for range 6 {
		readers.Go(func() {
			for img := range next {
				w.checkImage(img, all)
			}
		})
	}
	present, deleted := 0, 0
	for _, img := range images {
		if img.acknowledged && !img.deleting {
			present++
		} else if img.deleted {
			deleted++
		}
		next <- img
	}
	close(next)
	readers.Wait()
	w.checkLeftovers()
	if w.cluster.hasZones() {
		w.checkReplicas(false)
	}
	report("checked in %s: %d images are there, %d are deleted",
		time.Since(began).Round(time.Millisecond), present, deleted)
}

// checkLists compares the lists of all nodes.
func (w *workload) checkLists() {
	paths := []string{"/v2/_catalog?n=1000"}
	for i := range repositories {
		paths = append(paths, "/v2/"+repoName(i)+"/tags/list?n=10000")
	}
	for _, p := range paths {
		var first string
		for i, x := range w.cluster.nodes {
			a := x.do(requestTimeout, "GET", p, nil)
			if i == 0 {
				first = string(a.body)
			} else if string(a.body) != first {
				w.violate("%s of %s and %s differ: %.200s / %.200s", p, w.cluster.nodes[0].Name, x.Name, first, a.body)
			}
		}
	}
}

// checkTags reads every tag in use at every node, and checks the histories.
func (w *workload) checkTags() {
	w.mu.Lock()
	var open []*history
	for _, h := range w.histories {
		if h.length() > 0 {
			open = append(open, h)
		}
	}
	w.mu.Unlock()
	undecided, operations := 0, 0
	for _, h := range open {
		for _, x := range w.cluster.nodes {
			if _, ok := w.readTag(x, h, requestTimeout); !ok {
				w.violate("%s can't read %s:%s though all is well", x.Name, h.repo, h.tag)
			}
		}
		fault, decided := h.check(requestTimeout)
		if fault != "" {
			w.violate("%s", fault)
		}
		if operations += h.length(); !decided {
			undecided++
		}
		if !h.usable() {
			h.close()
		}
	}
	report("%d tags with %d operations are linearizable, %d undecided", len(open)-undecided, operations, undecided)
}

func (w *workload) checkImage(img *trackedImage, again bool) {
	present := img.acknowledged && !img.deleting
	for _, x := range w.cluster.nodes {
		a := x.getManifest(requestTimeout, img.repo, img.digest.String())
		switch {
		case present && !a.serves(img.digest):
			w.violate("LOST: %s lacks the acknowledged manifest %s of %s: %s", x.Name, img.digest, img.repo, a)
		case img.deleted && !a.hasStatus(404):
			w.violate("REVIVED: %s has the deleted manifest %s of %s: %s", x.Name, img.digest, img.repo, a)
		}
		if img.checked && !again {
			continue
		}
		for _, b := range img.blobs {
			if img.blobsDeleted && !img.shared {
				if a := x.getBlob(requestTimeout, img.repo, b.digest); !a.hasStatus(404) {
					w.violate("REVIVED: %s has the deleted blob %s of %s: %s", x.Name, b.digest, img.repo, a)
				}
			} else if present {
				w.checkBlob(x, img, b.digest)
			}
		}
	}
	img.checked = true
}

// checkBlob looks at a blob's file, and where that is damaged or absent, at what the node serves. In zones, it
// asks for few of the absent blobs: the node then caches them, and caches everywhere would hide the loss of a zone.
func (w *workload) checkBlob(x *node, img *trackedImage, d digest.Digest) {
	data, err := os.ReadFile(x.blobFile(d))
	if err == nil && digest.FromBytes(data) == d {
		return
	}
	if err != nil && w.cluster.hasZones() && rand.IntN(10) > 0 {
		return
	}
	if a := x.getBlob(2*requestTimeout, img.repo, d); !a.serves(d) {
		w.violate("LOST: %s lacks the blob %s of the acknowledged %s in %s: %v, %s", x.Name, d, img.digest, img.repo, err, a)
	}
	// Another image's check may have found the damage, and then the node fetches the blob just now.
	for began := time.Now(); w.cluster.replicas == 0 && err != nil && !x.hasReplica(d); {
		if w.cluster.pause(100 * time.Millisecond); time.Since(began) > readyTimeout {
			w.violate("%s has no copy of %s, though status says that it lacks none", x.Name, d)
			return
		}
	}
}

// checkLeftovers looks for files that a crash may leave, and that must not stay.
func (w *workload) checkLeftovers() {
	for _, x := range w.cluster.nodes {
		fetches, _ := os.ReadDir(filepath.Join(x.DataDir, "fetches"))
		if len(fetches) > 30 { // those of deleted blobs are swept once an hour
			w.violate("%s has %d unfinished fetches and lacks no blob", x.Name, len(fetches))
		}
		for _, pattern := range []string{"*.next", "*.received-*", "*.sent-*", "*.tmp"} {
			if left, _ := filepath.Glob(filepath.Join(x.DataDir, pattern)); len(left) > 0 {
				w.violate("%s has left %v", x.Name, left)
			}
		}
	}
}

// checkCrashes reports processes that ended by themselves.
func (w *workload) checkCrashes() {
	for _, x := range w.cluster.nodes {
		for _, crash := range x.TakeCrashes() {
			w.violate("%s", crash)
		}
	}
}
