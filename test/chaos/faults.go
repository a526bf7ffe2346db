package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"
)

// fault is something that goes wrong while the cluster is under load.
type fault struct {
	name string
	// weight is how often the fault is chosen, relative to the others.
	weight int
	// needsHealthy makes the cluster recover fully before and after the fault. Faults need this if they destroy a disk,
	// or expect a push to succeed.
	needsHealthy bool
	// do injects the fault and ends it again. It carries on after an error where it can, so that the fault doesn't linger.
	do func(w *workload) error
}

// allNodes, when passed as a number of nodes, selects the whole cluster.
const allNodes = 0

func faults() []fault {
	return []fault{
		{name: "kill one", weight: 4, do: killNodes(1)},
		{name: "kill two", weight: 3, do: killNodes(2)},
		{name: "kill all", weight: 3, do: killNodes(allNodes)},
		{name: "kill one again and again", weight: 2, do: killRepeatedly},
		{name: "kill the leader", weight: 3, do: killLeader},
		{name: "restart one", weight: 2, do: restartNode},
		{name: "pause one", weight: 3, do: pauseNodes(1)},
		{name: "pause two", weight: 2, do: pauseNodes(2)},
		{name: "pause the leader again and again", weight: 2, do: pauseLeaderRepeatedly},
		{name: "cut one off", weight: 4, do: isolateNode},
		{name: "cut the leader off", weight: 3, do: isolateLeader},
		{name: "one-way cuts", weight: 4, do: cutOneWay},
		{name: "cut two from each other", weight: 2, do: cutPair},
		{name: abandonedInPause, weight: 4, needsHealthy: true, do: abandonDuringPause},
		{name: abandonedInCut, weight: 4, needsHealthy: true, do: abandonDuringCut},
		{name: "revoke access during a cut", weight: 4, needsHealthy: true, do: revokeDuringCut},
		{name: "revoke access during a pause", weight: 2, needsHealthy: true, do: revokeDuringPause},
		{name: "revoke access with a full disk", weight: 2, needsHealthy: true, do: revokeDuringFullDisk},
		{name: "transfer leadership", weight: 2, do: transferLeadership},
		{name: "power cut at one", weight: 4, do: powerCut(1)},
		{name: "power cut at all", weight: 5, do: powerCut(allNodes)},
		{name: "power cut during a collection", weight: 3, do: powerCutDuringGC},
		{name: "power cut during a compaction", weight: 4, do: powerCutDuringCompaction},
		{name: "drain and stop one", weight: 3, do: drainAndRestart},
		{name: "rotten blobs", weight: 3, do: corruptBlobs},
		{name: "full disk at one", weight: 2, do: fullDisks(1)},
		{name: "full disks at all", weight: 2, do: fullDisks(allNodes)},
		{name: "slow disk at one", weight: 2, do: slowDisks(1)},
		{name: "slow disks at all", weight: 2, do: slowDisks(allNodes)},
		{name: "hanging disk at the leader", weight: 1, do: hangingDisk},
		{name: "wipe one", weight: 2, needsHealthy: true, do: wipeNode},
		{name: "leave and come back", weight: 2, needsHealthy: true, do: leaveAndRejoin},
	}
}

// wait sleeps for a random duration between shortest and longest.
func (w *workload) wait(shortest, longest time.Duration) {
	w.cluster.pause(shortest + rand.N(longest-shortest))
}

// some returns n different nodes in random order, or the whole cluster if n is allNodes.
func (w *workload) some(n int) []*node {
	all := w.cluster.nodes
	if n == allNodes {
		return all
	}

	var chosen []*node
	for _, i := range rand.Perm(len(all))[:n] {
		chosen = append(chosen, all[i])
	}
	return chosen
}

// leader returns the leader, or a random node if the cluster doesn't elect one within readyTimeout.
func (w *workload) leader() *node {
	c := w.cluster
	ctx, cancel := context.WithTimeout(c.ctx, readyTimeout)
	defer cancel()

	leader, err := c.processes.Leader(ctx)
	if err != nil {
		return w.pick()
	}
	return c.nodes[slices.Index(c.processes.Nodes, leader)]
}

