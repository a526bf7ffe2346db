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
	// inZones, as a scenario's number of nodes, stands for the nodes of nodeZones with --replicas 3.
	inZones = 0
	// cacheZone is the zone of the cache node, which has no capacity and must never vote.
	cacheZone = "branch"
	// zonedDisk is the size of each disk in zones, in megabytes.
	zonedDisk = 1000
)

// storingZones returns the zones that hold blobs. Each blob has one copy in each.
func storingZones() []string { return []string{"a", "b", "c"} }

// nodeZones returns the zone of each node: two nodes in each storing zone, and the cache node.
func nodeZones() []string { return slices.Concat(storingZones(), storingZones(), []string{cacheZone}) }

// zoneArgs returns the flags of a node in a zone.
func zoneArgs(zone string) []string {
	if zone == cacheZone {
		return []string{"--zone", zone, "--capacity", "0", "--voter=false"}
	}
	return []string{"--zone", zone}
}

func (c *cluster) hasZones() bool { return c.nodes[0].zone != "" }

// zone returns the nodes of a zone.
func (c *cluster) zone(name string) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(x *node) bool { return x.zone != name })
}

func oneOf[T any](all []T) T { return all[rand.IntN(len(all))] }

// zoneFaults are the additional faults of a cluster with zones.
func zoneFaults() []fault {
	return []fault{
		{"destroy a zone", 5, true, func(w *workload) error {
			w.wait(0, 3*time.Second)
			return w.destroyZone(oneOf(storingZones()), 0)
		}},
		{"destroy a zone right after pushes", 10, true, func(w *workload) error {
			return w.destroyZone(oneOf(storingZones()), 4)
		}},
		{"kill the origin of a large upload", 5, true, func(w *workload) error { return w.breakLargeUpload(true) }},
		{"kill a follower of a large upload", 5, true, func(w *workload) error { return w.breakLargeUpload(false) }},
	}
}

// lostZone checks where the copies of some images are. It then destroys the leader's zone right after more pushes. It
// doesn't wait for the repair, so it takes only seconds.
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

// putKept pushes an image that no client deletes.
func (w *workload) putKept(x *node) error {
	img, err := w.put(x, "chaos/kept", fmt.Sprint("k", w.seed.Add(1)), 2000, 300_000)
	if err == nil {
		w.keep(img)
	}
	return err
}

func (w *workload) keep(img *trackedImage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.kept = append(w.kept, img)
}

// acknowledged returns the images that must be there. The newest are near the end.
func (w *workload) acknowledged() []*trackedImage {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Concat(w.images, w.kept), func(img *trackedImage) bool {
		return !img.acknowledged || img.deleting
	})
}

// destroyZone sends some pushes to a zone and to the cache node. Right after the last answer, it kills the zone's nodes
// and empties their disks. The other nodes must serve what was acknowledged, and take pushes. Then the zone's nodes
// start again at their addresses.
func (w *workload) destroyZone(name string, pushes int) error {
	lost := w.cluster.zone(name)
	entries := slices.Concat(lost, w.cluster.zone(cacheZone))
	var through []*node
	for i := range pushes {
		through = append(through, entries[i%len(entries)])
	}
	err := errors.Join(each(through, w.putKept), each(lost, (*node).Kill),
		each(lost, func(x *node) error { return os.RemoveAll(x.DataDir) }))
	rest, images := w.others(lost...), w.sample()
	var readers sync.WaitGroup
	deadline := time.Now().Add(readyTimeout)
	for i, x := range rest {
		readers.Go(func() {
			for j := i; j < len(images); j += len(rest) {
				w.checkReadable(x, images[j], name, deadline)
			}
		})
	}
	readers.Wait()
	x := oneOf(rest)
	if failed := w.retry(time.Now().Add(readyTimeout), func() error { return w.putKept(x) }); failed != nil {
		w.violate("without zone %s, %s takes no push: %v", name, x.Name, failed)
	}
	report("  read %d images without zone %s", len(images), name)
	return errors.Join(err, each(lost, (*node).Start))
}

// sample returns the newest acknowledged images, which have the fewest copies, and some older ones. To read all of them
// would take minutes, and would fill the caches, which then hide a loss.
func (w *workload) sample() []*trackedImage {
	w.mu.Lock()
	newest := slices.Concat(w.kept[max(0, len(w.kept)-8):], w.images[max(0, len(w.images)-40):])
	w.mu.Unlock()
	all := w.acknowledged()
	return slices.DeleteFunc(all, func(img *trackedImage) bool {
		return !slices.Contains(newest, img) && rand.IntN(len(all)) >= 40
	})
}

