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
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// fault is something that goes wrong under load. It ends by itself, except for what settle repairs.
type fault struct {
	name   string
	weight int
	// needsHealthy: the cluster must be whole before and after it, since a disk is lost or a push must succeed.
	needsHealthy bool
	do           func(w *workload) error
}

func faults() []fault {
	return []fault{
		{"kill one", 4, false, killNodes(1)},
		{"kill two", 3, false, killNodes(2)},
		{"kill all", 3, false, killNodes(0)},
		{"kill one again and again", 2, false, killRepeatedly},
		{"kill the leader", 3, false, func(w *workload) error {
			x := w.leader()
			err := x.Kill()
			w.wait(0, 5*time.Second)
			return errors.Join(err, x.Start())
		}},
		{"restart one", 2, false, func(w *workload) error { x := w.pick(); return errors.Join(x.Stop(), x.Start()) }},
		{"pause one", 3, false, pauseNodes(1)},
		{"pause two", 2, false, pauseNodes(2)},
		{"pause the leader again and again", 2, false, pauseLeaderRepeatedly},
		{"cut one off", 4, false, func(w *workload) error { return w.healLater(w.cluster.isolate(w.pick())) }},
		{"cut the leader off", 3, false, func(w *workload) error { return w.healLater(w.cluster.isolate(w.leader())) }},
		{"one-way cuts", 4, false, func(w *workload) error {
			var err error
			for range 1 + rand.IntN(3) {
				v := w.some(2)
				err = errors.Join(err, w.cluster.cut(v[0], v[1]))
			}
			return w.healLater(err)
		}},
		{"cut two from each other", 2, false, func(w *workload) error {
			v := w.some(2)
			return w.healLater(errors.Join(w.cluster.cut(v[0], v[1]), w.cluster.cut(v[1], v[0])))
		}},
		{"transfer leadership", 2, false, transferLeadership},
		{"power cut at one", 4, false, powerCut(1)},
		{"power cut at all", 5, false, powerCut(0)},
		{"power cut during a collection", 3, false, powerCutDuringGC},
		{"drain and stop one", 3, false, drainAndRestart},
		{"rotten blobs", 3, false, func(w *workload) error { return w.rot(w.pick(), 5) }},
		{"full disk at one", 2, false, fullDisks(1)},
		{"full disks at all", 2, false, fullDisks(0)},
		{"slow disk at one", 2, false, slowDisks(1)},
		{"slow disks at all", 2, false, slowDisks(0)},
		{"hanging disk at the leader", 1, false, hangingDisk},
		{"wipe one", 2, true, func(w *workload) error { return w.pick().wipe() }},
		{"leave and come back", 2, true, func(w *workload) error {
			x := w.pick()
			if _, err := x.pier("cluster", "leave"); err != nil {
				return err
			}
			x.ExpectEnd()
			return x.wipe()
		}},
	}
}

func (w *workload) wait(from, to time.Duration) { w.cluster.pause(from + rand.N(to-from)) }

// some picks n nodes; 0 is all.
func (w *workload) some(n int) []*node {
	all := w.cluster.nodes
	if n == 0 {
		return all
	}
	var out []*node
	for _, i := range rand.Perm(len(all))[:n] {
		out = append(out, all[i])
	}
	return out
}

// leader returns the leader, or any node if the cluster elects none.
func (w *workload) leader() *node {
	c := w.cluster
	ctx, cancel := context.WithTimeout(c.ctx, readyTimeout)
	defer cancel()
	n, err := c.processes.Leader(ctx)
	if err != nil {
		return w.pick()
	}
	return c.nodes[slices.Index(c.processes.Nodes, n)]
}

// each does the same to several nodes at once.
func each(nodes []*node, do func(*node) error) error {
	errs := make(chan error, len(nodes))
	for _, x := range nodes {
		go func() { errs <- do(x) }()
	}
	var all error
	for range nodes {
		all = errors.Join(all, <-errs)
	}
	return all
}

