package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// run checks the packages in the given directories, or all of them. The working directory must be the module's root.
func run(dirs []string) error {
	selected, err := selectPackages(dirs)
	if err != nil {
		return err
	}

	work, err := os.MkdirTemp("", "mutations-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	module := filepath.Join(work, "module")
	if err := copyModule(module); err != nil {
		return err
	}

	var failures []error
	for _, pkg := range selected {
		mutants, err := mutate(module, pkg.dir, work)
		if err == nil {
			err = pkg.judge(os.Stdout, mutants)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", pkg.dir, err))
		}
	}
	return errors.Join(failures...)
}

func selectPackages(dirs []string) ([]target, error) {
	if len(dirs) == 0 {
		return targets, nil
	}

	var selected []target
	for _, dir := range dirs {
		i := slices.IndexFunc(targets, func(t target) bool { return t.dir == filepath.Clean(dir) })
		if i < 0 {
			return nil, fmt.Errorf("the package %s has no recorded score; add it to test/mutations/packages.go", dir)
		}
		selected = append(selected, targets[i])
	}
	return selected, nil
}

// copyModule copies the source code without the history and the build results, which gremlins would copy for each
// package.
func copyModule(to string) error {
	entries, err := os.ReadDir(".")
	if err != nil {
		return err
	}

	for _, entry := range entries {
		name := entry.Name()
		isSource := !strings.HasPrefix(name, ".") && !slices.Contains([]string{"bin", "data", "dist"}, name)
		if !entry.IsDir() || !isSource {
			continue
		}

		if err := os.CopyFS(filepath.Join(to, name), os.DirFS(name)); err != nil {
			return err
		}
	}

	for _, name := range []string{"go.mod", "go.sum"} {
		data, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(to, name), data, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// mutate runs gremlins on the package in dir, and returns what became of each mutant. It keeps its files in work.
func mutate(module, dir, work string) ([]mutant, error) {
	wrapper := filepath.Join(module, "test", "mutations", "wrapper")

	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(name, args...)
		cmd.Dir = module
		cmd.Env = append(os.Environ(),
			"PATH="+wrapper+string(os.PathListSeparator)+os.Getenv("PATH"),
			"GOFLAGS="+os.Getenv("GOFLAGS")+" -trimpath", // Otherwise the copies couldn't share Go's build cache.
			"GOTMPDIR="+work,
		)
		return cmd
	}

	// Tests that fail anyway would seem to kill every mutant.
	unchanged := command(filepath.Join(wrapper, "go"), "test", "-failfast")
	unchanged.Dir = filepath.Join(module, dir)
	if output, err := unchanged.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("the tests fail without any mutation: %w\n%s", err, output)
	}

	// The wrapper has its own limits, so gremlins gets a timeout that it never reaches.
	report := filepath.Join(work, strings.ReplaceAll(dir, "/", "-")+".json")
	gremlins := command("gremlins", "unleash", "--workers=1", "--timeout-coefficient=10000", "--output="+report, "./"+dir)
	if output, err := gremlins.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("gremlins: %w\n%s", err, output)
	}

	data, err := os.ReadFile(report)
	if err != nil {
		return nil, err
	}
	return parseReport(data, os.DirFS(filepath.Join(module, dir)))
}
