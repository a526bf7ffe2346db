package main

import (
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

// options are the command line.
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
	replicas int
	zones    bool
	keep     bool
}

func parseOptions() options {
	var o options
	flag.StringVar(&o.pier, "pier", "", "the program to test; empty: build it")
	flag.Float64Var(&o.minutes, "minutes", 5, "how long faults go on")
	flag.IntVar(&o.clients, "clients", 8, "concurrent clients")
	flag.IntVar(&o.nodes, "nodes", 3, "nodes in the cluster")
	flag.IntVar(&o.round, "round", 5, "faults between two checks")
	flag.StringVar(&o.name, "name", "chaos", "prefix of the network namespaces, so that two runs can go on at once")
	flag.StringVar(&o.dir, "dir", "/dev/shm", "where the disks are")
	flag.StringVar(&o.faults, "faults", "", "only faults whose names contain one of these, separated by commas")
	flag.StringVar(&o.scenario, "case", "",
		"run constructed situations, separated by commas, or all: "+strings.Join(slices.Sorted(maps.Keys(scenarios())), ", "))
	flag.StringVar(&o.without, "without", "", "leave something out of the program, to see this test fail: "+
		strings.Join(slices.Sorted(maps.Keys(omissions())), ", "))
	flag.IntVar(&o.replicas, "replicas", 0, "nodes that hold each blob; 0: all")
	flag.BoolVar(&o.zones, "zones", false,
		"run six nodes in three zones with three replicas, and a cache node; ignores -nodes and -replicas")
	flag.BoolVar(&o.keep, "keep", false, "keep the disks")
	flag.Parse()
	return o
}

// insideEnv is the environment variable that names the run. It is set in the run's network namespace.
const insideEnv = "PIER_TEST_CHAOS"

func main() {
	o := parseOptions()
	if os.Getenv(insideEnv) != o.name {
		fmt.Fprintln(os.Stderr, enterNamespace(o.name))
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

// report prints a line with the time.
func report(format string, args ...any) {
	fmt.Printf("%s %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// run runs what the options name and returns how many promises were broken.
func run(ctx context.Context, o options) (int, error) {
	dir := filepath.Join(o.dir, o.name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return 0, err
	}
	if o.pier != "" && o.without != "" {
		return 0, errors.New("-without needs a build of its own: give no -pier")
	}
	if o.pier == "" {
		o.pier = filepath.Join(dir, "pier")
		if err := build(ctx, o.pier, o.without); err != nil {
			return 0, err
		}
	}
	program, err := filepath.Abs(o.pier)
	if err != nil {
		return 0, err
	}
	o.pier = program
	if o.scenario == "" {
		s := scenario{nodes: o.nodes, disk: 1500, run: func(w *workload) { w.chaos(o) }}
		if o.zones {
			s.nodes, s.disk = inZones, zonedDisk
		}
		return runOnce(ctx, o, dir, s)
	}
	all := scenarios()
	names := strings.Split(o.scenario, ",")
	if o.scenario == "all" {
		names = slices.Sorted(maps.Keys(all))
	}
	total := 0
	for _, name := range names {
		s, ok := all[name]
		if !ok {
			return total, fmt.Errorf("there is no case %q", name)
		}
		report("=== %s: %s", name, s.about)
		n, err := runOnce(ctx, o, dir, s)
		if kept := filepath.Join(dir, name); n > 0 && shell("mkdir -p %s && cp %s/*.log %[1]s", kept, dir) == nil {
			report("the logs are in %s", kept) // the next case replaces the others
		}
		if total += n; err != nil || ctx.Err() != nil {
			return total, err
		}
	}
	return total, nil
}

func runOnce(ctx context.Context, o options, dir string, s scenario) (int, error) {
	c, err := newCluster(ctx, o, dir, s)
	if c != nil {
		defer c.close(o.keep)
	}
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
	w.summary()
	return len(w.violations), nil
}

// omission is a piece of the source that the test's promises rest on, and what stands in its place without it.
type omission struct{ file, old, new string }

func omissions() map[string]omission {
	return map[string]omission{
		"fsync": {"blobsync/store/store.go", "fsync: disk.Sync", "fsync: func(*os.File) error { return nil }"},
		"zones": {"blobsync/placement/layout.go", `if !known || n.Zone == "" {`, "if !known || true {"},
		"reads": {
			"cluster/readindex.go", " ReadIndex(ctx context.Context) error {\n",
			" ReadIndex(ctx context.Context) error {\n\tif ctx.Err() == nil {\n\t\treturn nil\n\t}\n",
		},
	}
}

// build compiles the program of this module. The file that an omission changes is replaced for the compiler only.
func build(ctx context.Context, to, without string) error {
	args := []string{"build", "-o", to}
	if without != "" {
		om, ok := omissions()[without]
		if !ok {
			return fmt.Errorf("nothing named %q can be left out", without)
		}
		text, err := os.ReadFile(om.file)
		if err != nil {
			return fmt.Errorf("run this in the module's root: %w", err)
		}
		changed := strings.Replace(string(text), om.old, om.new, 1)
		if changed == string(text) {
			return fmt.Errorf("%s has changed: correct the omission %q", om.file, without)
		}
		source, overlay := to+".go.txt", to+".overlay.json"
		if err := os.WriteFile(source, []byte(changed), 0o600); err != nil {
			return err
		}
		original, err := filepath.Abs(om.file)
		if err != nil {
			return err
		}
		if err := os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace":{%q:%q}}`, original, source), 0o600); err != nil {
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
