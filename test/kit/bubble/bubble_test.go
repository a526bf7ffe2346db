package bubble

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"pier/test/kit/tier"
)

// The skip happens in a second process, because CI accepts no skipped test.
func TestSkipInsideABubbleIsReported(t *testing.T) {
	if os.Getenv("SKIP_IN_BUBBLE") != "" {
		Test(t, tier.Full)
		return
	}

	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v")
	child.Env = append(os.Environ(), "SKIP_IN_BUBBLE=1", "FULL_TESTS=", "LONG_TESTS=")

	output, err := child.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "--- SKIP: "+t.Name()) {
		t.Errorf("a test that skips in a bubble printed %q (error: %v), want SKIP", output, err)
	}
}
