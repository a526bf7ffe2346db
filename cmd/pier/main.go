package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/access"
	"pier/cmd/pier/commands/cluster"
	"pier/cmd/pier/commands/events"
	"pier/cmd/pier/commands/images"
	"pier/cmd/pier/commands/mirror"
	"pier/cmd/pier/commands/security"
	"pier/cmd/pier/commands/server"
	"pier/cmd/pier/commands/setup"
	"pier/internal/disk"
	"pier/internal/limits"
)

func main() {
	ctx, stop := context.WithCancel(context.Background())

	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	// Under nohup, SIGHUP is ignored and must stay that way.
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}

	go func() {
		<-signals
		stop()

		// A second signal ends the process immediately. Calling signal.Stop wouldn't be enough: a process that a shell
		// started in the background would go back to ignoring SIGINT.
		for s := range signals {
			// A closing terminal can send SIGHUP twice, which must not cut the graceful shutdown short.
			if s != syscall.SIGHUP {
				os.Exit(cli.ExitInterrupted)
			}
		}
	}()

	addThreads()
	limitMemory()

	ballast := make([]byte, ballastSize)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	runtime.KeepAlive(ballast)
	os.Exit(code)
}

// ballastSize is the size in bytes of an unused slice that makes Go's garbage collector run less often. The collector
// starts whenever the heap has doubled, which for a node's small heap would be several times a second. The slice takes
// no RAM, because nothing touches it. Go 1.26 has no setting for a minimum heap size (golang/go issue 44309).
const ballastSize = 48 << 20

// limitMemory sets Go's soft memory limit from the available memory, unless GOMEMLIMIT is set, so that the garbage
// collector works harder before memory runs out. Go 1.26 doesn't read a container's limit (golang/go issue 75164).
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
	stderr = cli.StripEscapes(stderr)

	root := newRoot()
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)

	code, err := cli.ExitStatus(ctx, root.ExecuteContext(ctx))
	if err == nil {
		return code
	}

	fmt.Fprintln(stderr, "pier:", disk.NameUser(err))
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Status == http.StatusServiceUnavailable {
		fmt.Fprintln(stderr, "run `pier doctor` to see what is wrong")
	}

	return code
}

// newRoot returns the pier command with all its subcommands.
func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "pier",
		Short: "A highly available container registry",
		Long:  "Run Pier on a single machine or as a cluster. You can push to and pull from any node.",
		Example: "  pier dev                try a cluster of three nodes on this machine\n" +
			"  pier serve              run a registry on 127.0.0.1:5000\n" +
			"  pier init               set up this machine as a node with TLS\n" +
			"  pier cluster status     show the nodes of the cluster",
		Version:       versionText(),
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(cli.FlagError)
	root.SetVersionTemplate("pier {{.Version}}\n")

	addGroup(root, "Run Pier:", server.NewDev(), server.NewInit(), server.NewServe(), newVersion())
	addGroup(root, "Manage images:",
		images.NewRepo(), images.NewTag(), images.NewRm(), images.NewTrash(), images.NewPolicy(),
		images.NewGC(), images.NewDu(), images.NewWhy(), images.NewInUse(), images.NewInspect())
	addGroup(root, "Check images:", security.NewSigner(), security.NewVerify(), security.NewScan(), security.NewFind(),
		security.NewAllowlist())
	addGroup(root, "Cache, mirror and migrate images:", mirror.NewUpstream(), mirror.NewImport(), mirror.NewExport())
	addGroup(root, "Notify other systems:", events.NewWebhook(), events.NewEvents())
	addGroup(root, "Manage the cluster:",
		cluster.NewCluster(), cluster.NewDoctor(), events.NewAudit(), cluster.NewHealth(), cluster.NewACME(),
		cluster.NewScrub(), cluster.NewFsck(), cluster.NewBucket(),
		server.NewBackup(), server.NewRestoreBackup(), server.NewApply())
	addGroup(root, "Manage access:",
		access.NewUser(), access.NewGroup(), access.NewRobot(), access.NewAccess(), access.NewProvider(),
		access.NewNamespace(), access.NewWhoAmI())
	addGroup(root, "Set up clients:",
		setup.NewSetup(), setup.NewCA(), access.NewLogin(), access.NewLogout(), access.NewToken(),
		setup.NewKubeletCredentials())

	cli.Group(root)
	cli.Finalize(root)

	return root
}

// addGroup adds commands to the root command, and lists them under a common title in the help.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}
