package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
)

const (
	// inZones is a special value of scenario.nodes. It selects the seven nodes of nodeZones, with --replicas 3.
	inZones = 0
	// cacheZone is the zone of the cache node, which stores no replicas and must never vote.
	cacheZone = "branch"
	// zonedDisk is the size of each node's disk in MiB when the -zones flag is set.
	zonedDisk = 1000
)

// storingZones returns the zones that store blobs. Every blob should have one replica in each of them.
func storingZones() []string { return []string{"a", "b", "c"} }

// nodeZones returns the zone of each node. There are two nodes in each storing zone, and one cache node.
func nodeZones() []string {
	return slices.Concat(storingZones(), storingZones(), []string{cacheZone})
}

// zoneArgs returns the flags of `pier serve` for a node in the given zone, which may be empty.
func zoneArgs(zone string) []string {
	switch zone {
	case "":
		return nil
	case cacheZone:
		return []string{"--zone", zone, "--capacity", "0", "--voter=false"}
	default:
		return []string{"--zone", zone}
	}
}

func (c *cluster) hasZones() bool { return c.nodes[0].zone != "" }

// zone returns the nodes in the named zone.
func (c *cluster) zone(name string) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(x *node) bool { return x.zone != name })
}

// oneOf returns a random element of a slice, which must not be empty.
func oneOf[T any](all []T) T { return all[rand.IntN(len(all))] }

// zoneFaults returns the additional faults for a cluster with zones.
func zoneFaults() []fault {
	destroy := func(w *workload) error {
		w.wait(0, 3*time.Second)
		return w.destroyZone(oneOf(storingZones()), 0)
	}
	destroyAfterPushes := func(w *workload) error { return w.destroyZone(oneOf(storingZones()), 4) }
	killOrigin := func(w *workload) error { return w.breakLargeUpload(true) }
	killFollower := func(w *workload) error { return w.breakLargeUpload(false) }

	return []fault{
		{name: "destroy a zone", weight: 5, needsHealthy: true, do: destroy},
		{name: "destroy a zone right after pushes", weight: 10, needsHealthy: true, do: destroyAfterPushes},
		{name: "kill the origin of a large upload", weight: 5, needsHealthy: true, do: killOrigin},
		{name: "kill a follower of a large upload", weight: 5, needsHealthy: true, do: killFollower},
	}
}

// lostZone checks that new images are replicated to all zones, and then destroys the leader's zone right after more
// pushes. It doesn't wait for the repair, so it takes only seconds.
func lostZone(w *workload) {
	for _, x := range w.cluster.nodes {
		if !w.must(w.putKept(x)) {
			return
		}
	}

	if !w.converge(readyTimeout) {
		return
	}
	w.checkReplicas(false)

	w.must(w.destroyZone(w.leader().zone, 6))
	w.checkCrashes()
}

// putKept pushes an image that later checks will verify, and that no client deletes.
func (w *workload) putKept(x *node) error {
	img, err := w.put(x, "chaos/kept", fmt.Sprint("k", w.seed.Add(1)), 2000, 300_000)
	if err != nil {
		return err
	}

	w.keep(img)
	return nil
}

func (w *workload) keep(img *trackedImage) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.kept = append(w.kept, img)
}

// acknowledged returns all images that must exist.
func (w *workload) acknowledged() []*trackedImage {
	w.mu.Lock()
	defer w.mu.Unlock()

	return slices.DeleteFunc(slices.Concat(w.images, w.kept), func(img *trackedImage) bool { return !img.mustExist() })
}

// destroyZone sends a number of pushes through a zone's nodes and the cache node. As soon as the last push returns, it
// kills the zone's nodes and deletes their data. The surviving nodes must serve what was acknowledged, and must accept
// pushes. Finally, the zone's nodes start again at their old addresses.
func (w *workload) destroyZone(name string, pushes int) error {
	lost := w.cluster.zone(name)

	candidates := slices.Concat(lost, w.cluster.zone(cacheZone))
	var pushVia []*node
	for i := range pushes {
		pushVia = append(pushVia, candidates[i%len(candidates)])
	}

	err := errors.Join(
		each(pushVia, w.putKept),
		each(lost, (*node).Kill),
		each(lost, func(x *node) error { return os.RemoveAll(x.DataDir) }),
	)

	w.checkSurvivors(w.others(lost...), name)
	return errors.Join(err, each(lost, (*node).Start))
}

// checkSurvivors checks that pulls and pushes work while a zone is gone. Each survivor serves a share of the pulls.
func (w *workload) checkSurvivors(survivors []*node, goneZone string) {
	images := w.sample()
	deadline := time.Now().Add(readyTimeout)

	var readers sync.WaitGroup
	for i, x := range survivors {
		readers.Go(func() {
			for j := i; j < len(images); j += len(survivors) {
				w.checkReadable(x, images[j], goneZone, deadline)
			}
		})
	}
	readers.Wait()

	x := oneOf(survivors)
	err := w.retry(time.Now().Add(readyTimeout), func() error { return w.putKept(x) })
	if err != nil {
		w.violate("without zone %s, %s doesn't accept pushes: %v", goneZone, x.Name, err)
	}

	report("  read %d images without zone %s", len(images), goneZone)
}

// sample returns the newest acknowledged images, which have the fewest replicas, and about 40 older ones. Reading all
// images would take minutes, and would fill the nodes' caches, which could then hide a loss.
func (w *workload) sample() []*trackedImage {
	w.mu.Lock()
	newest := slices.Concat(w.kept[max(0, len(w.kept)-8):], w.images[max(0, len(w.images)-40):])
	w.mu.Unlock()

	all := w.acknowledged()
	var sample []*trackedImage
	for _, img := range all {
		if slices.Contains(newest, img) || rand.IntN(len(all)) < 40 {
			sample = append(sample, img)
		}
	}
	return sample
}