// each calls do for all items in parallel, and joins the errors.
func each[T any](items []T, do func(T) error) error {
	errs := make([]error, len(items))
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { errs[i] = do(item) })
	}

	calls.Wait()
	return errors.Join(errs...)
}

func killNodes(n int) func(*workload) error {
	return func(w *workload) error {
		victims := w.some(n)
		err := each(victims, (*node).Kill)
		w.wait(0, 4*time.Second)
		return errors.Join(err, each(victims, (*node).Start))
	}
}

func killRepeatedly(w *workload) error {
	victim := w.pick()

	var errs []error
	for range 6 {
		errs = append(errs, victim.Kill())
		errs = append(errs, victim.Start())
		w.wait(0, 1500*time.Millisecond)
	}
	return errors.Join(errs...)
}

func killLeader(w *workload) error {
	leader := w.leader()
	err := leader.Kill()
	w.wait(0, 5*time.Second)
	return errors.Join(err, leader.Start())
}

func restartNode(w *workload) error {
	victim := w.pick()
	err := victim.Stop()
	return errors.Join(err, victim.Start())
}

func pauseNodes(n int) func(*workload) error {
	return func(w *workload) error {
		victims := w.some(n)
		err := each(victims, (*node).freeze)
		w.wait(100*time.Millisecond, 6*time.Second)
		return errors.Join(err, each(victims, (*node).thaw))
	}
}

func pauseLeaderRepeatedly(w *workload) error {
	leader := w.leader()

	var errs []error
	for range 15 {
		errs = append(errs, leader.freeze())
		w.wait(50*time.Millisecond, 900*time.Millisecond)

		errs = append(errs, leader.thaw())
		w.wait(10*time.Millisecond, 200*time.Millisecond)
	}
	return errors.Join(errs...)
}

func isolateNode(w *workload) error {
	err := w.cluster.isolate(w.pick())
	return errors.Join(err, w.healLater())
}

func isolateLeader(w *workload) error {
	err := w.cluster.isolate(w.leader())
	return errors.Join(err, w.healLater())
}

func cutOneWay(w *workload) error {
	var errs []error
	for range 1 + rand.IntN(3) {
		pair := w.some(2)
		errs = append(errs, w.cluster.cut(pair[0], pair[1]))
	}

	errs = append(errs, w.healLater())
	return errors.Join(errs...)
}

func cutPair(w *workload) error {
	pair := w.some(2)
	err := w.cluster.cutBothWays(pair[0], pair[1])
	return errors.Join(err, w.healLater())
}

// healLater leaves the network partitioned for a few seconds, and then heals it.
func (w *workload) healLater() error {
	w.wait(time.Second, 8*time.Second)
	return w.cluster.heal()
}

func transferLeadership(w *workload) error {
	var errs []error
	for range 4 {
		_, err := w.pick().pier("cluster", "transfer")
		errs = append(errs, err)
		w.wait(100*time.Millisecond, time.Second)
	}
	return errors.Join(errs...)
}

func powerCut(n int) func(*workload) error {
	return func(w *workload) error { return powerCycle(w.some(n)) }
}

// powerCycle cuts the power of the nodes at the same moment, and then starts them again.
func powerCycle(nodes []*node) error {
	return errors.Join(
		each(nodes, (*node).cutPower),
		each(nodes, (*node).restorePower),
		each(nodes, (*node).Start),
	)
}

// powerCutDuringGC cuts the power of one or two nodes while garbage collection removes the files of deleted images.
func powerCutDuringGC(w *workload) error {
	var collection sync.WaitGroup
	defer collection.Wait()
	collection.Go(func() {
		_, _ = w.pick().pier("trash", "empty", "--yes") // The command fails if its own node loses power.
	})

	w.wait(0, 300*time.Millisecond)
	return powerCycle(w.some(1 + rand.IntN(2)))
}

