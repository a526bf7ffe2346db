package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/rogpeppe/go-internal/testscript"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/dev"
	"pier/cmd/pier/commands/health"
	"pier/test/kit/ports"
	"pier/test/kit/ramdisk"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

// TestMain puts the test binary into PATH under the name pier, and acts as that command if it was started as such.
// testscript.Main would do the same, but would also define the script command `pier`.
func TestMain(m *testing.M) {
	isolateFromMachine()

	// As in main, the ballast keeps a small heap from being collected many times a second.
	ballast := make([]byte, ballastSize/3)
	defer runtime.KeepAlive(ballast)

	switch {
	case filepath.Base(os.Args[0]) != "pier":
		ramdisk.Use()
		wait.SetParallel(6)

		uninstall := installAsPier()
		defer uninstall()
		m.Run()
	case slices.Equal(os.Args[1:], []string{runnerArgument}):
		serveInvocations()
	default:
		os.Exit(run(cli.SignalContext(os.Exit), os.Args[1:], os.Stdout, os.Stderr))
	}
}

// isolateFromMachine keeps the commands from finding a Pier service that is installed on this machine. It also enables
// color on a pseudoterminal, whatever the developer prefers.
func isolateFromMachine() {
	if _, set := os.LookupEnv("PIER_CONFIG"); !set {
		_ = os.Setenv("PIER_CONFIG", "")
	}

	_ = os.Setenv("NO_COLOR", "")
	_ = os.Setenv("TERM", "xterm")
}

