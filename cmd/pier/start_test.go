package main

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// Health checks may start the binary twice a second, so no package may do much work before main. The usual culprit is a
// regular expression that repeats a Unicode class a counted number of times.
func TestPackagesInitializeCheaply(t *testing.T) {
	const maxBytes = 1 << 20

	cmd := exec.CommandContext(t.Context(), "pier", "version")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()

	packages := regexp.MustCompile(`init (pier/\S+) .* (\d+) bytes`).FindAllStringSubmatch(string(out), -1)
	if err != nil || len(packages) == 0 {
		t.Fatalf("pier version = %v, want a trace of the packages:\n%s", err, out)
	}

	for _, match := range packages {
		if allocated, _ := strconv.Atoi(match[2]); allocated > maxBytes {
			t.Errorf("%s allocates %d bytes at each start, want at most %d", match[1], allocated, maxBytes)
		}
	}
}