// retry calls try until it succeeds, the deadline passes or the run is interrupted, and returns the last result.
func (w *workload) retry(deadline time.Time, try func() error) error {
	for {
		err := try()
		if err == nil || !w.before(deadline) {
			return err
		}
		w.cluster.pause(200 * time.Millisecond)
	}
}

// checkReadable pulls an image from a node while a zone is gone. Requests may fail until the deadline, because the
// leader may have been in that zone. But the node must never respond with 404 or with wrong bytes.
func (w *workload) checkReadable(x *node, img *trackedImage, goneZone string, deadline time.Time) {
	read := func(endpoint string, d digest.Digest, timeout time.Duration) error {
		return w.retry(deadline, func() error {
			resp := x.do(timeout, http.MethodGet, "/v2/"+img.repo+endpoint+d.String(), nil)
			w.checkResponse(x, img, d, resp)

			if w.isDeleting(img) || resp.serves(d) {
				return nil
			}
			return fmt.Errorf("%s: %s", d, resp)
		})
	}

	errs := []error{read("/manifests/", img.digest, requestTimeout)}
	for _, b := range img.blobs {
		errs = append(errs, read("/blobs/", b.digest, 2*requestTimeout))
	}

	if err := errors.Join(errs...); err != nil {
		w.violate("LOST: without zone %s, %s can't serve the acknowledged %s of %s: %v",
			goneZone, x.Name, img.digest, img.repo, err)
	}
}

// checkVoters records a violation if the cache node is a voter. It reports whether a majority of the voters would
// remain after the loss of any one zone.
func (w *workload) checkVoters(status client.Status) bool {
	voters := 0
	votersIn := map[string]int{}
	for _, n := range status.Nodes {
		votes := n.Role == "voter" || n.Role == "leader"
		i := slices.IndexFunc(w.cluster.nodes, func(x *node) bool { return x.Name == n.Name })
		if votes && i >= 0 {
			voters++
			votersIn[w.cluster.nodes[i].zone]++
		}
	}

	if votersIn[cacheZone] > 0 {
		w.violate("the cache node votes: %+v", status.Nodes)
	}

	isIndispensable := func(zone string) bool { return 2*votersIn[zone] >= voters }
	return !slices.ContainsFunc(storingZones(), isIndispensable)
}

// watchVoters calls checkVoters every two seconds, even during faults, until the returned function is called.
func (w *workload) watchVoters() (stop func()) {
	stopped := make(chan struct{})

	var watcher sync.WaitGroup
	watcher.Go(func() {
		ticks := time.Tick(2 * time.Second)
		for {
			select {
			case <-stopped:
				return
			case <-ticks:
				status, _ := w.pick().status() // If the node is down, the status is empty and passes the check.
				w.checkVoters(status)
			}
		}
	})

	return func() {
		close(stopped)
		watcher.Wait()
	}
}

// checkReplicas checks that every blob has a replica in each storing zone. If exact is true, it also waits until all
// surplus replicas have been removed. The cluster must have converged.
func (w *workload) checkReplicas(exact bool) {
	images := w.acknowledged()

	// Retry for a while, because an earlier check may have revealed a damaged file that its node is still replacing.
	err := w.retry(time.Now().Add(readyTimeout), func() error { return w.checkPlacement(images, coversAllZones) })
	if err != nil {
		w.violate("a zone lacks a replica, although the status shows no missing blobs: %v", err)
		return
	}

	if !exact {
		return
	}

	err = w.retry(time.Now().Add(convergeTimeout), func() error { return w.checkPlacement(images, hasNoSurplus) })
	if err != nil {
		w.violate("a surplus replica still exists after %s: %v", convergeTimeout, err)
	}
}

// checkPlacement passes the zones of each blob's replicas to valid, and returns an error for the first blob it rejects.
func (w *workload) checkPlacement(images []*trackedImage, valid func(zones []string) bool) error {
	for _, img := range images {
		for _, b := range img.blobs {
			var names, zones []string
			for _, x := range w.cluster.nodes {
				if x.hasReplica(b.digest) {
					names = append(names, x.Name)
					zones = append(zones, x.zone)
				}
			}

			if !valid(zones) {
				return fmt.Errorf("%s of %s has replicas on %v, in the zones %v", b.digest, img.repo, names, zones)
			}
		}
	}

	return nil
}

func coversAllZones(zones []string) bool {
	for _, zone := range storingZones() {
		if !slices.Contains(zones, zone) {
			return false
		}
	}
	return true
}

func hasNoSurplus(zones []string) bool { return len(zones) <= len(storingZones()) }

// followed returns the paths of the node's partial copies of large uploads that other nodes are receiving.
func (x *node) followed() []string {
	files, _ := filepath.Glob(filepath.Join(x.DataDir, "followed", "*")) // Glob fails only for a malformed pattern.
	return files
}

// checkFollowed checks that the nodes delete their partial copies of large uploads after all uploads have ended. That
// can take a minute, which is how long a node waits for news of an upload before it gives up.
func (w *workload) checkFollowed() {
	err := w.retry(time.Now().Add(time.Minute+readyTimeout), func() error {
		for _, x := range w.cluster.nodes {
			if leftovers := x.followed(); len(leftovers) > 0 {
				return fmt.Errorf("%s has leftover files: %v", x.Name, leftovers)
			}
		}
		return nil
	})

	if err != nil {
		w.violate("a partial copy of a finished upload wasn't deleted: %v", err)
	}
}
