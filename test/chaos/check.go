package main

import (
	"bytes"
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
	// readyTimeout is how soon after the last fault every node must accept pushes.
	readyTimeout = 30 * time.Second
	// convergeTimeout is how soon after the last fault all nodes must have the same state and all of their blobs. It
	// allows for the minute that Pier waits before it removes a lost blob from its repositories.
	convergeTimeout = 3 * time.Minute
)

// settle ends all faults, and waits until the cluster has fully recovered. It returns false if the cluster doesn't
// recover, which makes further checks pointless.
func (w *workload) settle() bool {
	// A power cut may destroy all copies of a layer that was just cached, and only the upstream can replace it.
	if w.cache != nil {
		resume := w.cache.steady()
		defer resume()
	}

	if err := w.cluster.heal(); err != nil {
		report("heal the network: %v", err)
	}
	for _, x := range w.cluster.nodes {
		if err := errors.Join(x.thaw(), x.Start()); err != nil {
			report("start %s: %v", x.Name, err)
		}
	}

	if !w.awaitReady() {
		return false
	}

	for _, x := range w.cluster.nodes {
		if resp := w.pushProbe(x); !resp.hasStatus(201) {
			w.violate("%s is ready but rejects a push: %s", x.Name, resp)
		}
	}

	return w.converge(convergeTimeout)
}

// awaitReady waits until every node reports that it accepts pushes. After readyTimeout, it records a violation but
// keeps waiting. After four times readyTimeout, it gives up and returns false.
func (w *workload) awaitReady() bool {
	c := w.cluster
	began := time.Now()
	reported := false

	for c.ctx.Err() == nil {
		var err error
		for _, x := range c.nodes {
			startErr := x.Start() // Restart a process that has exited, as a supervisor would.
			err = errors.Join(err, startErr, x.CheckReady(c.ctx))
		}
		if err == nil {
			break
		}

		took := time.Since(began)
		switch {
		case took > readyTimeout && !reported:
			reported = true
			w.violate("the cluster isn't ready within %s of the last fault: %v", readyTimeout, err)
		case took > 4*readyTimeout:
			w.violate("giving up: the cluster still isn't ready after %s: %v", 4*readyTimeout, err)
			return false
		}

		c.pause(200 * time.Millisecond)
	}

	return true
}

// pushProbe pushes a small image through a node, and returns the last response.
func (w *workload) pushProbe(x *node) response {
	config := w.randomBlob()
	if resp := x.upload("chaos/probe", config); !resp.hasStatus(201) {
		return resp
	}

	return x.putManifest("chaos/probe", "p", w.uniqueManifest(config))
}

// converge waits until all nodes have applied the same commands and have all of their blobs. After the timeout, it
// records a violation and returns false.
func (w *workload) converge(timeout time.Duration) bool {
	// A node that has just started may not know yet which blobs it is missing, so one good status isn't enough.
	const requiredStreak = 5

	began := time.Now()
	streak := 0
	for {
		difference := w.divergence()
		if difference == "" {
			streak++
		} else {
			streak = 0
		}

		switch {
		case streak == requiredStreak:
			return true
		case w.cluster.ctx.Err() != nil:
			return false
		case time.Since(began) > timeout:
			w.violate("the nodes still haven't converged %s after the last fault: %s", timeout, difference)
			return false
		}

		w.cluster.pause(300 * time.Millisecond)
	}
}

// divergence describes the nodes' status if any node still has to catch up, and returns "" otherwise.
func (w *workload) divergence() string {
	status, err := w.cluster.nodes[0].status()
	if len(status.Nodes) != len(w.cluster.nodes) {
		return fmt.Sprintf("%d members, %+v, %v", len(status.Nodes), status.Nodes, err)
	}

	votersSettled := !slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool { return n.Role == "nonvoter" })
	if w.cluster.hasZones() {
		votersSettled = w.checkVoters(status)
	}

	isBehind := func(n client.NodeStatus) bool {
		return n.AppliedIndex != status.Nodes[0].AppliedIndex || n.State != "alive" || n.BlobsMissing > 0
	}
	if !votersSettled || slices.ContainsFunc(status.Nodes, isBehind) {
		return fmt.Sprintf("%+v", status.Nodes)
	}
	return ""
}

// check compares what every node serves with what the cluster has acknowledged. No clients may be running. The blobs of
// images that an earlier call has checked are read again only if recheck is true.
func (w *workload) check(recheck bool) {
	began := time.Now()
	w.checkLists()
	w.checkTags()

	w.mu.Lock()
	images := slices.Concat(w.images, w.kept)
	w.mu.Unlock()

	queue := make(chan *trackedImage)
	var readers sync.WaitGroup
	for range 6 {
		readers.Go(func() {
			for img := range queue {
				w.checkImage(img, recheck)
			}
		})
	}

	var present, deleted int
	for _, img := range images {
		if img.mustExist() {
			present++
		} else if img.deleted {
			deleted++
		}
		queue <- img
	}
	close(queue)
	readers.Wait()

	w.checkLeftovers()
	if w.cluster.hasZones() {
		w.checkReplicas(false)
	}

	took := time.Since(began).Round(time.Millisecond)
	report("checked in %s: %d images present, %d deleted", took, present, deleted)
}

