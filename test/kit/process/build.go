package process

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// Build compiles the pier binary into dir, and returns its path. If the build fails, the error includes the compiler's
// output. It keeps the caller's Go settings, so that it can reuse the packages that were compiled for the tests.
func Build(ctx context.Context, dir string) (string, error) {
	binary := filepath.Join(dir, "pier")

	// Linking is faster without DWARF data, which neither stack traces nor profiles need.
	build := exec.CommandContext(ctx, "go", "build", "-ldflags=-w", "-o", binary, "pier/cmd/pier")

	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build pier: %w\n%s", err, out)
	}
	return binary, nil
}

// StartForTest is like Start, but stops the nodes when the test ends. It uses a temporary directory if cfg.Dir is
// empty, and builds the binary if cfg.Binary is empty.
func StartForTest(t testing.TB, cfg Config) *Cluster {
	t.Helper()

	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	if cfg.Binary == "" {
		binary, err := Build(t.Context(), t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		cfg.Binary = binary
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := c.Stop(); err != nil {
			t.Error(err)
		}
	})
	return c
}
