package main

import (
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// clients is the number of concurrent clients.
const clients = 8

// manyAtOnce is the row that has 64 clients.
const manyAtOnce = "write manifests, 64 at once /s"

// work is what a row of the table measures.
type work struct {
	name  string
	count int     // operations in a round
	units float64 // images or megabytes in an operation
	do    func(r repository, i int) error
}

// newWork returns the work of one round, divided by share. Later rows use what earlier ones pushed.
func newWork(share int, cluster bool) []work {
	small, large := newLayers(400/share, 1<<20), newLayers(max(16/share, 1), 32<<20)
	const perImage = 5
	layers := newLayers(100/share*perImage, 64<<10)
	first := append([]blob{newConfig("image0")}, layers[:perImage]...) // pushed with the first image
	manifests := make([]blob, 1500/share)
	for i := range manifests {
		manifests[i] = newManifest(fmt.Sprint(i), first)
	}
	tag := func(i int) (string, blob) { i %= len(manifests); return fmt.Sprintf("v%d", i), manifests[i] }
	all := []work{
		{"push 1 MiB layers /s", len(small), 1, func(r repository, i int) error { return r.push(small[i]) }},
		{"pull 1 MiB layers /s", 3000 / share, 1, func(r repository, i int) error { return r.pull(small[i%len(small)]) }},
		{"push 32 MiB layers MB/s", len(large), 32 << 20 / 1e6, func(r repository, i int) error { return r.push(large[i]) }},
		{"pull 32 MiB layers MB/s", 100 / share, 32 << 20 / 1e6, func(r repository, i int) error {
			return r.pull(large[i%len(large)])
		}},
		{"push and pull images of 5 layers /s", len(layers) / perImage, 1, func(r repository, i int) error {
			return r.pushAndPull(fmt.Sprintf("image%d", i), layers[i*perImage:][:perImage])
		}},
		{"write manifests /s", len(manifests), 1, func(r repository, i int) error { return r.pushManifest(tag(i)) }},
		{"read tags /s", 10000 / share, 1, func(r repository, i int) error { return r.pullManifest(tag(i)) }},
		{"read manifests by digest /s", 10000 / share, 1, func(r repository, i int) error {
			_, m := tag(i)
			return r.pullManifest(m.Digest.String(), m)
		}},
	}
	if cluster {
		relayed, more := newLayers(max(16/share, 1), 32<<20), make([]blob, 4800/share)
		for i := range more {
			more[i] = newManifest(fmt.Sprint("more", i), first)
		}
		all = append(all,
			work{"push 32 MiB through two nodes MB/s", len(relayed), 32 << 20 / 1e6, func(r repository, i int) error {
				return r.pushVia(relayed[i], r.url())
			}},
			work{manyAtOnce, len(more), 1, func(r repository, i int) error {
				return r.pushManifest(fmt.Sprint("more", i), more[i])
			}})
	}
	return all
}

// result is how fast a server was.
type result struct {
	rate float64       // units per second
	cpu  time.Duration // the server's processor time per operation
}

// touchMemory uses as much memory as a row needs, and frees it. A virtual machine returns free memory to its host, and
// the first use of a page then takes longer than writing it. That would slow down some servers, and not others.
func touchMemory() error {
	memory, err := unix.Mmap(-1, 0, 3<<30, unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE) // the cache of files uses large pages too
	for i := 0; i < len(memory); i += unix.Getpagesize() {
		memory[i] = 1
	}
	return unix.Munmap(memory)
}

// run does the work in a repository and measures it.
func (w work) run(r repository) (result, error) {
	if err := touchMemory(); err != nil {
		return result{}, err
	}
	before, err := r.cpu()
	if err != nil {
		return result{}, err
	}
	started := time.Now()
	var next atomic.Int64
	var all errgroup.Group
	n := clients
	if w.name == manyAtOnce {
		n = 64
	}
	for range n {
		all.Go(func() error {
			for i := int(next.Add(1)) - 1; i < w.count; i = int(next.Add(1)) - 1 {
				if err := w.do(r, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return result{}, err
	}
	took := time.Since(started)
	after, err := r.settledCPU()
	if err != nil {
		return result{}, err
	}
	return result{float64(w.count) * w.units / took.Seconds(), (after - before) / time.Duration(w.count)}, r.flush()
}
