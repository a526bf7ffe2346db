package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// writeMillionTags creates a state with a million tags, 100,000 manifests and 1,000 repositories. It applies real
// commands, but in large transactions without fsync, since only reading is measured.
func writeMillionTags(b *testing.B) string {
	path := filepath.Join(b.TempDir(), "s")
	s := open(b, path)
	configure(s)
	s.db.NoSync = true

	index := uint64(1)
	for r := range 1000 {
		repo := oci.Repo(fmt.Sprintf("team/repo-%04d", r))
		commands := []Command{LinkBlob{Repo: repo, Digest: blobDigest(r), Size: 1, Origin: "n1"}}
		for m := range 100 {
			var tags []oci.Tag
			for t := range 10 {
				tags = append(tags, oci.Tag(fmt.Sprintf("v%04d", 10*m+t)))
			}
			subject := digest.FromString(fmt.Sprint(r, m))
			commands = append(commands, image(repo, []digest.Digest{blobDigest(r)}, subject, tags...))
		}

		var logs []*raft.Log
		for _, c := range commands {
			index++
			data, err := Encode(CommandID{}, c)
			if err != nil {
				b.Fatal(err)
			}
			logs = append(logs, &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data})
		}
		s.ApplyBatch(logs)
	}

	if err := s.WaitApplied(b.Context(), index); err != nil { // the last batches may not be committed yet
		b.Fatal(err)
	}
	if c, err := s.Counts(); err != nil || c.Tags != 1e6 {
		b.Fatalf("counts = %+v, %v; want a million tags", c, err)
	}

	if err := errors.Join(s.db.Sync(), s.Close()); err != nil {
		b.Fatal(err)
	}
	return path
}

// BenchmarkMillionTags measures a registry with a million tags. The budgets: a page in 10 ms at the 99th percentile, a
// start in 5 s, 100 MB of heap.
func BenchmarkMillionTags(b *testing.B) {
	path := writeMillionTags(b)

	b.Run("open", func(b *testing.B) {
		for b.Loop() {
			s, err := Open(Config{Path: path})
			if err != nil {
				b.Fatal(err)
			}
			if err := s.Close(); err != nil {
				b.Fatal(err)
			}
		}
	})

	before := liveHeapBytes()
	s := open(b, path)
	b.Run("tags", func(b *testing.B) {
		benchmarkPages(b, func(repo, tag string) (int, error) {
			got, _, err := s.Tags(oci.Repo(repo), tag, 100)
			return len(got), err
		})
		b.ReportMetric(max(liveHeapBytes()-before, 0)/1e6, "MB-heap")
	})

	b.Run("catalog", func(b *testing.B) {
		benchmarkPages(b, func(repo, _ string) (int, error) {
			got, _, err := s.Repositories("", repo, 100)
			return len(got), err
		})
	})

	b.Run("retention", func(b *testing.B) { // This is the hourly cost of a policy for all repositories.
		for b.Loop() {
			readAllTags(b, s)
		}
		info, err := os.Stat(path)
		b.ReportMetric(float64(info.Size())/1e5, "B/image") // Each image has ten tags.
		if err != nil {
			b.Fatal(err)
		}
	})

	b.Run("delete-and-restore", func(b *testing.B) { // a repository with a thousand tags
		for b.Loop() {
			must(b, s, DeleteRepository{Repo: "team/repo-0500"})
			must(b, s, RestoreRepository{Repo: "team/repo-0500", As: "team/repo-0500"})
		}
	})
}

// readAllTags reads every tag, as a run of the retention policies does.
func readAllTags(b *testing.B, s *Machine) {
	for r := range 1000 {
		for after, more := "", true; more; more = after != "" {
			_, next, err := s.TagsByTime(oci.Repo(fmt.Sprintf("team/repo-%04d", r)), after, 1000)
			if err != nil {
				b.Fatal(err)
			}
			after = next
		}
	}
}

// benchmarkPages reads pages from random positions and reports the 99th percentile.
func benchmarkPages(b *testing.B, read func(repo, tag string) (int, error)) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var took []time.Duration
	for b.Loop() {
		repo, tag := fmt.Sprintf("team/repo-%04d", rnd.IntN(899)), fmt.Sprintf("v%04d", rnd.IntN(899))
		start := time.Now()
		if n, err := read(repo, tag); err != nil || n != 100 {
			b.Fatalf("page size = %d, %v; want 100", n, err)
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "ms-p99")
}

func liveHeapBytes() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func BenchmarkApply(b *testing.B) {
	plain := func(c Command) Command { return c }
	for _, size := range []int{1, 64, 256} {
		b.Run(fmt.Sprintf("batch-%d", size), func(b *testing.B) { benchmarkApply(b, size, plain) })
	}
	b.Run("guarded-256", func(b *testing.B) {
		benchmarkApply(b, 256,
			func(c Command) Command { return Guarded{Command: c} })
	})
}

func benchmarkApply(b *testing.B, size int, as func(Command) Command) {
	s := open(b, filepath.Join(b.TempDir(), "s"))
	configure(s)

	index, n := uint64(1), 0
	for b.Loop() {
		logs := make([]*raft.Log, size)
		for i := range logs {
			index++
			n++
			data, err := Encode(CommandID{Node: "n", Epoch: 1, Seq: index, Done: index - 2},
				as(LinkBlob{Repo: "a", Digest: blobDigest(n), Size: 1}))
			if err != nil {
				b.Fatal(err)
			}
			logs[i] = &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data}
		}
		s.ApplyBatch(logs)
	}

	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "commands/s")
}
