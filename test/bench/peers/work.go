package main

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// clients is the default number of concurrent clients.
const clients = 8

const (
	smallLayerSize = 1 << 20
	largeLayerSize = 32 << 20
	largeLayerMB   = largeLayerSize / 1e6
	layersPerImage = 5
	// dockerUploads is how many layers Docker uploads at once.
	dockerUploads = 5
)

// work describes the operations that one row of the table measures.
type work struct {
	name string
	// count is the number of operations in a round.
	count int
	// units is what one operation adds to the reported rate: 1 to count operations, or its size in MB.
	units float64
	// clients overrides the default number of concurrent clients, unless it is 0.
	clients int
	// pause is how long a single client waits before each operation. That time isn't measured.
	pause time.Duration
	// prepare pushes what the operations need, before the measurement begins. It may be nil.
	prepare func(r repository) error
	// do performs the ith operation. It is called concurrently.
	do func(r repository, i int) error
}

// newWork returns the work of one round, with the number of operations divided by divisor. The work must be done in
// order, because later rows use what earlier ones have pushed.
func newWork(divisor int, isCluster bool) []work {
	layers := newLayers(100/divisor*layersPerImage, 64<<10)
	images := work{
		name:  "push and pull images of 5 layers /s",
		count: len(layers) / layersPerImage,
		units: 1,
		do: func(r repository, i int) error {
			return r.pushAndPull(fmt.Sprintf("image%d", i), layers[i*layersPerImage:][:layersPerImage])
		},
	}

	// All further manifests refer to the blobs of the first image, so they need no uploads of their own.
	firstImage := append([]blob{newConfig("image0")}, layers[:layersPerImage]...)

	all := append(layerWork(divisor), images, sequentialWork(divisor))
	all = append(all, manifestWork(divisor, firstImage)...)
	if isCluster {
		all = append(all, clusterWork(divisor, firstImage)...)
	}
	return all
}

// sequentialWork pushes images of ten small layers, with one request at a time.
func sequentialWork(divisor int) work {
	w := imagePushes(max(50/divisor, 1), 10, 64<<10, 1)
	w.name = "push 10 small layers in turn /s"
	w.units = 1
	return w
}

// distantWork pushes images of eight 2 MiB layers as Docker does. The pause lets a distant node catch up, so that one
// push doesn't wait for the replicas of the previous one.
func distantWork(divisor int) work {
	const layers, layerSize = 8, 2 << 20

	w := imagePushes(max(8/divisor, 1), layers, layerSize, dockerUploads)
	w.name = "push 8 × 2 MiB, n3 is distant, MB/s"
	w.units = layers * layerSize / 1e6
	w.pause = 3 * time.Second
	return w
}

// imagePushes returns unnamed work in which one client pushes count images, with the given number of uploads at once.
func imagePushes(count, layers, layerSize, uploads int) work {
	all := newLayers(count*layers, layerSize)

	return work{
		count:   count,
		clients: 1,
		do: func(r repository, i int) error {
			tag := fmt.Sprintf("layers%d-%d", layers, i)
			blobs := append([]blob{newConfig(r.name + tag)}, all[i*layers:][:layers]...)
			return r.pushInParallel(tag, newManifest("", blobs), blobs, uploads)
		},
	}
}

// layerWork pushes and pulls small and large layers.
func layerWork(divisor int) []work {
	small := newLayers(400/divisor, smallLayerSize)
	large := newLayers(max(16/divisor, 1), largeLayerSize)

	return []work{
		{
			name:  "push 1 MiB layers /s",
			count: len(small),
			units: 1,
			do:    func(r repository, i int) error { return r.push(small[i]) },
		},
		{
			name:  "pull 1 MiB layers /s",
			count: 3000 / divisor,
			units: 1,
			do:    func(r repository, i int) error { return r.pull(small[i%len(small)]) },
		},
		{
			name:  "push 32 MiB layers MB/s",
			count: len(large),
			units: largeLayerMB,
			do:    func(r repository, i int) error { return r.push(large[i]) },
		},
		{
			name:  "pull 32 MiB layers MB/s",
			count: 100 / divisor,
			units: largeLayerMB,
			do:    func(r repository, i int) error { return r.pull(large[i%len(large)]) },
		},
	}
}

// manifestWork pushes and pulls manifests that refer to the given blobs.
func manifestWork(divisor int, blobs []blob) []work {
	manifests := make([]blob, 1500/divisor)
	for i := range manifests {
		manifests[i] = newManifest(fmt.Sprint(i), blobs)
	}

	tagged := func(i int) (tag string, manifest blob) {
		i %= len(manifests)
		return fmt.Sprintf("v%d", i), manifests[i]
	}

	return []work{
		{
			name:  "write manifests /s",
			count: len(manifests),
			units: 1,
			do:    func(r repository, i int) error { return r.pushManifest(tagged(i)) },
		},
		{
			name:  "read tags /s",
			count: 10000 / divisor,
			units: 1,
			do:    func(r repository, i int) error { return r.pullManifest(tagged(i)) },
		},
		{
			name:  "read manifests by digest /s",
			count: 10000 / divisor,
			units: 1,
			do: func(r repository, i int) error {
				_, manifest := tagged(i)
				return r.pullManifest(manifest.Digest.String(), manifest)
			},
		},
	}
}

