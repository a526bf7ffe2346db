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
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/internal/disk"
	"pier/internal/limits"
)

// Exit codes in addition to 0 and 1.
const (
	exitUsage       = 2
	exitDegraded    = 3
	exitNoQuorum    = 4
	exitInterrupted = 130 // as shells report Ctrl-C
)

func main() {
	ctx, stop := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		signal.Notify(signals, syscall.SIGHUP)
	}
	go func() {
		<-signals
		stop()
		// The second signal ends the process at once. signal.Stop wouldn't ensure that: if a shell started the process
		// in the background, the process would ignore SIGINT again.
		for s := range signals {
			if s != syscall.SIGHUP { // a terminal that closes can send it twice
				os.Exit(exitInterrupted)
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

// ballastSize is the size of an unused slice. The garbage collector starts when the heap has doubled, and a node's heap
// is small, so it would run several times a second. The slice takes no RAM, since nothing touches it. Go 1.26 has no
// setting for the smallest heap (golang/go issue 44309).
const ballastSize = 48 << 20

// limitMemory makes the garbage collector run more often before the memory is used up, unless the environment sets a
// limit. Go 1.26 doesn't read the limit of a container (golang/go issue 75164).
func limitMemory() {
	if os.Getenv("GOMEMLIMIT") == "" {
		memory := limits.Available().Memory
		debug.SetMemoryLimit(min(memory/4*3+ballastSize, memory))
	}
}

// minThreads is how many goroutines may run at a time, even on a machine with fewer cores. A goroutine in a slow system
// call, such as fsync, counts as running until Go notices the wait. Two of them would leave two cores idle meanwhile.
const minThreads = 6

// addThreads raises GOMAXPROCS to minThreads, unless the environment sets it, or a CPU limit has lowered it.
func addThreads() {
	if n := runtime.GOMAXPROCS(0); n < minThreads && n == runtime.NumCPU() && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(minThreads)
	}
}

// exitError sets the exit code. Without err, the command has printed everything.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }

// usageError reports that the command line is wrong.
func usageError(format string, args ...any) error {
	return &exitError{exitUsage, fmt.Errorf(format, args...)}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	stdout, stderr = escapeStripper{stdout}, escapeStripper{stderr}
	root := newRoot()
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	code := 1
	if exit, ok := errors.AsType[*exitError](err); ok {
		code, err = exit.code, exit.err
	} else if err == nil {
		code = 0
	} else if ctx.Err() != nil && errors.Is(err, context.Canceled) { // the error itself may blame the node
		code, err = exitInterrupted, errors.New("interrupted")
	}
	if err == nil {
		return code
	}
	fmt.Fprintln(stderr, "pier:", disk.NameUser(err))
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Status == http.StatusServiceUnavailable {
		fmt.Fprintln(stderr, "run `pier doctor` to see what is wrong")
	}
	return code
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "pier",
		Short: "A container registry that is a cluster",
		Long:  "Run it on one machine or on seven. You can push to and pull from any node.",
		Example: "  pier dev                try a cluster of three nodes on this machine\n" +
			"  pier serve              run a registry on 127.0.0.1:5000\n" +
			"  pier cluster status     show the nodes of the cluster",
		Version:       versionText(),
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(flagError)
	addGroup(root, "Run Pier:", newDev(), newServe(), newVersion())
	addGroup(root, "Manage images:", newRepo(), newTag(), newRm(), newTrash(), newPolicy(), newGC(), newDu(), newWhy(),
		newInUse())
	addGroup(root, "Check images:", newSigner(), newVerify(), newFind())
	addGroup(root, "Copy images from and to elsewhere:", newUpstream(), newImport(), newExport())
	addGroup(root, "Tell other programs:", newWebhook(), newEvents())
	addGroup(root, "Manage the cluster:", newCluster(), newDoctor(), newAudit(), newHealth(), newACME(), newScrub(),
		newFsck(), newBackup(), newRestoreBackup(), newApply())
	addGroup(root, "Manage access:", newUser(), newRobot(), newAccess(), newProvider())
	addGroup(root, "On clients:", newSetup(), newCA(), newLogin(), newLogout(), newToken(), newKubeletCredentials())
	root.SetVersionTemplate("pier {{.Version}}\n")
	group(root)
	finalize(root)
	return root
}

func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}

const seeHelp = " (see --help)"

// synonyms maps the commands of similar tools to those of pier.
var synonyms = map[string]string{
	"delete": "rm", "remove": "rm", "rmi": "rm", "prune": "gc", "df": "du",
	"ls": "repo ls", "list": "repo ls", "catalog": "repo ls", "images": "tag ls", "tags": "tag ls",
	"restore": "trash restore", "undo": "tag rollback", "rollback": "tag rollback", "history": "tag history",
	"status": "cluster status", "node": "cluster", "nodes": "cluster status", "logs": "audit",
}

// flagError suggests the most similar flag for an unknown one.
func flagError(cmd *cobra.Command, err error) error {
	hint := ""
	// Suggest nothing for a single letter.
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && len(unknown.GetSpecifiedName()) > 1 {
		var known []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) { known = append(known, "--"+f.Name) })
		hint = config.DidYouMean("--"+unknown.GetSpecifiedName(), known)
	}
	return usageError("%w%s%s", err, hint, seeHelp)
}

// group adds subcommands to a command. Without a subcommand, the command prints its help. For an unknown subcommand, it
// suggests a similar one.
func group(cmd *cobra.Command, commands ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(commands...)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		var known []string
		for _, sub := range cmd.Commands() {
			known = append(known, sub.Name())
		}
		hint := config.DidYouMean(args[0], known)
		if other := synonyms[args[0]]; other != "" && !cmd.HasParent() {
			hint = "; did you mean " + other + "?"
		}
		return usageError("unknown command %q for %q%s%s", args[0], cmd.CommandPath(), hint, seeHelp)
	}
	return cmd
}

// finalize prepares a command and its subcommands. It puts the short description before the long help, and turns wrong
// arguments into a usage error.
func finalize(cmd *cobra.Command) {
	cmd.Long = strings.TrimSpace(cmd.Short + ".\n\n" + cmd.Long)
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if _, ok := errors.AsType[*exitError](err); ok || err == nil {
				return err
			}
			if len(args) == 0 {
				return usageError("missing arguments: %s%s", cmd.UseLine(), seeHelp)
			}
			if last := args[len(args)-1]; last == "true" || last == "false" {
				return usageError("wrong argument %q: join it to its flag, as in --flag=%s", last, last)
			}
			return usageError("wrong arguments %q: %s%s", strings.Join(args, " "), cmd.UseLine(), seeHelp)
		}
	}
	for _, sub := range cmd.Commands() {
		finalize(sub)
	}
}

// orInterrupted returns err, or the error for Ctrl-C if that was its cause.
func orInterrupted(cmd *cobra.Command, err error, advice string) error {
	if cmd.Context().Err() != nil {
		return &exitError{exitInterrupted, errors.New("interrupted; " + advice)}
	}
	return err
}