func drainAndRestart(w *workload) error {
	pair := w.some(2)
	victim, coordinator := pair[0], pair[1]
	if _, err := coordinator.pier("cluster", "drain", victim.Name); err != nil {
		return err
	}

	stopErr := victim.Stop()
	w.wait(0, 5*time.Second)

	startErr := victim.Start()
	w.wait(0, 5*time.Second)

	_, undrainErr := coordinator.pier("cluster", "undrain", victim.Name)
	return errors.Join(stopErr, startErr, undrainErr)
}

func fullDisks(n int) func(*workload) error {
	return func(w *workload) error {
		victims := w.some(n)
		err := each(victims, (*node).fillDisk)
		w.wait(2*time.Second, 6*time.Second)
		return errors.Join(err, each(victims, (*node).freeDisk))
	}
}

// fillDisk writes a file that takes up all free space on the node's disk.
func (x *node) fillDisk() error {
	filler, err := os.Create(filepath.Join(x.mount, "filler"))
	if err != nil {
		return err
	}

	// Write ever smaller chunks, until not even one sector fits.
	chunk := make([]byte, 1<<20)
	for len(chunk) >= 512 {
		if _, err := filler.Write(chunk); err != nil {
			chunk = chunk[:len(chunk)/2]
		}
	}

	return filler.Close()
}

// freeDisk undoes fillDisk. It syncs the disk, because otherwise a later power cut would bring the filler file back.
func (x *node) freeDisk() error {
	err := os.Remove(filepath.Join(x.mount, "filler"))
	return errors.Join(err, shell("sync -f %s", x.mount))
}

