package main

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/datadir"
	"pier/test/kit/tier"
)

func TestListsGiveUpOnAFrozenNode(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	// Simulate a frozen node with a control socket that takes connections but never reads from them.
	dir := t.TempDir()
	frozen, err := net.Listen("unix", datadir.Socket(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	lines := []string{"apply --export"}
	for _, cmd := range commandsBelow(newRoot()) {
		if cmd.Name() == "ls" && cmd.ValidateArgs(nil) == nil {
			lines = append(lines, strings.TrimPrefix(cmd.CommandPath(), "pier "))
		}
	}

	var running sync.WaitGroup
	for _, line := range lines {
		running.Go(func() {
			var stderr strings.Builder
			code := run(ctx, append(strings.Fields(line), "--data-dir", dir), io.Discard, &stderr)

			if code != cli.ExitFailure || ctx.Err() != nil {
				t.Errorf("pier %s against a frozen node exited with %d, want it to time out by itself with ExitFailure: %s",
					line, code, &stderr)
			}
		})
	}
	running.Wait()
}
