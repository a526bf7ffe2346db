package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// options holds the command-line flags, which parseOptions describes.
type options struct {
	pier     string
	minutes  float64
	clients  int
	nodes    int
	round    int
	name     string
	dir      string
	faults   string
	scenario string
	without  string
	programs string
	replicas int
	zones    bool
	gray     bool
	idle     bool
	retries  bool
	failover bool
	keep     bool
}

func parseOptions() options {
	scenarioNames := strings.Join(slices.Sorted(maps.Keys(scenarios())), ", ")
	omissionNames := strings.Join(slices.Sorted(maps.Keys(omissions())), ", ")

	var o options
	flag.StringVar(&o.pier, "pier", "", "path of the pier binary to test (default: build it)")
	flag.Float64Var(&o.minutes, "minutes", 5, "how many minutes to inject faults for")
	flag.IntVar(&o.clients, "clients", 8, "concurrent clients")
	flag.IntVar(&o.nodes, "nodes", 3, "nodes in the cluster")
	flag.IntVar(&o.round, "round", 5, "faults between two checks")
	flag.StringVar(&o.name, "name", "chaos", "prefix of the network namespaces, which must differ between concurrent runs")
	flag.StringVar(&o.dir, "dir", "/dev/shm", "directory for disk images and logs")
	flag.StringVar(&o.faults, "faults", "",
		"inject only the faults whose names contain one of these comma-separated texts")
	flag.StringVar(&o.scenario, "case", "", "comma-separated scenarios to run, or all: "+scenarioNames)
	flag.StringVar(&o.without, "without", "",
		"build Pier without a safeguard, to check that the test fails: "+omissionNames)
	flag.IntVar(&o.replicas, "replicas", 0, "number of replicas of each blob (default: one on every node)")
	flag.BoolVar(&o.zones, "zones", false,
		"run six nodes in three zones with three replicas, and a cache node; ignores -nodes and -replicas")
	flag.BoolVar(&o.gray, "gray", false, "print how long requests take while one of three nodes is sick")
	flag.BoolVar(&o.failover, "failover", false, "print what real clients see when a node or a link fails")
	flag.BoolVar(&o.idle, "idle", false, "print what idle nodes write and send while HAProxy checks them")
	flag.BoolVar(&o.retries, "retries", false, "print which requests real clients repeat after which faults")
	flag.StringVar(&o.programs, "programs", defaultPrograms, "comma-separated real clients to run, or skopeo")
	flag.BoolVar(&o.keep, "keep", false, "keep the disk images after the run, or with -failover the logs of each fault")

	flag.Parse()
	return o
}

// runDir returns the directory for this run's disk images and logs.
func (o options) runDir() string { return filepath.Join(o.dir, o.name) }

// binary returns the path of the binary to test.
func (o options) binary() string { return cmp.Or(o.pier, filepath.Join(o.runDir(), "pier")) }

// insideEnv is the environment variable that tells the re-executed program that it is already inside its network
// namespace. Its value is the name of the run.
const insideEnv = "PIER_TEST_CHAOS"

func main() {
	o := parseOptions()
	if os.Getenv(insideEnv) != o.name {
		fmt.Fprintln(os.Stderr, buildAndEnterNamespace(o))
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	violations, err := run(ctx, o)
	stop()

	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	case violations > 0:
		os.Exit(1)
	}
}

// buildAndEnterNamespace builds Pier unless the options name a binary, and then re-executes this program inside its
// network namespace. The build comes first, because it may have to download modules. It returns only if a step fails.
func buildAndEnterNamespace(o options) error {
	if o.pier != "" && o.without != "" {
		return errors.New("-without builds its own binary, so it can't be combined with -pier")
	}

	if err := os.MkdirAll(o.runDir(), 0o755); err != nil {
		return err
	}

	if o.pier == "" {
		if err := build(context.Background(), o.binary(), o.without); err != nil {
			return err
		}
	}

	return enterNamespace(o.name)
}