// checkLists checks that all nodes serve the same catalog and the same tag lists.
func (w *workload) checkLists() {
	paths := []string{"/v2/_catalog?n=1000"}
	for i := range repositories {
		paths = append(paths, "/v2/"+repoName(i)+"/tags/list?n=10000")
	}

	first := w.cluster.nodes[0]
	for _, path := range paths {
		want := first.do(requestTimeout, "GET", path, nil).body
		for _, x := range w.others(first) {
			got := x.do(requestTimeout, "GET", path, nil).body
			if !bytes.Equal(got, want) {
				w.violate("GET %s differs between %s and %s: %.200s / %.200s", path, first.Name, x.Name, want, got)
			}
		}
	}
}

// checkTags reads every active tag from every node, and checks that each tag's history is linearizable.
func (w *workload) checkTags() {
	w.mu.Lock()
	var active []*history
	for _, h := range w.histories {
		if h.length() > 0 {
			active = append(active, h)
		}
	}
	w.mu.Unlock()

	var undecided, operations int
	for _, h := range active {
		for _, x := range w.cluster.nodes {
			if !w.read(x, h) {
				w.violate("%s can't read %s:%s although no fault is active", x.Name, h.repo, h.tag)
			}
		}

		violation, decided := h.check(requestTimeout)
		if violation != "" {
			w.violate("%s", violation)
		}
		if !decided {
			undecided++
		}

		operations += h.length()
		if !h.usable() {
			h.close()
		}
	}

	report("%d tags with %d operations are linearizable, %d undecided", len(active)-undecided, operations, undecided)
}

// checkImage checks that every node serves an acknowledged image, and that no node serves a deleted one. It checks the
// image's blobs only the first time, unless recheck is true.
func (w *workload) checkImage(img *trackedImage, recheck bool) {
	for _, x := range w.cluster.nodes {
		resp := x.getManifest(requestTimeout, img.repo, img.digest.String())
		switch {
		case img.mustExist() && !resp.serves(img.digest):
			w.violate("LOST: %s lacks the acknowledged manifest %s of %s: %s", x.Name, img.digest, img.repo, resp)
		case img.deleted && !resp.hasStatus(404):
			w.violate("REVIVED: %s has the deleted manifest %s of %s: %s", x.Name, img.digest, img.repo, resp)
		}

		if recheck || !img.checked {
			w.checkBlobs(x, img)
		}
	}

	img.checked = true
}

func (w *workload) checkBlobs(x *node, img *trackedImage) {
	for _, b := range img.blobs {
		switch {
		case img.blobsDeleted && !img.shared:
			if resp := x.getBlob(requestTimeout, img.repo, b.digest); !resp.hasStatus(404) {
				w.violate("REVIVED: %s has the deleted blob %s of %s: %s", x.Name, b.digest, img.repo, resp)
			}
		case img.mustExist():
			w.checkBlob(x, img, b.digest)
		}
	}
}

// checkBlob verifies a blob's file on a node. If the file is damaged or missing, the node must still serve the blob.
func (w *workload) checkBlob(x *node, img *trackedImage, d digest.Digest) {
	data, err := os.ReadFile(x.blobFile(d))
	missing := err != nil
	if !missing && digest.FromBytes(data) == d {
		return
	}

	// With zones, request only a tenth of the missing blobs. The node caches what it serves, and cached blobs on every
	// node would hide the loss of a zone.
	if missing && w.cluster.hasZones() && rand.IntN(10) > 0 {
		return
	}

	if resp := x.getBlob(2*requestTimeout, img.repo, d); !resp.serves(d) {
		w.violate("LOST: %s lacks the blob %s of the acknowledged %s in %s: %v, %s",
			x.Name, d, img.digest, img.repo, err, resp)
	}

	// If every node replicates every blob, the file may be missing only briefly: the check of another image may have
	// revealed damage, and the node may be fetching the blob again right now.
	if missing && w.cluster.replicas == 0 {
		w.awaitReplica(x, d)
	}
}

func (w *workload) awaitReplica(x *node, d digest.Digest) {
	began := time.Now()
	for !x.hasReplica(d) {
		w.cluster.pause(100 * time.Millisecond)
		if time.Since(began) > readyTimeout {
			w.violate("%s has no replica of %s, although the status shows no missing blobs", x.Name, d)
			return
		}
	}
}

// checkLeftovers checks that the nodes have cleaned up the temporary files that a crash can leave behind.
func (w *workload) checkLeftovers() {
	// Some unfinished fetches are normal, because a node cleans up the fetches of deleted blobs only once an hour.
	const maxFetches = 30

	for _, x := range w.cluster.nodes {
		fetches, _ := os.ReadDir(filepath.Join(x.DataDir, "fetches"))
		if len(fetches) > maxFetches {
			w.violate("%s has %d unfinished fetches although no blob is missing, want at most %d",
				x.Name, len(fetches), maxFetches)
		}

		for _, pattern := range []string{"*.next", "*.received-*", "*.sent-*", "*.tmp"} {
			leftovers, _ := filepath.Glob(filepath.Join(x.DataDir, pattern))
			if len(leftovers) > 0 {
				w.violate("%s has leftover files: %v", x.Name, leftovers)
			}
		}
	}
}

// checkAlarms records a violation for each node that has wrongly reported that its state is damaged or has diverged.
func (w *workload) checkAlarms() {
	for _, x := range w.cluster.nodes {
		if alarm := x.StateAlarm(); alarm != "" && !x.mayReportDamage {
			w.violate("%s raised a false alarm about its state: %s", x.Name, alarm)
		}
	}
}

// checkCrashes records a violation for each process that has exited unexpectedly.
func (w *workload) checkCrashes() {
	for _, x := range w.cluster.nodes {
		for _, crash := range x.TakeCrashes() {
			w.violate("%s", crash)
		}
	}
}