// installAsPier copies the test binary into a new directory in PATH. A symbolic link wouldn't do, because some commands
// print the path of their binary.
func installAsPier() (uninstall func()) {
	dir, dirErr := os.MkdirTemp("", "pier-bin-")
	self, selfErr := os.Executable()
	if err := errors.Join(dirErr, selfErr); err != nil {
		panic(err)
	}

	if output, err := exec.Command("cp", self, filepath.Join(dir, "pier")).CombinedOutput(); err != nil {
		panic(fmt.Errorf("copy the test binary: %w: %s", err, output))
	}

	_ = os.Setenv("PATH", dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
	return func() { _ = os.RemoveAll(dir) }
}

func TestScripts(t *testing.T) {
	t.Parallel()

	testscript.Run(t, scriptParams("testdata/script"))
}

// scriptParams returns the environment and the commands for the scripts in a directory.
func scriptParams(dir string) testscript.Params {
	return testscript.Params{
		Dir: dir,
		Setup: func(e *testscript.Env) error {
			// By default, the race detector delays the exit of every command by a second.
			e.Setenv("GORACE", "atexit_sleep_ms=0")

			// The default is /no-home, which root could create. All scripts and later runs would then share its logins.
			e.Setenv("HOME", e.WorkDir+"/.home")

			e.Values[runnerKey{}] = &runner{t: e.T()}

			return setPorts(e)
		},
		// A script leaves itself out of the quick tier with the line `[!full-tier] skip`.
		Condition: func(name string) (bool, error) {
			if name != "full-tier" {
				return false, fmt.Errorf("unknown condition %q", name)
			}
			return tier.IsFull(), nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"await":        await,
			"await-file":   awaitFile,
			"certificates": certificates,
			"code":         exitCode,
			"pier":         runPier,
			"pull":         pullImage,
			"push":         pushImage,
			"terminal":     inTerminal,
			"lists-fit":    listsFit,
			"url":          setURL,

			"dry-runs-print-data":    dryRunsPrintData,
			"shows-print-one-object": showsPrintOneObject,
		},
	}
}

// setPorts reserves ports for the scripts that run `pier dev`, and sets a variable to each value for --port. $FREE has
// free ports for three nodes. With $TAKEN the API port is in use, and with $TAKEN_UDP the gossip port is in use.
func setPorts(e *testscript.Env) error {
	var claim ports.Claim
	e.Defer(claim.Release)

	free, err := claim.Take(1, 2, dev.ClusterStep, dev.ClusterStep+1, dev.ClusterStep+2)
	if err != nil {
		return err
	}

	taken, err := claim.Take(dev.ClusterStep)
	if err != nil {
		return err
	}
	lis, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", taken))
	if err != nil {
		return err
	}
	e.Defer(func() { _ = lis.Close() })

	takenUDP, err := claim.Take(dev.ClusterStep)
	if err != nil {
		return err
	}
	packets, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.1:%d", takenUDP+dev.ClusterStep))
	if err != nil {
		return err
	}
	e.Defer(func() { _ = packets.Close() })

	e.Setenv("FREE", strconv.Itoa(free))
	e.Setenv("TAKEN", strconv.Itoa(taken))
	e.Setenv("TAKEN_UDP", strconv.Itoa(takenUDP))

	return nil
}

// await implements the script command `await DIR`, which waits until the node in that data directory accepts pushes.
func await(ts *testscript.TestScript, _ bool, args []string) {
	poll(ts, "the node of "+args[0]+" didn't become ready", func() bool {
		// Building the whole tree of commands for each attempt would starve the node of CPU time.
		check := health.New()
		check.SetArgs([]string{"--push", "--data-dir", ts.MkAbs(args[0])})
		check.SetOut(io.Discard)
		check.SetErr(io.Discard)
		check.SilenceUsage = true

		return check.Execute() == nil
	})
}

// poll waits until ok returns true. After 30 seconds, it fails the script with the given message.
func poll(ts *testscript.TestScript, failure string, ok func() bool) {
	deadline := time.After(30 * time.Second)
	for !ok() {
		select {
		case <-deadline:
			ts.Fatalf("gave up waiting: %s", failure)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// exitCode implements the script command `code N ARGS…`, which runs pier and checks that it exits with code N.
func exitCode(ts *testscript.TestScript, _ bool, args []string) {
	if got := strconv.Itoa(invoke(ts, args[1:])); got != args[0] {
		ts.Fatalf("pier's exit code = %s, want %s", got, args[0])
	}
}

// awaitFile implements the script command `await-file PATH`, which waits until the file exists. Negated with !, the
// command waits until the file is gone.
func awaitFile(ts *testscript.TestScript, gone bool, args []string) {
	poll(ts, "timed out waiting for "+args[0]+" to appear or disappear", func() bool {
		_, err := os.Stat(ts.MkAbs(args[0]))
		return (err != nil) == gone
	})
}

// setURL implements the script command `url DIR SCHEME`, which sets $URL and $ADDRESS to those of the node in DIR.
func setURL(ts *testscript.TestScript, _ bool, args []string) {
	var output strings.Builder
	status := []string{"cluster", "status", "-o", "json", "--data-dir", ts.MkAbs(args[0])}
	code := run(context.Background(), status, &output, &output)

	found := regexp.MustCompile(`"api": "([^"]+)"`).FindStringSubmatch(output.String())
	if code != 0 || found == nil {
		ts.Fatalf("pier cluster status exited with %d and printed %s, want an API address", code, output.String())
	}
	ts.Setenv("URL", args[1]+"://"+found[1])
	ts.Setenv("ADDRESS", found[1])
}

// pushImage implements the script command `push REPOSITORY:TAG`, which pushes a random image as the user root. It sets
// $DIGEST to the image's digest, $HEX to the digest's hex digits, and $SHORT to the first twelve of those.
func pushImage(ts *testscript.TestScript, _ bool, args []string) {
	ref, err := name.ParseReference(ts.Getenv("ADDRESS") + "/" + args[0])
	ts.Check(err)
	img, err := random.Image(1000, 2)
	ts.Check(err)
	ts.Check(remote.Write(ref, img, remote.WithAuth(&authn.Basic{Username: "root", Password: "correct horse"})))
	digest, err := img.Digest()
	ts.Check(err)
	ts.Setenv("DIGEST", digest.String())
	ts.Setenv("HEX", digest.Hex)
	ts.Setenv("SHORT", digest.Hex[:12])
}

// pullImage implements the script command `pull REPOSITORY:TAG [TAG…]`, which pulls a manifest as the user root, and
// pushes it again under each additional tag.
func pullImage(ts *testscript.TestScript, _ bool, args []string) {
	ref, err := name.ParseReference(ts.Getenv("ADDRESS") + "/" + args[0])
	ts.Check(err)
	root := remote.WithAuth(&authn.Basic{Username: "root", Password: "correct horse"})
	manifest, err := remote.Get(ref, root)
	ts.Check(err)
	for _, tag := range args[1:] {
		ts.Check(remote.Tag(ref.Context().Tag(tag), manifest, root))
	}
}

// `pier audit ls` prints all audit lines, even those with equal request IDs, and warns about unreachable nodes.
func TestAuditPrintsAllLines(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w,
			`{"unreachable":["b","c"],"lines":[`+
				`{"time":"2026-01-02T03:04:05Z","request":"x","action":"PUT manifest","reference":"1"},`+
				`{"time":"2026-01-02T03:04:06Z","request":"x","action":"PUT manifest","reference":"2"}]}`)
	}))
	defer server.Close()
	var out, warned strings.Builder
	code := run(t.Context(), []string{"audit", "ls", "--server", server.URL, "-o", "json"}, &out, &warned)
	if code != 0 || strings.Count(out.String(), "\n") != 2 {
		t.Errorf("pier audit ls exited with %d and printed %s, want 0 and two lines", code, out.String())
	}
	if !strings.Contains(warned.String(), "no answer from b, c;") {
		t.Errorf("stderr of pier audit ls = %q, want a warning that b and c didn't answer", warned.String())
	}
}