// retry calls try until it returns nil or the deadline has passed, and returns its last result.
func (w *workload) retry(deadline time.Time, try func() error) error {
	for ; ; w.cluster.pause(200 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(deadline) || w.cluster.ctx.Err() != nil {
			return err
		}
	}
}

// checkReadable pulls an image while a zone is gone. Until the deadline the node may fail, since the leader may be gone
// too. It must never answer 404 or other bytes.
func (w *workload) checkReadable(x *node, img *trackedImage, gone string, deadline time.Time) {
	read := func(d digest.Digest, get func() response) error {
		return w.retry(deadline, func() error {
			a := get()
			w.checkResponse(x, img, d, a)
			w.mu.Lock()
			defer w.mu.Unlock()
			if img.deleting || a.serves(d) {
				return nil
			}
			return fmt.Errorf("%s: %s", d, a)
		})
	}
	err := read(img.digest, func() response { return x.getManifest(requestTimeout, img.repo, img.digest.String()) })
	for _, b := range img.blobs {
		err = errors.Join(err, read(b.digest, func() response { return x.getBlob(2*requestTimeout, img.repo, b.digest) }))
	}
	if err != nil {
		w.violate("LOST: without zone %s, %s can't serve the acknowledged %s of %s: %v",
			gone, x.Name, img.digest, img.repo, err)
	}
}

// checkVoters reports a cache node that votes. It returns whether a majority of the voters would survive each zone.
func (w *workload) checkVoters(s client.Status) bool {
	voters, byZone := 0, map[string]int{}
	for _, n := range s.Nodes {
		i := slices.IndexFunc(w.cluster.nodes, func(x *node) bool { return x.Name == n.Name })
		if i >= 0 && (n.Role == "voter" || n.Role == "leader") {
			voters++
			byZone[w.cluster.nodes[i].zone]++
		}
	}
	if byZone[cacheZone] > 0 {
		w.violate("the cache node votes: %+v", s.Nodes)
	}
	return !slices.ContainsFunc(storingZones(), func(zone string) bool { return 2*byZone[zone] >= voters })
}

// watchVoters calls checkVoters every two seconds, also during faults, until stop is called.
func (w *workload) watchVoters() (stop func()) {
	end := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for tick := time.Tick(2 * time.Second); ; {
			select {
			case <-end:
				return
			case <-tick:
				s, _ := w.pick().status() // a node that is down lists no voters
				w.checkVoters(s)
			}
		}
	})
	return func() { close(end); watcher.Wait() }
}

// checkReplicas checks that each blob has a copy in each storing zone. With exact, it also waits until no blob has more
// copies. The cluster must be level.
func (w *workload) checkReplicas(exact bool) {
	images := w.acknowledged()
	find := func(wrong func(zones []string) bool) error {
		for _, img := range images {
			for _, b := range img.blobs {
				var names, zones []string
				for _, x := range w.cluster.nodes {
					if x.hasReplica(b.digest) {
						names, zones = append(names, x.Name), append(zones, x.zone)
					}
				}
				if wrong(zones) {
					return fmt.Errorf("%s of %s has copies on %v, in the zones %v", b.digest, img.repo, names, zones)
				}
			}
		}
		return nil
	}
	lacksZone := func(zones []string) bool {
		return slices.ContainsFunc(storingZones(), func(zone string) bool { return !slices.Contains(zones, zone) })
	}
	// The check before may have found a damaged file, which its node replaces just now.
	if err := w.retry(time.Now().Add(readyTimeout), func() error { return find(lacksZone) }); err != nil {
		w.violate("a zone lacks a copy, though status says that no node lacks one: %v", err)
		return
	}
	surplus := func(zones []string) bool { return len(zones) > len(storingZones()) }
	if exact {
		if err := w.retry(time.Now().Add(convergeTimeout), func() error { return find(surplus) }); err != nil {
			w.violate("a surplus copy stays for %s: %v", convergeTimeout, err)
		}
	}
}

// followed lists the node's copies of uploads to other nodes.
func (x *node) followed() []string {
	files, _ := filepath.Glob(filepath.Join(x.DataDir, "followed", "*")) // the pattern is valid
	return files
}

// checkFollowed waits until no node has a copy of an upload. All uploads have ended, so that takes at most the minute
// for which a follower waits for a notice.
func (w *workload) checkFollowed() {
	err := w.retry(time.Now().Add(time.Minute+readyTimeout), func() error {
		for _, x := range w.cluster.nodes {
			if left := x.followed(); len(left) > 0 {
				return fmt.Errorf("%s has left %v", x.Name, left)
			}
		}
		return nil
	})
	if err != nil {
		w.violate("the copy of an upload stays: %v", err)
	}
}
