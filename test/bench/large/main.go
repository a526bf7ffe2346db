package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// minImages is the smallest registry in which every part finds something to delete.
const minImages = 100

// build is a pier binary, and its name in the report.
type build struct{ name, binary string }

// benchmark holds the settings and the results of one run of this program.
type benchmark struct {
	// builds begins with the oldest build. That build fills the registries, so that all builds can open them.
	builds    []build
	sizes     []int
	parts     []part
	dir, keep string
	inPlace   bool
	timeout   time.Duration
	report    report
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()

	if err != nil {
		fmt.Fprintln(os.Stderr, "large:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	b, err := parseFlags()
	if err != nil {
		return err
	}

	parent := cmp.Or(b.dir, b.keep, ".build/large")
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	b.dir, err = os.MkdirTemp(parent, "run")
	if err != nil {
		return err
	}

	var failures []error
	for _, size := range b.sizes {
		if ctx.Err() == nil {
			failures = append(failures, b.measureSize(ctx, size))
		}
	}

	b.report.print(os.Stdout, b.builds, b.sizes)
	return errors.Join(append(failures, os.RemoveAll(b.dir))...)
}

func parseFlags() (*benchmark, error) {
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}

	b := &benchmark{}
	pier := flag.String("pier", "bin/pier", "path of the pier binary to measure")
	old := flag.String("old", "", "an earlier build of Pier to measure too")
	sizes := flag.String("sizes", "15000,150000", "numbers of images")
	selected := flag.String("parts", strings.Join(names, ","), "the parts to run, in this order")
	flag.StringVar(&b.dir, "dir", "", "working directory, on the file system of -keep (default -keep or .build/large)")
	flag.StringVar(&b.keep, "keep", "", "keep each filled data directory as `DIR`/SIZE, and reuse it if it exists")
	flag.BoolVar(&b.inPlace, "in-place", false, "change the filled data directory itself instead of a copy")
	flag.DurationVar(&b.timeout, "timeout", 4*time.Hour, "time limit for filling a registry, and for each part")
	flag.Parse()

	if *old != "" {
		if b.inPlace {
			return nil, errors.New("two builds need the same data; leave out -in-place or -old")
		}
		b.builds = append(b.builds, build{"old", *old})
	}
	b.builds = append(b.builds, build{"new", *pier})

	for text := range strings.SplitSeq(*sizes, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < minImages {
			return nil, fmt.Errorf("invalid size %q; give a number of at least %d", text, minImages)
		}
		b.sizes = append(b.sizes, size)
	}

	for name := range strings.SplitSeq(*selected, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("unknown part %q; the parts are %s", name, strings.Join(names, ", "))
		}
		if b.inPlace && parts[i].addsNodes {
			return nil, fmt.Errorf("the part %s can't run with -in-place; choose others with -parts", name)
		}
		b.parts = append(b.parts, parts[i])
	}
	return b, nil
}

// measureSize runs each part with each build. A part that fails doesn't stop the others.
func (b *benchmark) measureSize(ctx context.Context, size int) error {
	filled, err := b.filledDir(ctx, size)
	if err != nil {
		return err
	}

	var failures []error
	for _, p := range b.parts {
		for _, build := range b.builds {
			if ctx.Err() != nil {
				return errors.Join(append(failures, ctx.Err())...)
			}

			if err := b.runPart(ctx, p, column{build, size}, filled, b.inPlace); err != nil {
				fmt.Println("FAILED:", err)
				failures = append(failures, fmt.Errorf("%s, %s build, %d images: %w", p.name, build.name, size, err))
			}
		}
	}
	return errors.Join(failures...)
}

// filledDir returns a data directory with size images, and fills it unless an earlier run has.
func (b *benchmark) filledDir(ctx context.Context, size int) (string, error) {
	filled := filepath.Join(cmp.Or(b.keep, b.dir), strconv.Itoa(size))
	if _, err := os.Stat(filled); err == nil {
		return filled, nil
	}
	if err := os.MkdirAll(filepath.Dir(filled), 0o755); err != nil {
		return "", err
	}

	// The directory gets its name last, so that no later run mistakes a partial registry for a complete one.
	partial := filled + ".partial"
	if err := os.RemoveAll(partial); err != nil {
		return "", err
	}

	if err := b.runPart(ctx, part{name: "fill", run: fill}, column{b.builds[0], size}, partial, true); err != nil {
		return "", errors.Join(fmt.Errorf("push %d images: %w", size, err), os.RemoveAll(partial))
	}
	return filled, os.Rename(partial, filled)
}

// runPart runs a part on a data directory or on a copy, and then removes the part's nodes and files.
func (b *benchmark) runPart(ctx context.Context, p part, c column, dataDir string, inPlace bool) error {
	fmt.Printf("\n== %s, %s build, %d images\n", p.name, c.build.name, c.size)

	ctx, cancel := context.WithTimeout(ctx, b.timeout)
	defer cancel()

	t := &trial{column: c, report: &b.report, dir: filepath.Join(b.dir, p.name)}
	defer func() { _ = os.RemoveAll(t.dir) }() // The end of the run reports what can't be removed.

	if inPlace {
		return t.run(ctx, p, dataDir)
	}

	copied := filepath.Join(t.dir, "n1")
	if err := copyDataDir(ctx, dataDir, copied); err != nil {
		return err
	}
	return t.run(ctx, p, copied)
}
