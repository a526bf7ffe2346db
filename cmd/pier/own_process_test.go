package main

import (
	"os"
	"os/exec"
	"testing"
)

// inOwnProcess runs a top-level test in a child process, in parallel with other tests. Use it for a test that waits for
// seconds, and can't call t.Parallel because it changes the environment or the directory. The child always runs the
// full tier.
func inOwnProcess(t *testing.T, test func(*testing.T)) {
	const isChild = "TEST_IN_OWN_PROCESS"
	if os.Getenv(isChild) != "" {
		test(t)
		return
	}

	t.Parallel()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	child.Env = append(os.Environ(), isChild+"=1")

	if output, err := child.CombinedOutput(); err != nil {
		t.Errorf("the test failed in its own process: %v\n%s", err, output)
	}
}
