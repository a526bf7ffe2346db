package main

import (
	"context"
	"fmt"
	"os/exec"
	"path"
	"strings"

	"pier/test/kit/ports"
)

// runImport compares `pier import` with `skopeo sync`. Both copy a repository from distribution to a single Pier node.
func runImport(ctx context.Context, binary, dir string, rounds, divisor int) error {
	var claim ports.Claim
	defer claim.Release()

	pier, err := start(ctx, pierProgram("pier", binary), dir, &claim)
	if err != nil {
		return err
	}
	origin, err := start(ctx, distributionProgram(), dir, &claim)
	if err != nil {
		return err
	}

	b := importBenchmark{origin: origin, pier: pier, divisor: divisor}
	for round := range rounds {
		for i, set := range imageSets {
			if err := b.measure(ctx, fmt.Sprintf("round%d-%d", round, i), round, set); err != nil {
				return err
			}
		}
	}

	b.results.print("pier import", "skopeo sync")
	return nil
}

type importBenchmark struct {
	origin, pier *server
	divisor      int
	results      table
}

// measure pushes new images to the origin for each tool, and lets the tool copy them twice. The second time, the
// destination already has everything.
func (b *importBenchmark) measure(ctx context.Context, repo string, round int, set imageSet) error {
	transfer := work{
		count: 1,
		do:    func(r repository, _ int) error { return b.copyRepository(ctx, r.name) },
	}

	var destinations []repository
	for _, tool := range []string{"pier", "skopeo"} {
		name := tool + "/" + repo
		push, pull := imageWork(set, b.divisor)
		if _, err := push.run(repository{b.origin, name}); err != nil {
			return err
		}

		destinations = append(destinations, repository{b.pier, name})
		transfer.name = pull.name
		transfer.units = pull.units * float64(pull.count)
	}

	if err := b.results.measure("first: "+transfer.name, transfer, round, destinations...); err != nil {
		return err
	}
	return b.results.measure("again: "+transfer.name, transfer, round, destinations...)
}

// copyRepository copies a repository from the origin to Pier. The first component of its name selects the tool.
func (b *importBenchmark) copyRepository(ctx context.Context, name string) error {
	cmd := exec.CommandContext(ctx, b.pier.binary, "import", b.origin.url(), name, "--server", b.pier.url())
	if path.Dir(name) == "skopeo" {
		source := strings.TrimPrefix(b.origin.url(), "http://") + "/" + name
		destination := strings.TrimPrefix(b.pier.url(), "http://") + "/skopeo"
		cmd = exec.CommandContext(ctx, "skopeo", "sync", "--all", "--preserve-digests",
			"--src", "docker", "--dest", "docker", "--src-tls-verify=false", "--dest-tls-verify=false",
			source, destination)
	}

	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}
