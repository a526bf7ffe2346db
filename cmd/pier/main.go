package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/disk"
	"pier/internal/limits"
	"pier/internal/redact"
)

func main() {
	ctx := cli.SignalContext(os.Exit)

	addThreads()
	limitMemory()

	ballast := make([]byte, ballastSize)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	runtime.KeepAlive(ballast)
	os.Exit(code)
}

// ballastSize is the size in bytes of an unused slice that makes Go's garbage collector run less often. The collector
// starts whenever the heap has doubled, which for a node's small heap would be several times a second. The slice takes
// no RAM, because nothing touches it. Go 1.27 has no setting for a minimum heap size (golang/go issue 44309).
const ballastSize = 48 << 20

// limitMemory sets Go's soft memory limit from the available memory, unless GOMEMLIMIT is set, so that the garbage
// collector works harder before memory runs out. Go 1.27 doesn't read a container's limit (golang/go issue 75164).
func limitMemory() {
	if os.Getenv("GOMEMLIMIT") == "" {
		memory := limits.Available().Memory
		debug.SetMemoryLimit(min(memory/4*3+ballastSize, memory))
	}
}

// minThreads is the lowest GOMAXPROCS that Pier chooses, even on a machine with fewer cores. A goroutine in a slow
// system call, such as fsync, keeps its scheduler slot until the runtime notices that it is blocked. Without spare
// slots, two such goroutines would leave a two-core machine idle for that time.
const minThreads = 6

// addThreads raises GOMAXPROCS to minThreads, unless the environment sets it or a CPU limit has lowered it.
func addThreads() {
	threads := runtime.GOMAXPROCS(0)
	isDefault := threads == runtime.NumCPU() && os.Getenv("GOMAXPROCS") == ""

	if isDefault && threads < minThreads {
		runtime.GOMAXPROCS(minThreads)
	}
}

// run executes a command line, prints any error on stderr, and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	stdout = cli.StripEscapes(stdout)
	stderr = cli.StripEscapes(cli.WithJournalPriorities(stderr))

	root := newRoot()
	root.SetOut(stdout)
	root.SetErr(stderr)

	code, err := cli.ExitStatus(ctx, execute(ctx, root, args))
	message := printError(stderr, err)
	if cli.WantsJSON(root, args) {
		cli.PrintFailure(stderr, code, err, message)
	}

	return code
}

// printError prints the error of a command, and returns its message without secrets. It does nothing if err is nil.
func printError(stderr io.Writer, err error) (message string) {
	if err == nil {
		return ""
	}

	message = redact.Secrets(disk.NameUser(err).Error())
	fmt.Fprintln(stderr, "pier:", message)
	if client.StatusOf(err) == http.StatusServiceUnavailable {
		fmt.Fprintln(stderr, "run `pier doctor` to see what is wrong")
	}
	if cli.IsVersionMismatch(err) {
		fmt.Fprintln(stderr, "the node runs another version than this command; upgrade the older one of the two")
	}

	return message
}

// execute runs the command that args name.
func execute(ctx context.Context, root *cobra.Command, args []string) error {
	if err := cli.CheckFlags(root, args); err != nil {
		return err
	}

	root.SetArgs(args)
	return root.ExecuteContext(ctx)
}