// report prints a line of progress, prefixed with the time of day.
func report(format string, args ...any) {
	fmt.Printf("%s %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// run runs the random test or the selected scenarios, and returns the number of violations that it found.
func run(ctx context.Context, o options) (int, error) {
	dir := o.runDir()

	binary, err := filepath.Abs(o.binary())
	if err != nil {
		return 0, err
	}
	o.pier = binary

	if o.failover {
		return runFailover(ctx, o)
	}
	if o.retries {
		return 0, runRetries(ctx, o)
	}
	if o.idle {
		return runIdle(ctx, o)
	}
	if o.gray {
		return runGray(ctx, o, dir)
	}
	if o.scenario != "" {
		return runScenarios(ctx, o, dir)
	}

	random := scenario{nodes: o.nodes, disk: defaultDisk, run: func(w *workload) { w.chaos(o) }}
	random.args = []string{"--insecure-http"} // The clients that change grants log in.
	if o.zones {
		random.nodes = inZones
		random.disk = zonedDisk
	}
	return runOnce(ctx, o, dir, random)
}

// runScenarios runs the scenarios that the -case flag selects, and returns their total number of violations.
func runScenarios(ctx context.Context, o options, dir string) (int, error) {
	all := scenarios()
	names := strings.Split(o.scenario, ",")
	if o.scenario == "all" {
		names = slices.Sorted(maps.Keys(all))
	}

	total := 0
	for _, name := range names {
		s, ok := all[name]
		if !ok {
			return total, fmt.Errorf("unknown scenario %q; -help lists the values of -case", name)
		}

		report("=== %s: %s", name, s.about)
		violations, err := runOnce(ctx, o, dir, s)
		total += violations
		if violations > 0 {
			saveLogs(dir, name)
		}

		if err != nil || ctx.Err() != nil {
			return total, err
		}
	}

	return total, nil
}

// saveLogs copies the nodes' logs to a subdirectory, because the next scenario overwrites the originals.
func saveLogs(dir, name string) {
	saved := filepath.Join(dir, name)
	if err := shell("mkdir -p %s && cp %s/*.log %[1]s", saved, dir); err == nil {
		report("the logs are in %s", saved)
	}
}

// runOnce runs a scenario on a new cluster, and returns the number of violations.
func runOnce(ctx context.Context, o options, dir string, s scenario) (int, error) {
	c, err := newCluster(ctx, o, dir, s)
	defer c.close(o.keep)
	if err != nil {
		return 0, err
	}

	w := newWorkload(c)
	if c.hasZones() {
		stop := w.watchVoters()
		s.run(w)
		stop()
	} else {
		s.run(w)
	}

	if ctx.Err() != nil {
		return 0, ctx.Err()
	}

	w.checkAlarms()
	w.summary()
	return len(w.violations), nil
}

// omission is a patch that removes a safeguard from Pier's source by replacing old with new in a file. The chaos test
// must find violations in the patched build, which shows that the checks work.
type omission struct{ file, old, new string }

func omissions() map[string]omission {
	return map[string]omission{
		"fsync":        {"blobsync/store/store.go", "fsync: disk.Sync", "fsync: func(*os.File) error { return nil }"},
		"zones":        {"blobsync/placement/layout.go", `if !known || n.Zone == "" {`, "if !known || true {"},
		"confirmation": {"cluster/propose_late.go", "if !late.HasChecks(ctx) {", "if true {"},
		"leases":       {"api/lease.go", "if info.Operator() || needsNoLease(r) {", "if true {"},
		"waiting":      {"cluster/lease_revocation.go", "if !time.Now().Before(end) {", "if true {"},
		"refusals":     {"images/propose/reads.go", "case caller.IsOperator || g.log.ServesStale():", "case true:"},
		"reads": {
			"cluster/readindex.go", " ReadIndex(ctx context.Context) error {\n",
			" ReadIndex(ctx context.Context) error {\n\tif ctx.Err() == nil {\n\t\treturn nil\n\t}\n",
		},
	}
}

// build compiles Pier to the path binary. If without isn't empty, it names the omission to apply.
func build(ctx context.Context, binary, without string) error {
	args := []string{"build", "-o", binary}
	if without != "" {
		overlay, err := writeOverlay(binary, without)
		if err != nil {
			return err
		}
		args = append(args, "-overlay", overlay)
	}

	cmd := exec.CommandContext(ctx, "go", append(args, "./cmd/pier")...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build pier: %w\n%s", err, out)
	}
	return nil
}

// writeOverlay applies the named omission to a copy of its source file, next to the binary. It returns the path of a
// file for `go build -overlay` that substitutes the copy, so the source tree stays unchanged.
func writeOverlay(binary, name string) (string, error) {
	patch, ok := omissions()[name]
	if !ok {
		return "", fmt.Errorf("unknown safeguard %q; -help lists the values of -without", name)
	}

	original, err := filepath.Abs(patch.file)
	if err != nil {
		return "", err
	}
	source, err := os.ReadFile(original)
	if err != nil {
		return "", fmt.Errorf("-without must run in the module's root directory: %w", err)
	}

	patched := strings.Replace(string(source), patch.old, patch.new, 1)
	if patched == string(source) {
		return "", fmt.Errorf("%s no longer has the code to patch; update %q in omissions()", patch.file, name)
	}

	replacement := binary + ".go.txt"
	if err := os.WriteFile(replacement, []byte(patched), 0o600); err != nil {
		return "", err
	}

	overlay := binary + ".overlay.json"
	mapping := fmt.Appendf(nil, `{"Replace":{%q:%q}}`, original, replacement)
	return overlay, os.WriteFile(overlay, mapping, 0o600)
}