// smallRepositoryWork reads tags in a repository that has only ten. For every read, zot 2.1.23 parses the repository's
// whole index.json, so the repository of manifestWork shows zot at its worst.
func smallRepositoryWork(divisor int) work {
	blobs := append([]blob{newConfig("small")}, newLayers(layersPerImage, 1<<10)...)
	manifests := make([]blob, 10)
	for i := range manifests {
		manifests[i] = newManifest(fmt.Sprint(i), blobs)
	}

	small := func(r repository) repository { return repository{r.server, r.name + "-small"} }

	return work{
		name:  "read tags, repository of 10 /s",
		count: 10000 / divisor,
		units: 1,
		prepare: func(r repository) error {
			for i, manifest := range manifests {
				if err := small(r).pushImage(fmt.Sprint("v", i), manifest, blobs); err != nil {
					return err
				}
			}
			return nil
		},
		do: func(r repository, i int) error {
			i %= len(manifests)
			return small(r).pullManifest(fmt.Sprint("v", i), manifests[i])
		},
	}
}

// clusterWork is the additional work for clusters: uploads that one node relays to another, and many concurrent writes.
func clusterWork(divisor int, blobs []blob) []work {
	relayed := newLayers(max(16/divisor, 1), largeLayerSize)

	manifests := make([]blob, 4800/divisor)
	for i := range manifests {
		manifests[i] = newManifest(fmt.Sprint("more", i), blobs)
	}

	return []work{
		{
			name:  "push 32 MiB through two nodes MB/s",
			count: len(relayed),
			units: largeLayerMB,
			do:    func(r repository, i int) error { return r.upload(relayed[i], true) },
		},
		{
			name:    "write manifests, 64 at once /s",
			count:   len(manifests),
			units:   1,
			clients: 64,
			do:      func(r repository, i int) error { return r.pushManifest(fmt.Sprint("more", i), manifests[i]) },
		},
	}
}

// result is one server's measurement for one round of work.
type result struct {
	// rate is the throughput in work.units per second.
	rate float64
	// cpu is the server's CPU time per operation, and nodeCPU is each node's part of it.
	cpu     time.Duration
	nodeCPU []time.Duration
	// sent is how many bytes each node has sent. It is nil for a single node.
	sent []int64
}

// touchMemory writes to as much memory as a measurement needs, and frees it again. A virtual machine returns free
// memory to its host, and getting a page back takes longer than writing to it. Without this warm-up, that cost would
// hit some servers and not others.
func touchMemory() error {
	memory, err := unix.Mmap(-1, 0, 3<<30, unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}

	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE) // Ask for huge pages, because the page cache uses them too.
	for i := 0; i < len(memory); i += unix.Getpagesize() {
		memory[i] = 1
	}

	return unix.Munmap(memory)
}

// run does the work in a repository, and measures the server's throughput and CPU time.
func (w work) run(r repository) (result, error) {
	if w.prepare != nil {
		if err := w.prepare(r); err != nil {
			return result{}, err
		}
		if _, err := r.settledCPU(); err != nil {
			return result{}, err
		}
	}

	if err := touchMemory(); err != nil {
		return result{}, err
	}

	cpuBefore, err := r.cpu()
	if err != nil {
		return result{}, err
	}

	sentBefore, err := r.sent()
	if err != nil {
		return result{}, err
	}

	took, err := w.doAll(r)
	if err != nil {
		return result{}, err
	}
	<-time.After(w.pause)

	cpuAfter, err := r.settledCPU()
	if err != nil {
		return result{}, err
	}

	sent, err := r.sent()
	if err != nil {
		return result{}, err
	}
	for i := range sent {
		sent[i] -= sentBefore[i]
	}

	measured := result{
		sent: sent,
		rate: float64(w.count) * w.units / took.Seconds(),
	}
	for i := range cpuAfter {
		used := (cpuAfter[i] - cpuBefore[i]) / time.Duration(w.count)
		measured.cpu += used
		measured.nodeCPU = append(measured.nodeCPU, used)
	}

	return measured, r.flush()
}

// doAll shares the operations among concurrent clients, and returns how long they took.
func (w work) doAll(r repository) (time.Duration, error) {
	var taken, paused atomic.Int64
	runClient := func() error {
		for {
			i := int(taken.Add(1)) - 1
			if i >= w.count {
				return nil
			}

			if w.pause > 0 {
				began := time.Now()
				<-time.After(w.pause)
				paused.Add(int64(time.Since(began)))
			}

			if err := w.do(r, i); err != nil {
				return err
			}
		}
	}

	started := time.Now()
	var group errgroup.Group
	for range cmp.Or(w.clients, clients) {
		group.Go(runClient)
	}

	err := group.Wait()
	return time.Since(started) - time.Duration(paused.Load()), err
}
