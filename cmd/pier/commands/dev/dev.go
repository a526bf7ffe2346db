// Package dev implements `pier dev`, which runs a cluster on one machine.
package dev

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/serve"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/demo"
	"pier/cmd/pier/node"
	"pier/internal/disk"
)

const (
	devHost     = "127.0.0.1"
	devMaxNodes = 7

	// ClusterStep is added to a node's API port to get its cluster port.
	ClusterStep = 2000
)

// devOptions holds the flags of `pier dev`.
type devOptions struct {
	// version is the version that the nodes report.
	version string
	nodes   int
	port    int
	dataDir string
	verbose bool
	demo    bool

	// announceWait tells the user once that the nodes are waiting for transfers.
	announceWait func()
}

// New returns the `pier dev` command.
func New() *cobra.Command {
	o := &devOptions{}

	cmd := &cobra.Command{
		Use:     "dev",
		Short:   "Run a cluster of three nodes on this machine, to try Pier",
		Long:    "All nodes run in a single process. Press Ctrl-C to stop them.",
		Example: "  pier dev\n  pier dev --demo\n  pier dev --nodes 5 --data-dir ./cluster",
		Args:    cobra.NoArgs,
		RunE:    o.run,
	}

	cmd.Flags().IntVar(&o.nodes, "nodes", 3, "number of nodes, 1 to 7")
	cmd.Flags().IntVar(&o.port, "port", 5001, "port of the first node; the others use the next ports")
	cmd.Flags().StringVar(&o.dataDir, "data-dir", "", "directory to keep the data in (default: a temporary one)")
	cmd.Flags().BoolVar(&o.demo, "demo", false, "start with generated example images, teams and scan reports")
	cmd.Flags().BoolVarP(&o.verbose, "verbose", "v", false, "print the logs of the nodes")
	cli.MarkFlagProvisional(cmd, "demo")

	return cmd
}

func (o *devOptions) validate() error {
	if o.nodes < 1 || o.nodes > devMaxNodes {
		return cli.UsageError("--nodes: want 1 to %d", devMaxNodes)
	}

	maxPort := 65536 - ClusterStep - o.nodes
	if o.port < 1 || o.port > maxPort {
		return cli.UsageError("--port: want 1 to %d", maxPort)
	}

	if o.dataDir == "" {
		return nil
	}

	// With fewer nodes than in the previous run, the cluster might never reach a quorum.
	for count := devMaxNodes; count > o.nodes; count-- {
		if _, err := os.Stat(filepath.Join(o.dataDir, nodeName(count))); err == nil {
			return cli.UsageError("--nodes: %s has the data of %d nodes; start that many nodes, or choose another --data-dir",
				o.dataDir, count)
		}
	}

	return nil
}

func (o *devOptions) run(cmd *cobra.Command, _ []string) error {
	o.version = cmd.Root().Version
	o.announceWait = sync.OnceFunc(func() {
		fmt.Fprintln(cmd.OutOrStdout(), "waiting for the pushes and pulls in progress; press Ctrl-C again to interrupt them")
	})

	if err := o.validate(); err != nil {
		return err
	}

	return serve.WithLog(cmd.ErrOrStderr(), config.Default(), func(logger *slog.Logger, _ func() int64) error {
		if !o.verbose {
			logger = slog.New(slog.DiscardHandler)
		}
		return o.serve(cmd, logger)
	})
}

