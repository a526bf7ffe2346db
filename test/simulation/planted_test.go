//go:build planted

package simulation

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// maxSeeds is how many seeds the simulation may need to find a bug.
const maxSeeds = 200

var violationLine = regexp.MustCompile(`VIOLATION: (.{1,200})`)

func TestPlantedBugs(t *testing.T) {
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			binary := buildWith(t, b)

			for seed := 1; seed <= maxSeeds; seed++ {
				violation := runSeed(t, binary, seed)
				if violation != "" {
					t.Logf("seed %d finds %s: %s", seed, b.name, violation)
					return
				}
			}
			t.Errorf("%d seeds don't find the bug; add a check, or an operation that provokes it", maxSeeds)
		})
	}
}

// buildWith compiles the simulation with a bug, and returns the path of the test binary.
func buildWith(t *testing.T, b bug) string {
	replacements := map[string]string{}
	for path, source := range b.plant(t) {
		replacements[path] = writeTemp(t, []byte(source))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		t.Fatal(err)
	}

	binary := filepath.Join(t.TempDir(), "simulation.test")
	args := []string{"test", "-c", "-vet=off", "-overlay", writeTemp(t, overlay), "-o", binary}

	// Each bug needs a build of its own, which is faster without inlining and debug information.
	args = append(args, "-gcflags=pier/...=-l -dwarf=false", "-ldflags=-s -w")

	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("the bug doesn't compile: %v\n%s", err, output)
	}
	return binary
}

func writeTemp(t *testing.T, content []byte) (path string) {
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// runSeed returns the violation that a seed reports, or "" if it passes.
func runSeed(t *testing.T, binary string, seed int) string {
	run := exec.CommandContext(t.Context(), binary, "-test.run=^TestSimulation$", "-test.timeout=5m")
	run.Env = append(os.Environ(), fmt.Sprint("SEEDS=", seed), "GOMAXPROCS=1")
	output, err := run.CombinedOutput()
	if err == nil {
		return ""
	}

	match := violationLine.FindSubmatch(output)
	if match == nil {
		t.Fatalf("seed %d fails without a violation: %v\n%s", seed, err, output)
	}
	return string(match[1])
}