// corruptBlobs simulates bit rot in up to five blobs on one node.
func corruptBlobs(w *workload) error {
	victim := w.pick()
	for range 5 {
		img := w.pickPresent()
		if img == nil {
			return nil
		}

		b := oneOf(img.blobs)
		err := flipByte(victim.blobFile(b.digest), int64(rand.IntN(b.size)))
		if errors.Is(err, os.ErrNotExist) {
			continue // The blob hasn't reached this node, or has been deleted.
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// flipByte inverts a random bit of the byte at the given offset in a file.
func flipByte(path string, offset int64) error {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}

	buf := make([]byte, 1)
	if _, err := file.ReadAt(buf, offset); err != nil {
		return errors.Join(err, file.Close())
	}

	buf[0] ^= 1 << rand.IntN(8)
	_, err = file.WriteAt(buf, offset)
	return errors.Join(err, file.Close())
}

func wipeNode(w *workload) error { return w.pick().wipe() }

func leaveAndRejoin(w *workload) error {
	victim := w.pick()
	if _, err := victim.pier("cluster", "leave"); err != nil {
		return err
	}

	victim.ExpectEnd()
	return victim.wipe()
}

// chaos is the random test. In each round it injects a few faults under load, lets the cluster recover, and checks it.
func (w *workload) chaos(o options) {
	pool := choose(o.faults, o.zones)
	if len(pool) == 0 {
		w.must(fmt.Errorf("no fault has %q in its name; some need -zones", o.faults))
		return
	}

	if !w.must(w.addAdministrator()) {
		return
	}

	var err error
	w.cache, err = startCache(w)
	if !w.must(err) {
		return
	}
	defer w.cache.stop()

	webhook, err := startReceiver(w)
	if !w.must(err) {
		return
	}
	defer webhook.stop()

	plan := schedule{
		pool:     pool,
		perRound: o.round,
		end:      time.Now().Add(time.Duration(o.minutes * float64(time.Minute))),
		injected: map[string]int{},
	}
	defer plan.summary()

	// On a fast machine, the clients would fill the disks. They keep their pace, but push smaller blobs.
	const maxBytes, burst = 500 << 20, 20 << 20
	w.volume = rate.NewLimiter(rate.Limit(maxBytes/(60*o.minutes)), burst)

	for round := 1; w.before(plan.end); round++ {
		w.underLoad(o.clients, func() { plan.runRound(w, round) })

		recovered := w.settle()
		w.checkCrashes()
		if !recovered {
			report("the cluster didn't recover, so the remaining checks are skipped; the logs are in %s", w.cluster.dir)
			return
		}

		isLastRound := !time.Now().Before(plan.end)
		w.check(isLastRound)
		w.cache.check()
		webhook.check()
	}

	w.checkAbandoned(plan.injected)

	if o.zones {
		w.checkReplicas(true)
		w.checkFollowed()
	}
}

// before reports whether the deadline is still ahead and the run hasn't been interrupted.
func (w *workload) before(deadline time.Time) bool {
	return time.Now().Before(deadline) && w.cluster.ctx.Err() == nil
}

// schedule draws random faults from a pool until the end of the run.
type schedule struct {
	pool     []fault
	perRound int
	end      time.Time
	// injected counts how often each fault has been drawn, by name.
	injected map[string]int
}

func (s *schedule) runRound(w *workload, round int) {
	w.cluster.pause(time.Second)

	for range s.perRound {
		if !w.before(s.end) {
			return
		}

		f := oneOf(s.pool)
		report("round %d: %s", round, f.name)
		s.injected[f.name]++
		if !w.inject(f) {
			return
		}

		w.wait(0, 3*time.Second)
	}
}

func (s *schedule) summary() {
	for _, name := range slices.Sorted(maps.Keys(s.injected)) {
		report("%4d × %s", s.injected[name], name)
	}
}

// inject runs a fault. It returns false if the fault needs a healthy cluster, and the cluster fails to recover.
func (w *workload) inject(f fault) bool {
	if f.needsHealthy && !w.settleWithoutLoad() {
		return false
	}

	if err := f.do(w); err != nil {
		report("  %s: %v", f.name, err)
	}

	if f.needsHealthy {
		return w.settleWithoutLoad()
	}
	return true
}

// settleWithoutLoad is like settle, but pauses the clients while it waits.
func (w *workload) settleWithoutLoad() bool {
	w.clientGate.Lock()
	defer w.clientGate.Unlock()

	return w.settle()
}

// choose returns the faults whose names contain one of the comma-separated strings in filter. Each fault is repeated
// according to its weight. An empty filter matches all faults.
func choose(filter string, zones bool) []fault {
	all := faults()
	if zones {
		all = append(all, zoneFaults()...)
	}

	var pool []fault
	for _, f := range all {
		if matchesFilter(f.name, filter) {
			pool = append(pool, slices.Repeat([]fault{f}, f.weight)...)
		}
	}
	return pool
}

// must records a violation if a step of a scenario has failed, and reports whether the step succeeded.
func (w *workload) must(err error) bool {
	if err != nil {
		w.violate("a step of the scenario failed: %v", err)
	}
	return err == nil
}

// put pushes a new image through one node. layerSizes gives the size of each layer in bytes. The image isn't recorded
// in the workload, so check doesn't verify it.
func (w *workload) put(x *node, repo, tag string, layerSizes ...int) (*trackedImage, error) {
	const configSize = 500

	img := &trackedImage{repo: repo, tag: tag}
	for _, size := range append([]int{configSize}, layerSizes...) {
		b := newBlob(w.seed.Add(1), size)
		if resp := x.upload(repo, b); !resp.hasStatus(201) {
			return nil, fmt.Errorf("upload to %s: %s", x.Name, resp)
		}
		img.blobs = append(img.blobs, b)
	}

	manifest := w.uniqueManifest(img.blobs...)
	if resp := x.putManifest(repo, tag, manifest); !resp.hasStatus(201) {
		return nil, fmt.Errorf("push to %s: %s", x.Name, resp)
	}

	img.digest = digest.FromBytes(manifest)
	img.acknowledged = true
	return img, nil
}
