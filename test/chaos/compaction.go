package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
)

// compaction cuts the power of all nodes during compactions and right after them, while a client pushes tags. The
// client uploads no blobs, because the cluster would take a minute to give up those that a power cut destroys.
func compaction(w *workload) {
	img, err := w.put(w.pick(), "team/app", "first", 1000)
	if !w.must(err) {
		return
	}

	ctx, stopPushing := context.WithCancel(w.cluster.ctx)
	pushed := make(chan map[string]digest.Digest)
	go func() { pushed <- w.pushTags(ctx, img) }()

	w.compactWithPowerCuts()
	stopPushing()
	tags := <-pushed

	recovered := w.settle()
	w.checkCrashes()
	if !recovered {
		return
	}

	for _, x := range w.cluster.nodes {
		if x.hasUnfinishedCopy() {
			w.violate("%s has kept the file of an interrupted compaction", x.Name)
		}

		for tag, want := range tags {
			if resp := x.getManifest(requestTimeout, img.repo, tag); !resp.serves(want) {
				w.violate("LOST: %s doesn't serve the acknowledged tag %s: %s", x.Name, tag, resp)
			}
		}
	}
	report("checked %d acknowledged tags on every node", len(tags))
}

// pushTags pushes new manifests with the blobs of img until ctx is done, and returns the acknowledged tags.
func (w *workload) pushTags(ctx context.Context, img *trackedImage) map[string]digest.Digest {
	tags := map[string]digest.Digest{}
	for i := 0; ctx.Err() == nil; i++ {
		tag := fmt.Sprint("v", i)
		manifest := w.uniqueManifest(img.blobs...)
		if resp := w.pick().putManifest(img.repo, tag, manifest); resp.hasStatus(201) {
			tags[tag] = digest.FromBytes(manifest)
		}

		w.cluster.pause(2 * time.Millisecond)
	}

	return tags
}

// compactWithPowerCuts interrupts several compactions, and then cuts the power right after completed ones.
func (w *workload) compactWithPowerCuts() {
	const wantedHits, maxRounds = 4, 10

	hits := 0
	for round := 0; hits < wantedHits && round < maxRounds; round++ {
		w.cluster.pause(time.Second)

		interrupted, err := w.interruptCompactions(w.cluster.nodes)
		if !w.must(err) || !w.awaitReady() {
			return
		}
		hits += interrupted
	}

	report("%d power cuts interrupted a compaction", hits)
	if hits < wantedHits {
		w.violate("only %d power cuts interrupted a compaction, want at least %d", hits, wantedHits)
	}

	w.must(each(w.cluster.nodes, (*node).compact))
	w.must(powerCycle(w.cluster.nodes))
}

func powerCutDuringCompaction(w *workload) error {
	hits, err := w.interruptCompactions(w.some(oneOf([]int{1, 2, allNodes})))
	report("  %d power cuts interrupted a compaction", hits)
	return err
}

// interruptCompactions starts a compaction on each node, cuts the power, and starts the nodes again. It returns how
// many of the nodes died before their compaction had finished.
func (w *workload) interruptCompactions(nodes []*node) (int, error) {
	var hits atomic.Int64
	err := each(nodes, func(x *node) error {
		running, finished := context.WithCancel(w.cluster.ctx)

		var command sync.WaitGroup
		defer command.Wait()
		command.Go(func() {
			defer finished()
			_ = x.compact() // The command fails when its node loses power.
		})

		for running.Err() == nil && !x.hasUnfinishedCopy() {
			w.cluster.pause(200 * time.Microsecond)
		}
		w.wait(0, 10*time.Millisecond)

		err := x.Kill()
		if x.hasUnfinishedCopy() {
			hits.Add(1)
		}
		return errors.Join(err, x.cutPower())
	})

	return int(hits.Load()), errors.Join(err, each(nodes, (*node).restorePower), each(nodes, (*node).Start))
}

func (x *node) compact() error {
	_, err := x.pier("cluster", "compact")
	return err
}

func (x *node) hasUnfinishedCopy() bool {
	_, err := os.Stat(x.DataDir + "/state.db.compacting")
	return err == nil
}
