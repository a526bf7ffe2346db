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

	"pier/test/kit/ports"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()

	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

// run parses the flags, and runs the benchmark that they select.
func run(ctx context.Context) error {
	pier := flag.String("pier", "bin/pier", "path of the pier binary to measure")
	old := flag.String("old", "", "an earlier build of Pier, to compare with instead of other registries")
	nodes := flag.Int("nodes", 0, "measure only this many nodes; the default is 1 and then 3, or only 1 with -old")
	distant := flag.Bool("distant", false, "with -old: push to three nodes, of which one is 20 ms and 100 Mbit/s away")
	all := flag.Bool("all", false, "with -old: measure one node, three nodes and -distant, one after another")
	dir := flag.String("dir", ".build/peers", "directory for disk images and logs; a run needs up to 40 GB")
	rounds := flag.Int("rounds", 3, "how many times each measurement is repeated")
	quick := flag.Bool("quick", false, "do a fiftieth of the work, to check this program in seconds")
	fleet := flag.Bool("fleet", false, "let hundreds of machines pull at once, from Pier and from distribution")
	crowd := flag.Bool("crowd", false, "let 10,000 machines pull from three nodes, and keep their connections open")
	cache := flag.Bool("cache", false, "pull through Pier and through distribution's proxy mode")
	rows := flag.String("rows", "", "measure only rows whose names contain this text; reads need the pushes above them")
	flag.Parse()

	if os.Getenv(machinesVariable) != "" {
		return runMachines(ctx)
	}

	layouts, err := chooseLayouts(*nodes, *old != "", *distant, *all)
	if err != nil {
		return err
	}
	if err := enterPrivateNetwork(ctx); err != nil {
		return err
	}

	// Every benchmark divides its amount of work by divisor.
	divisor := 1
	if *quick {
		divisor = 50
	}

	workDir, err := filepath.Abs(*dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(workDir, 0o755); err != nil {
		return err
	}

	k, err := writeKeys(workDir)
	if err != nil {
		return err
	}

	switch {
	case *fleet:
		withoutTokens := k.distribution("log: {level: info}")
		return runFleets(ctx, fleets(divisor), []program{k.pier("pier", *pier, singleNode), withoutTokens}, workDir)
	case *crowd:
		return runFleets(ctx, crowds(divisor), k.builds(*pier, *old, threeNodes), workDir)
	case *cache:
		return runCache(ctx, *pier, workDir, *rounds, divisor)
	}

	for _, l := range layouts {
		if err := runThroughput(ctx, k.programs(*pier, *old, l), workDir, *rows, *rounds, divisor); err != nil {
			return err
		}
	}
	return nil
}

// chooseLayouts returns the layouts that the flags -nodes, -old, -distant and -all select.
func chooseLayouts(nodes int, hasOld, distant, all bool) ([]layout, error) {
	withDistantNode := layout{nodes: 3, distant: true, onlyFirst: true}

	switch {
	case !hasOld && (distant || all):
		return nil, errors.New("-distant and -all compare two builds; add -old BINARY")
	case !hasOld && nodes == 0:
		return []layout{singleNode, threeNodes}, nil
	case !hasOld && nodes != 1 && nodes != 3:
		return nil, fmt.Errorf("the other registries run on 1 or 3 nodes; add -old BINARY to measure %d", nodes)
	case all:
		return []layout{singleNode, threeNodes, withDistantNode}, nil
	case distant:
		return []layout{withDistantNode}, nil
	}
	return []layout{{nodes: max(nodes, 1)}}, nil
}

// roundsPerDisk is the number of rounds after which the servers are restarted with empty disks. Three nodes write 5 GB
// per round, so more rounds would need too much space.
const roundsPerDisk = 3

// runThroughput is the default benchmark. It compares how fast the programs accept pushes and serve pulls.
func runThroughput(ctx context.Context, all []program, dir, rows string, rounds, divisor int) error {
	againstMinIO := all[1].isOnMinIO()
	if againstMinIO {
		if _, err := exec.LookPath(minioBinary); err != nil {
			fmt.Printf("\nskipping distribution on MinIO: %v\n", err)
			return nil
		}
		divisor = max(divisor, minioDivisor)
	}

	var claim ports.Claim
	defer claim.Release()

	var results table
	var columns []string
	runOnNewDisks := func(rounds int) error {
		ctx, stopServers := context.WithCancel(ctx)
		defer stopServers()

		servers, err := startAll(ctx, all, dir, &claim)
		if err != nil {
			return err
		}
		columns = names(servers)

		isCluster := all[0].nodes > 1 && !all[0].onlyFirst
		err = results.compare(servers, rounds, func() []work {
			if all[0].distant {
				return []work{distantWork(divisor)}
			}

			round := append(newWork(divisor, isCluster), smallRepositoryWork(divisor))
			return slices.DeleteFunc(round, func(w work) bool { return !strings.Contains(w.name, rows) })
		})
		if err != nil {
			return err
		}

		return results.recordMemory(servers)
	}

	for done := 0; done < rounds; done += roundsPerDisk {
		if err := runOnNewDisks(min(roundsPerDisk, rounds-done)); err != nil {
			return err
		}
	}

	if len(results.rows) == 0 {
		return fmt.Errorf("no row has %q in its name; try -rows push", rows)
	}

	fmt.Printf("\nPier has %d node(s).\n", all[0].nodes)
	results.print(columns...)

	switch {
	case againstMinIO:
		results.printCosts(columns...)
		fmt.Println(minioNote)
	case all[1].nodes > 1:
		results.printTraffic(all[1].nodes)
	}
	return nil
}

// startAll starts the programs, and skips those that aren't installed. It fails if fewer than two remain.
func startAll(ctx context.Context, all []program, dir string, claim *ports.Claim) ([]*server, error) {
	var servers []*server
	for _, p := range all {
		s, err := start(ctx, p, dir, claim)
		if errors.Is(err, exec.ErrNotFound) {
			fmt.Printf("skipping %s: %v\n", p.name, err)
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

func names(servers []*server) []string {
	var all []string
	for _, s := range servers {
		all = append(all, s.name)
	}
	return all
}

// table collects the results of a benchmark, with a row for each kind of work and a column for each server. The first
// column is Pier. The zero value is an empty table.
type table struct {
	rows []row
	// memory is the highest result of totalPeakMemory for each server, by name.
	memory map[string]int64
}

type row struct {
	name string
	// results is indexed by column, and then by round.
	results [][]result
}

// compare measures all servers for a number of rounds. It calls newRound for each round, so that each has new content.
func (t *table) compare(servers []*server, rounds int, newRound func() []work) error {
	for round := range rounds {
		var repos []repository
		for _, s := range servers {
			repos = append(repos, repository{s, fmt.Sprintf("bench/round%d", round)})
		}

		for _, w := range newRound() {
			if err := t.measure(w.name, w, round, repos...); err != nil {
				return err
			}
		}
	}

	return nil
}

// measure does the work in each repository, one for each column, and adds the results to the named row. For fairness, a
// different repository goes first in each round.
func (t *table) measure(name string, w work, round int, repos ...repository) error {
	index := slices.IndexFunc(t.rows, func(r row) bool { return r.name == name })
	if index < 0 {
		index = len(t.rows)
		t.rows = append(t.rows, row{name: name, results: make([][]result, len(repos))})
	}
	r := &t.rows[index]

	for i := range repos {
		column := (round + i) % len(repos)
		result, err := w.run(repos[column])
		if err != nil {
			return err
		}
		r.results[column] = append(r.results[column], result)
	}

	return nil
}

// recordMemory notes how much memory the servers have needed. Call it before they are stopped.
func (t *table) recordMemory(servers []*server) error {
	if t.memory == nil {
		t.memory = make(map[string]int64)
	}

	for _, s := range servers {
		peak, err := s.totalPeakMemory()
		if err != nil {
			return err
		}
		t.memory[s.name] = max(t.memory[s.name], peak)
	}
	return nil
}

// printHeadings begins a table with a title and a heading for each server. It doesn't end the line.
func printHeadings(title string, columns []string) {
	fmt.Printf("\n| %-35s |", title)
	for _, column := range columns {
		fmt.Printf(" %12s |", column)
	}
}

// print writes the table as Markdown, with the given column headings.
func (t *table) print(columns ...string) {
	printHeadings(fmt.Sprintf("%d processors, %d clients", runtime.NumCPU(), clients), columns)
	fmt.Printf(" ratio | CPU ratio | CPU ms |\n|---|%s\n", strings.Repeat("---:|", len(columns)+3))

	for _, r := range t.rows {
		r.print()
	}

	fmt.Println("\nMedians of all rounds. The ratios are Pier's speed and CPU time over those of the fastest\n" +
		"other server in the row. The last column is each Pier node's CPU time for an operation, until it has\n" +
		"nothing left to do.")
}

// print writes the median rate of each server, and then compares Pier with the fastest of the others.
func (r row) print() {
	fmt.Printf("| %-35s |", r.name)

	var fastestPeer int
	var fastestRate float64
	for column, results := range r.results {
		rate := median(len(results), func(round int) float64 { return results[round].rate })
		fmt.Printf(" %12s |", formatRate(rate))

		if column > 0 && rate > fastestRate {
			fastestPeer = column
			fastestRate = rate
		}
	}

	pier, peer := r.results[0], r.results[fastestPeer]
	speedRatio := median(len(pier), func(round int) float64 { return pier[round].rate / peer[round].rate })
	cpuRatio := median(len(pier), func(round int) float64 { return float64(pier[round].cpu) / float64(peer[round].cpu) })
	fmt.Printf(" %5.2f | %9.2f |", speedRatio, cpuRatio)

	for node := range pier[0].nodeCPU {
		seconds := median(len(pier), func(round int) float64 { return pier[round].nodeCPU[node].Seconds() })
		fmt.Printf(" %6.2f", 1000*seconds)
	}
	fmt.Println(" |")
}

// formatRate rounds a rate to a whole number, unless that would leave only one digit.
func formatRate(rate float64) string {
	if rate < 10 {
		return fmt.Sprintf("%.1f", rate)
	}
	return fmt.Sprintf("%.0f", rate)
}

// printCosts writes a table of each server's CPU time and memory.
func (t *table) printCosts(columns ...string) {
	printHeadings("CPU ms for an operation", columns)
	fmt.Printf("\n|---|%s\n", strings.Repeat("---:|", len(columns)))

	for _, r := range t.rows {
		fmt.Printf("| %-35s |", r.name)
		for _, results := range r.results {
			seconds := median(len(results), func(round int) float64 { return results[round].cpu.Seconds() })
			fmt.Printf(" %12.2f |", 1000*seconds)
		}
		fmt.Println()
	}

	fmt.Printf("| %-35s |", "peak memory, MB")
	for _, column := range columns {
		fmt.Printf(" %12d |", t.memory[column]/1e6)
	}
	fmt.Println()

	fmt.Println("\nCPU time and peak resident memory are sums over all processes on all nodes.")
}

// printTraffic writes a table of the bytes that each node of two clusters has sent in all rounds.
func (t *table) printTraffic(nodes int) {
	fmt.Printf("\n| %-35s |", "MB sent: new / old = ratio")
	for node := range nodes {
		fmt.Printf(" %24s |", nodeName(node))
	}
	fmt.Printf(" all nodes |\n|---|%s\n", strings.Repeat("---:|", nodes+1))

	printSum := func(name string, rows ...row) {
		fmt.Printf("| %-35s |", name)

		var allCurrent, allOld float64
		for node := range nodes {
			current, old := sentMB(rows, 0, node), sentMB(rows, 1, node)
			fmt.Printf(" %7.1f / %7.1f = %4.2f |", current, old, current/old)

			allCurrent += current
			allOld += old
		}
		fmt.Printf(" %9.2f |\n", allCurrent/allOld)
	}

	for _, r := range t.rows {
		printSum(r.name, r)
	}

	// Downloads by clients would hide the traffic between the nodes.
	onlyReads := func(r row) bool { return strings.HasPrefix(r.name, "pull") || strings.HasPrefix(r.name, "read") }
	printSum("all rows that push or write", slices.DeleteFunc(slices.Clone(t.rows), onlyReads)...)

	fmt.Println("\nn1 is the leader. The bytes include headers, and the responses to clients. Which node passes\n" +
		"a layer on depends on the random node IDs, so a single node's ratio needs many rounds.")
}

// sentMB adds up what one node of a column's server has sent for the rows.
func sentMB(rows []row, column, node int) float64 {
	var total int64
	for _, r := range rows {
		for _, result := range r.results[column] {
			total += result.sent[node]
		}
	}
	return float64(total) / 1e6
}

// median returns the median of value over all rounds. If there are two middle values, it returns the larger one.
func median(rounds int, value func(round int) float64) float64 {
	values := make([]float64, rounds)
	for round := range values {
		values[round] = value(round)
	}

	slices.Sort(values)
	return values[rounds/2]
}
