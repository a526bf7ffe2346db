package main

import (
	"context"
	"fmt"
	"os/exec"
	"path"
	"strings"

	"pier/test/kit/ports"
)

// runImport compares `pier import` with `skopeo sync`. Both copy a repository from distribution to one node of Pier.
// Each gets new images in each round.
func runImport(ctx context.Context, pier, dir string, rounds, share int) error {
	var claim ports.Claim
	defer claim.Release()
	to, err := start(ctx, programs(pier, "", 1)[0], dir, &claim)
	if err != nil {
		return err
	}
	origin, err := start(ctx, programs(pier, "", 1)[1], dir, &claim)
	if err != nil {
		return err
	}
	host := func(s *server) string { return strings.TrimPrefix(s.url(), "http://") }
	copyRepository := func(r repository, _ int) error {
		cmd := exec.CommandContext(ctx, to.binary, "import", origin.url(), r.name, "--server", to.url())
		if path.Dir(r.name) == "skopeo" {
			cmd = exec.CommandContext(ctx, "skopeo", "sync", "--all", "--preserve-digests", "--src", "docker", "--dest",
				"docker", "--src-tls-verify=false", "--dest-tls-verify=false", host(origin)+"/"+r.name, host(to)+"/skopeo")
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", cmd, err, out)
		}
		return nil
	}
	rows := make([]row, 4)
	for round := range rounds {
		for i, kind := range []struct{ count, layers, size int }{{100, 5, 256 << 10}, {8, 3, 32 << 20}} {
			var pair []repository
			var pull work
			for _, tool := range []string{"pier", "skopeo"} {
				var push work
				push, pull = imageWork(max(kind.count/share, 1), kind.layers, kind.size)
				name := fmt.Sprintf("%s/round%d-%d", tool, round, i)
				if _, err := push.run(repository{origin, name}); err != nil {
					return err
				}
				pair = append(pair, repository{to, name})
			}
			w := work{pull.name, 1, pull.units * float64(pull.count), copyRepository}
			for j, when := range []string{"first: ", "again: "} {
				if err := rows[2*i+j].add(when+w.name, w, round, pair...); err != nil {
					return err
				}
			}
		}
	}
	printTable([]*server{{program: program{name: "pier import"}}, {program: program{name: "skopeo sync"}}}, rows)
	return nil
}