func killNodes(n int) func(*workload) error {
	return func(w *workload) error {
		v := w.some(n)
		err := each(v, (*node).Kill)
		w.wait(0, 4*time.Second)
		return errors.Join(err, each(v, (*node).Start))
	}
}

func killRepeatedly(w *workload) error {
	x := w.pick()
	var err error
	for range 6 {
		err = errors.Join(err, x.Kill(), x.Start())
		w.wait(0, 1500*time.Millisecond)
	}
	return err
}

func pauseNodes(n int) func(*workload) error {
	return func(w *workload) error {
		v := w.some(n)
		err := each(v, (*node).freeze)
		w.wait(100*time.Millisecond, 6*time.Second)
		return errors.Join(err, each(v, (*node).thaw))
	}
}

func pauseLeaderRepeatedly(w *workload) error {
	x := w.leader()
	var err error
	for range 15 {
		err = errors.Join(err, x.freeze())
		w.wait(50*time.Millisecond, 900*time.Millisecond)
		err = errors.Join(err, x.thaw())
		w.wait(10*time.Millisecond, 200*time.Millisecond)
	}
	return err
}

// healLater leaves the network cut for a while.
func (w *workload) healLater(err error) error {
	w.wait(time.Second, 8*time.Second)
	return errors.Join(err, w.cluster.heal())
}

func transferLeadership(w *workload) error {
	var err error
	for range 4 {
		_, failed := w.pick().pier("cluster", "transfer")
		err = errors.Join(err, failed)
		w.wait(100*time.Millisecond, time.Second)
	}
	return err
}

func powerCut(n int) func(*workload) error {
	return func(w *workload) error {
		v := w.some(n)
		return errors.Join(each(v, (*node).cutPower), each(v, (*node).restorePower), each(v, (*node).Start))
	}
}

// powerCutDuringGC cuts the power while nodes remove the files of deleted images.
func powerCutDuringGC(w *workload) error {
	x, v := w.pick(), w.some(1+rand.IntN(2))
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = x.pier("trash", "empty", "--yes") // it may have no power
	}()
	w.wait(0, 300*time.Millisecond)
	err := errors.Join(each(v, (*node).cutPower), each(v, (*node).restorePower), each(v, (*node).Start))
	<-done
	return err
}

func drainAndRestart(w *workload) error {
	v := w.some(2)
	_, err := v[1].pier("cluster", "drain", v[0].Name)
	if err != nil {
		return err
	}
	err = v[0].Stop()
	w.wait(0, 5*time.Second)
	err = errors.Join(err, v[0].Start())
	w.wait(0, 5*time.Second)
	_, failed := v[1].pier("cluster", "undrain", v[0].Name)
	return errors.Join(err, failed)
}

func fullDisks(n int) func(*workload) error {
	return func(w *workload) error {
		v := w.some(n)
		err := each(v, func(x *node) error { return fill(filepath.Join(x.mount, "filler")) })
		w.wait(2*time.Second, 6*time.Second)
		return errors.Join(err, each(v, func(x *node) error {
			// Without the sync, a power cut would bring the file back.
			return errors.Join(os.Remove(filepath.Join(x.mount, "filler")), shell("sync -f %s", x.mount))
		}))
	}
}

// fill takes all that is free of a disk.
func fill(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	for piece := make([]byte, 1<<20); len(piece) >= 512; {
		if _, err := f.Write(piece); err != nil {
			piece = piece[:len(piece)/2]
		}
	}
	return f.Close()
}

// rot changes a byte in some blobs of one node.
func (w *workload) rot(x *node, n int) error {
	for range n {
		img := w.pickPresent()
		if img == nil {
			return nil
		}
		b := img.blobs[rand.IntN(len(img.blobs))]
		err := flipByte(x.blobFile(b.digest), int64(rand.IntN(b.size)))
		if err != nil && !errors.Is(err, os.ErrNotExist) { // it isn't there yet, or was deleted
			return err
		}
	}
	return nil
}

