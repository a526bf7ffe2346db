package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"pier/test/kit/ports"
)

func main() {
	pier := flag.String("pier", "bin/pier", "the program to measure")
	old := flag.String("old", "", "an earlier build of Pier, to compare with instead of other registries")
	nodes := flag.Int("nodes", 1, "with -old: measure clusters of so many nodes, each in one process")
	dir := flag.String("dir", ".build/peers", "where the disks and logs are; a run needs up to 40 GB")
	rounds := flag.Int("rounds", 3, "how often each server does everything")
	quick := flag.Bool("quick", false, "do a fiftieth of the work, to check this program in seconds")
	fleet := flag.Bool("fleet", false, "let hundreds of machines pull at once, from Pier and from distribution")
	cache := flag.Bool("cache", false, "pull through Pier and through distribution's proxy mode")
	imports := flag.Bool("import", false, "copy repositories with pier import and with skopeo sync")
	hooks := flag.Bool("webhooks", false, "with -old: give the new build ten webhooks")
	flag.Parse()
	share := 1
	if *quick {
		share = 50
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	work, err := filepath.Abs(*dir)
	if err == nil {
		err = os.MkdirAll(work, 0o755)
	}
	if err == nil && *fleet {
		err = runFleets(ctx, *pier, work, share)
	} else if err == nil && *hooks && *old != "" {
		err = runWebhooks(ctx, programs(*pier, *old, 1), work, *rounds, share)
	} else if err == nil && *cache {
		err = runCache(ctx, *pier, work, *rounds, share)
	} else if err == nil && *imports {
		err = runImport(ctx, *pier, work, *rounds, share)
	} else if err == nil {
		err = run(ctx, programs(*pier, *old, *nodes), work, *rounds, share)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

// roundsPerDisk is after how many rounds the servers start again with empty disks. Three nodes write 5 GB in a round.
const roundsPerDisk = 3

func run(ctx context.Context, all []program, dir string, rounds, share int) error {
	var claim ports.Claim
	defer claim.Release()
	var servers []*server
	var rows []row
	for first := 0; first < rounds; first += roundsPerDisk {
		running, stop := context.WithCancel(ctx)
		var err error
		if servers, err = startAll(running, all, dir, &claim); err == nil {
			newRound := func() []work { return newWork(share, len(servers[0].urls) > 1) }
			rows, err = compare(rows, servers, min(roundsPerDisk, rounds-first), newRound)
		}
		if stop(); err != nil {
			return err
		}
	}
	printTable(servers, rows)
	return nil
}

// startAll starts the programs that are installed.
func startAll(ctx context.Context, all []program, dir string, claim *ports.Claim) (servers []*server, err error) {
	for _, p := range all {
		s, err := start(ctx, p, dir, claim)
		if errors.Is(err, exec.ErrNotFound) {
			fmt.Printf("without %s: %v\n", p.name, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		servers = append(servers, s)
	}
	if len(servers) < 2 {
		return nil, errors.New("there is no other registry to compare with; run make bench-peers")
	}
	return servers, nil
}

// compare lets all servers do new work in each round, and adds the results to the rows.
func compare(rows []row, servers []*server, rounds int, newRound func() []work) ([]row, error) {
	for round := range rounds {
		var repos []repository
		for _, s := range servers {
			repos = append(repos, repository{s, fmt.Sprintf("bench/round%d", round)})
		}
		for i, w := range newRound() {
			if i == len(rows) {
				rows = append(rows, row{})
			}
			if err := rows[i].add(w.name, w, round, repos...); err != nil {
				return nil, err
			}
		}
	}
	return rows, nil
}

// row has the results of each server in each round. The first server is Pier.
type row struct {
	name    string
	results [][]result
}

// add does the work in each repository, and adds the results to the row. Another one goes first in each round.
func (r *row) add(name string, w work, round int, all ...repository) error {
	if r.name = name; r.results == nil {
		r.results = make([][]result, len(all))
	}
	for j := range all {
		at := (round + j) % len(all)
		result, err := w.run(all[at])
		if err != nil {
			return err
		}
		r.results[at] = append(r.results[at], result)
	}
	return nil
}

func printTable(servers []*server, rows []row) {
	fmt.Printf("\n| %-35s |", fmt.Sprintf("%d processors, %d clients", runtime.NumCPU(), clients))
	for _, s := range servers {
		fmt.Printf(" %12s |", s.name)
	}
	fmt.Printf(" ratio | CPU ratio | CPU ms |\n|---|%s\n", strings.Repeat("---:|", len(servers)+3))
	for _, r := range rows {
		fmt.Printf("| %-35s |", r.name)
		best, most := 0, 0.0
		for i, results := range r.results {
			rate := median(len(results), func(n int) float64 { return results[n].rate })
			fmt.Printf(" %12.0f |", rate)
			if i > 0 && rate > most {
				best, most = i, rate
			}
		}
		pier, peer := r.results[0], r.results[best]
		fmt.Printf(" %5.2f | %9.2f | %6.1f |\n",
			median(len(pier), func(n int) float64 { return pier[n].rate / peer[n].rate }),
			median(len(pier), func(n int) float64 { return float64(pier[n].cpu) / float64(peer[n].cpu) }),
			median(len(pier), func(n int) float64 { return float64(pier[n].cpu) / float64(time.Millisecond) }))
	}
	fmt.Println("\nMedians of all rounds. The ratios are Pier's speed and processor time over those of the fastest\n" +
		"other server in the row. The last column is Pier's processor time for an operation, until it has nothing\n" +
		"left to do.")
}

func median(n int, value func(int) float64) float64 {
	all := make([]float64, n)
	for i := range all {
		all[i] = value(i)
	}
	slices.Sort(all)
	return all[n/2]
}