func (o *devOptions) serve(cmd *cobra.Command, logger *slog.Logger) error {
	dir := o.dataDir
	if dir == "" {
		tempDir, err := os.MkdirTemp("", "pier-dev-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(tempDir) }()
		dir = tempDir
	}

	if o.demo {
		return o.serveDemo(cmd, dir, logger)
	}

	if err := disk.Claim(dir, disk.DevMark); err != nil {
		return err
	}

	nodes, err := o.build(cmd.Context(), dir, logger)
	if err != nil {
		return err
	}

	return runAll(cmd, nodes, func(ctx context.Context) error {
		if !awaitNodes(ctx, nodes) {
			return nil
		}
		return announce(cmd.OutOrStdout(), nodes, dir, pushInvitation(nodes))
	})
}

// serveDemo runs a cluster that has the examples of package demo.
func (o *devOptions) serveDemo(cmd *cobra.Command, dir string, logger *slog.Logger) error {
	examples, err := demo.Open(dir)
	if err != nil {
		return err
	}
	defer examples.Close()

	nodes, err := o.build(cmd.Context(), dir, logger)
	if err != nil {
		return err
	}

	return runAll(cmd, nodes, examples.Run, func(ctx context.Context) error {
		if !awaitNodes(ctx, nodes) {
			return nil
		}

		fmt.Fprintln(cmd.OutOrStdout(), "preparing the examples")
		socket := datadir.Socket(filepath.Join(dir, nodeName(1)))
		password, err := examples.Prepare(ctx, socket, nodes[0].URL())
		if err != nil {
			return fmt.Errorf("prepare the examples: %w", err)
		}

		return announce(cmd.OutOrStdout(), nodes, dir, demoInvitation(nodes[0].URL(), password))
	})
}

// runAll runs the nodes and the tasks until the command is interrupted, a node or a task fails, or all nodes have left
// the cluster.
func runAll(cmd *cobra.Command, nodes []*node.Node, tasks ...func(context.Context) error) error {
	ctx, stop := context.WithCancel(cmd.Context())
	defer stop()

	var running atomic.Int64
	running.Store(int64(len(nodes)))

	var group errgroup.Group
	for _, n := range nodes {
		group.Go(func() error {
			if err := n.Run(ctx); err != nil {
				stop()
				return err
			}

			remaining := running.Add(-1)
			if remaining == 0 {
				stop()
			} else if ctx.Err() == nil {
				fmt.Fprintln(cmd.OutOrStdout(), n.Name()+" has left")
			}

			return nil
		})
	}

	for _, task := range tasks {
		group.Go(func() error {
			if err := task(ctx); err != nil && ctx.Err() == nil {
				stop()
				return err
			}
			return nil
		})
	}

	err := group.Wait()
	fmt.Fprintln(cmd.OutOrStdout(), "stopped")
	return err
}

func nodeName(i int) string { return fmt.Sprintf("node%d", i) }

func devAddress(port int) string { return net.JoinHostPort(devHost, strconv.Itoa(port)) }

// build creates the nodes without running them. Each node gets a data directory below dir.
func (o *devOptions) build(ctx context.Context, dir string, logger *slog.Logger) ([]*node.Node, error) {
	var nodes []*node.Node
	for i := range o.nodes {
		n, err := o.buildNode(ctx, dir, i, logger)
		if err != nil {
			for _, created := range nodes {
				created.Close()
			}
			return nil, fmt.Errorf("%s: %w", nodeName(i+1), err)
		}

		nodes = append(nodes, n)
	}

	return nodes, nil
}

// buildNode creates the node with the given zero-based index.
func (o *devOptions) buildNode(ctx context.Context, dir string, index int, logger *slog.Logger) (*node.Node, error) {
	var members []string
	for i := range o.nodes {
		members = append(members, devAddress(o.port+ClusterStep+i))
	}

	cfg := config.Default()
	cfg.Name = nodeName(index + 1)
	cfg.DataDir = filepath.Join(dir, cfg.Name)
	cfg.Listen = devAddress(o.port + index)
	cfg.ClusterListen = members[index]
	cfg.Join = members
	cfg.ClusterSecretFile = filepath.Join(dir, "cluster.secret") // The first node creates this file.
	cfg.BootstrapExpect = o.nodes
	cfg.Access.Open = true // Containers and virtual machines reach this machine under other names than localhost.

	opts := node.Options{
		Logger:  logger.With("on", cfg.Name),
		Version: o.version,
		Hurry:   cli.SecondSignal(ctx),
		OnWait:  o.announceWait,
	}

	n, err := node.New(ctx, cfg, opts)
	if errors.Is(err, node.ErrFoundedAlone) {
		// This node formed its own cluster in an earlier run with --nodes 1. The other nodes join that cluster.
		cfg.Join = nil
		cfg.BootstrapExpect = 0
		n, err = node.New(ctx, cfg, opts)
	}

	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("port %d or %d of %s is in use; stop the program that uses it, or choose other ports "+
			"with --port", o.port+index, o.port+ClusterStep+index, devHost)
	}

	return n, err
}

// awaitNodes waits until all nodes accept pushes. It reports false if ctx ends first.
func awaitNodes(ctx context.Context, nodes []*node.Node) bool {
	for _, n := range nodes {
		select {
		case <-ctx.Done():
			return false
		case <-n.Ready():
		}
	}
	return true
}
