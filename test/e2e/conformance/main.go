package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"pier/test/kit/process"
)

// options are the command's flags.
type options struct {
	scenarios    []string
	versions     []string
	registry     string
	work         string
	binary       string
	kills        int
	killInterval time.Duration
	downtime     time.Duration
	timeout      time.Duration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

func parse(args []string) (options, error) {
	var o options
	flags := flag.NewFlagSet("conformance", flag.ContinueOnError)
	scenarios := flags.String("scenario", "one,three,secure,kill",
		"comma-separated scenarios to run: one, three, secure, kill")
	versions := flags.String("version", "1.1,dev", "comma-separated versions of the spec to test")
	flags.StringVar(&o.registry, "registry", "", "host:port of a running registry to test instead of the scenarios")
	flags.StringVar(&o.work, "work", ".build", "directory for programs, data and reports")
	flags.StringVar(&o.binary, "pier", "", "path of the pier binary (default: build it)")
	flags.IntVar(&o.kills, "kills", 3, "minimum number of leaders that the kill scenario kills per version")
	flags.DurationVar(&o.killInterval, "every", 10*time.Second, "how often the kill scenario kills the leader")
	flags.DurationVar(&o.downtime, "dead", 3*time.Second, "how long a killed leader stays dead")
	flags.DurationVar(&o.timeout, "timeout", 10*time.Minute, "timeout for the whole run")

	if err := flags.Parse(args); err != nil {
		return o, err
	}

	o.versions = strings.Split(*versions, ",")
	o.scenarios = strings.Split(*scenarios, ",")
	for _, s := range o.scenarios {
		if !slices.Contains([]string{"one", "three", "secure", "kill"}, s) {
			return o, fmt.Errorf("unknown scenario %q; choose from one, three, secure and kill", s)
		}
	}

	work, err := filepath.Abs(o.work)
	if err != nil {
		return o, fmt.Errorf("find the work directory: %w", err)
	}
	o.work = work
	return o, nil
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()

	s, err := buildSuite(ctx, o.work)
	if err != nil {
		return err
	}

	s.runDir, err = os.MkdirTemp(filepath.Join(o.work, "conformance"), "run-")
	if err != nil {
		return fmt.Errorf("create a directory for this run: %w", err)
	}

	if err := runAll(ctx, s, o); err != nil {
		return fmt.Errorf("%w\nlogs and reports: %s", err, s.runDir)
	}
	return os.RemoveAll(s.runDir)
}

// runAll runs the selected scenarios, or tests an existing registry if the options name one.
func runAll(ctx context.Context, s suite, o options) error {
	if o.registry != "" {
		return runVersions(ctx, s, o, "registry", o.registry)
	}

	if o.binary == "" {
		binary, err := process.Build(ctx, s.runDir)
		if err != nil {
			return err
		}
		o.binary = binary
	}

	errs := make([]error, len(o.scenarios))
	var parallel sync.WaitGroup
	for i, name := range o.scenarios {
		if name != "kill" {
			parallel.Go(func() { errs[i] = runScenario(ctx, s, o, name) })
		}
	}
	parallel.Wait()

	// The kill scenario runs alone, because the load of the others would slow down its elections.
	if slices.Contains(o.scenarios, "kill") {
		errs = append(errs, runScenario(ctx, s, o, "kill"))
	}
	return errors.Join(errs...)
}

// runVersions runs the suite against a registry, once for each selected version of the spec.
func runVersions(ctx context.Context, s suite, o options, scenario, registry string, env ...string) error {
	var errs []error
	for _, version := range o.versions {
		cfg := runConfig{
			name:          scenario,
			version:       version,
			registry:      registry,
			env:           env,
			accessControl: scenario == "secure",
		}
		errs = append(errs, s.once(ctx, cfg))
	}

	return errors.Join(errs...)
}
