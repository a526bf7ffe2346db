//go:build e2e

package upgrade

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// waitTimeout is how long a test waits for a condition before it fails.
const waitTimeout = 2 * time.Minute

// program is a build of pier.
type program struct{ version, path string }

func previousCommit(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("previous")
	must(t, err)
	return strings.TrimSpace(string(text))
}

func buildPrevious(t *testing.T) program {
	t.Helper()
	return buildRelease(t, release(previousCommit(t)))
}

// The tests share their binaries, so that each version is built only once.
var (
	binaryDir string
	building  sync.Mutex
)

func TestMain(m *testing.M) {
	var err error
	binaryDir, err = os.MkdirTemp("", "pier-upgrade-")
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(binaryDir) }()

	m.Run()
}

func buildRelease(t *testing.T, r release) program {
	t.Helper()
	return build(t, string(r), "previous", func() string { return extractRelease(t, r) })
}

func buildCurrent(t *testing.T) program {
	t.Helper()
	return build(t, "current", "current", func() string { return "../../.." })
}

// extractRelease returns a directory with the source code of a release.
func extractRelease(t *testing.T, r release) string {
	t.Helper()

	source, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
	if _, err := output(exec.Command("git", "-C", "../../..", "archive", "-o", archive, string(r))); err != nil {
		t.Fatalf("git archive of the release failed: %v\nin a shallow clone, run `git fetch --unshallow` first", err)
	}
	unpack(t, archive, source)
	return source
}

// build compiles the directory that source returns, unless a binary with that name exists already. It uses -trimpath,
// so that all versions share their unchanged packages in Go's cache.
func build(t *testing.T, name, version string, source func() string) program {
	t.Helper()

	building.Lock()
	defer building.Unlock()

	shared := filepath.Join(binaryDir, name)
	if _, err := os.Stat(shared); err != nil {
		cmd := exec.CommandContext(t.Context(), "go", "build", "-C", source(), "-trimpath", "-buildvcs=false",
			"-ldflags", "-s -w -X main.version="+version, "-o", shared, "./cmd/pier")
		cmd.Env = append(os.Environ(), "GOTOOLCHAIN=local") // the go.mod of 0.1.0 names a toolchain to download
		_, err := output(cmd)
		must(t, err)
	}

	// Link the shared binary into a separate directory for each test, because that directory also serves as HOME.
	p := program{version: version, path: filepath.Join(t.TempDir(), "pier")}
	must(t, os.Symlink(shared, p.path))
	return p
}

func unpack(t *testing.T, archive, dir string) {
	t.Helper()
	_, err := output(exec.Command("tar", "-x", "-f", archive, "-C", dir))
	must(t, err)
}

// run runs a pier command without the user's environment and saved logins, and returns its output. The optional token
// authenticates commands that use --server.
func (p program) run(ctx context.Context, token string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.path, args...)
	cmd.Env = []string{"HOME=" + filepath.Dir(p.path), "TMPDIR=" + filepath.Dir(p.path), "PIER_TOKEN=" + token}

	// Pass on PATH, which `pier scan run --exec` needs to find a shell, and the S3 variables, which a restore needs.
	for _, name := range []string{"PATH", "AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"} {
		cmd.Env = append(cmd.Env, name+"="+os.Getenv(name))
	}
	if secretFile := os.Getenv("PIER_CLUSTER_SECRET_FILE"); secretFile != "" {
		cmd.Env = append(cmd.Env, "PIER_CLUSTER_SECRET_FILE="+secretFile)
	}

	out, err := output(cmd)
	if err != nil {
		return out, fmt.Errorf("the %s version: %w", p.version, err)
	}
	return out, nil
}

// start starts a cluster in dir. It stops when the test ends.
func (p program) start(t *testing.T, dir string, nodes int, hosts ...process.Host) *process.Cluster {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	c, err := process.Start(ctx, process.Config{Binary: p.path, Dir: dir, Nodes: nodes, Hosts: hosts})
	must(t, err)

	stopAtCleanup(t, c)
	return c
}

// stopAtCleanup stops a cluster when the test ends, and fails the test if a node has crashed.
func stopAtCleanup(t *testing.T, c *process.Cluster) {
	t.Cleanup(func() {
		if err := c.Stop(); err != nil {
			t.Errorf("the cluster didn't stop cleanly: %v", err)
		}
		for _, n := range c.Nodes {
			for _, crash := range n.TakeCrashes() {
				t.Errorf("%s crashed: %v", n.Name, crash)
			}
			if t.Failed() {
				t.Logf("the log of %s ends with: %s", n.Name, n.LastLines(10))
			}
		}
	})
}

// password is the password of all users, also in the backups of testdata.
const password = "correct horse battery"

// runConfirmed runs a command. It adds --yes only if the binary asks for it, because earlier versions refuse that flag.
func runConfirmed(t *testing.T, n *process.Node, input, command string) (string, error) {
	t.Helper()

	out, err := n.PierWithInput(t.Context(), input, strings.Fields(command)...)
	if err != nil && strings.Contains(err.Error(), "Add --yes") {
		return n.PierWithInput(t.Context(), input, strings.Fields(command+" --yes")...)
	}
	return out, err
}

// configure adds users, a grant, a policy, a webhook and a robot. It returns the robot's secret.
func configure(t *testing.T, n *process.Node, webhookURL string) (secret string) {
	t.Helper()

	for _, line := range []string{
		"user add root --password-stdin",
		"user add alice --password-stdin --group dev",
		"access grant group:dev push team/**",
		"policy set team/** --immutable v* --quota 1GiB",
		"webhook add deploy " + webhookURL + " --registry registry.example.org",
		"robot add ci --grant admin:** --grant push:**",
	} {
		wait.Until(t, waitTimeout, line, func() (err error) {
			secret, err = n.PierWithInput(t.Context(), password, strings.Fields(line)...)
			if err != nil && strings.Contains(err.Error(), "already") && !strings.HasPrefix(line, "robot") {
				// Treat this error as success: an earlier attempt of the command timed out, but still took effect.
				return nil
			} else if err != nil && strings.Contains(err.Error(), "already") {
				secret, err = runConfirmed(t, n, "", "robot rotate ci")
			}
			return err
		})
	}

	return secret
}

// output returns the standard output of a command. Its error contains the standard error.
func output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", cmd, err, stderr.Bytes())
	}
	return string(out), err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