func flipByte(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	one := make([]byte, 1)
	_, err = f.ReadAt(one, at)
	if err == nil {
		one[0] ^= 1 << rand.IntN(8)
		_, err = f.WriteAt(one, at)
	}
	return errors.Join(err, f.Close())
}

// chaos runs rounds of load with faults, and a check after each.
func (w *workload) chaos(o options) {
	pool := choose(o.faults, o.zones)
	if len(pool) == 0 {
		w.must(fmt.Errorf("no fault has %q in its name; some need -zones", o.faults))
		return
	}
	counts := map[string]int{}
	var err error
	if w.cache, err = startCache(w); !w.must(err) {
		return
	}
	defer w.cache.stop()
	hook, err := startReceiver(w)
	if !w.must(err) {
		return
	}
	defer hook.stop()
	end := time.Now().Add(time.Duration(o.minutes * float64(time.Minute)))
	whole := true
	for round := 1; time.Now().Before(end) && w.cluster.ctx.Err() == nil; round++ {
		w.underLoad(o.clients, func() {
			w.cluster.pause(time.Second)
			for i := 0; i < o.round && time.Now().Before(end) && w.cluster.ctx.Err() == nil; i++ {
				f := pool[rand.IntN(len(pool))]
				report("round %d: %s", round, f.name)
				counts[f.name]++
				if !w.inject(f) {
					return
				}
				w.wait(0, 3*time.Second)
			}
		})
		whole = w.settle()
		w.checkCrashes()
		if !whole {
			report("the rest can't be checked; the logs are in %s", w.cluster.dir)
			break
		}
		w.check(!time.Now().Before(end))
		w.cache.check()
		hook.check()
	}
	if whole && o.zones {
		w.checkReplicas(true)
		w.checkFollowed()
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		report("%4d × %s", counts[name], name)
	}
}

// inject lets a fault happen. The clients rest before and after a disk is lost, until the cluster is whole.
func (w *workload) inject(f fault) bool {
	whole := func() bool {
		w.clientGate.Lock()
		defer w.clientGate.Unlock()
		return w.settle()
	}
	if f.needsHealthy && !whole() {
		return false
	}
	if err := f.do(w); err != nil {
		report("  %s: %v", f.name, err)
	}
	return !f.needsHealthy || whole()
}

// choose returns the faults whose names contain one of the words, as often as their weights say.
func choose(words string, zones bool) []fault {
	all := faults()
	if zones {
		all = append(all, zoneFaults()...)
	}
	var pool []fault
	for _, f := range all {
		chosen := slices.ContainsFunc(strings.Split(words, ","), func(word string) bool {
			return strings.Contains(f.name, word)
		})
		for range f.weight {
			if chosen {
				pool = append(pool, f)
			}
		}
	}
	return pool
}

// must reports an error that keeps a case from going on.
func (w *workload) must(err error) bool {
	if err != nil {
		w.violate("the case can't go on: %v", err)
	}
	return err == nil
}

// put pushes an image through one node. Its sizes are those of the layers.
func (w *workload) put(x *node, repo, tag string, sizes ...int) (*trackedImage, error) {
	img := &trackedImage{repo: repo, tag: tag}
	for _, n := range append([]int{500}, sizes...) {
		b := newBlob(w.seed.Add(1), n)
		if a := upload(func() *node { return x }, repo, b); !a.hasStatus(201) {
			return nil, fmt.Errorf("upload to %s: %s", x.Name, a)
		}
		img.blobs = append(img.blobs, b)
	}
	body := manifestOf(fmt.Sprint(w.seed.Add(1)), img.blobs...)
	img.digest = digest.FromBytes(body)
	if a := x.putManifest(repo, tag, body); !a.hasStatus(201) {
		return nil, fmt.Errorf("push to %s: %s", x.Name, a)
	}
	img.acknowledged = true
	return img, nil
}
