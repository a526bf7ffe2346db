package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"pier/cmd/pier/config"
	"pier/cmd/pier/node"
	"pier/internal/disk"
)

const (
	devHost        = "127.0.0.1"
	devClusterStep = 2000 // from a node's API port to its cluster port
	devMaxNodes    = 7
)

type devOptions struct {
	nodes   int
	port    int
	dataDir string
	verbose bool
}

func newDev() *cobra.Command {
	o := &devOptions{}
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a cluster of three nodes on this machine, to try Pier", Args: cobra.NoArgs,
		Long:    "All nodes run in one process. Ctrl-C stops it.",
		Example: "  pier dev\n  pier dev --nodes 5 --data-dir ./cluster",
		RunE:    func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	cmd.Flags().IntVar(&o.nodes, "nodes", 3, "number of nodes, 1 to 7")
	cmd.Flags().IntVar(&o.port, "port", 5001, "port of the first node; the others use the next ports")
	cmd.Flags().StringVar(&o.dataDir, "data-dir", "", "directory to keep the data in (default: a temporary one)")
	cmd.Flags().BoolVarP(&o.verbose, "verbose", "v", false, "print the logs of the nodes")
	return cmd
}

func (o *devOptions) validate() error {
	if o.nodes < 1 || o.nodes > devMaxNodes {
		return usageError("--nodes: want 1 to %d", devMaxNodes)
	}
	if o.port < 1 || o.port+devClusterStep+o.nodes > 65536 {
		return usageError("--port: want 1 to %d", 65536-devClusterStep-o.nodes)
	}
	// With fewer nodes than last time, the cluster might never reach a majority.
	for held := devMaxNodes; held > o.nodes && o.dataDir != ""; held-- {
		if _, err := os.Stat(filepath.Join(o.dataDir, nodeName(held))); err == nil {
			return usageError("--nodes: %s has the data of %d nodes; start that many nodes, or choose another --data-dir",
				o.dataDir, held)
		}
	}
	return nil
}

func (o *devOptions) run(cmd *cobra.Command) error {
	if err := o.validate(); err != nil {
		return err
	}
	return withLog(cmd.ErrOrStderr(), config.Default(), func(logger *slog.Logger, _ func() int64) error {
		if !o.verbose {
			logger = slog.New(slog.DiscardHandler)
		}
		return o.serve(cmd, logger)
	})
}

func (o *devOptions) serve(cmd *cobra.Command, logger *slog.Logger) error {
	dir := o.dataDir
	if dir == "" {
		made, err := os.MkdirTemp("", "pier-dev-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(made) }()
		dir = made
	}
	nodes, err := o.build(dir, logger)
	if err != nil {
		return err
	}
	err = runAll(cmd, nodes, filepath.Join(dir, nodeName(1)))
	fmt.Fprintln(cmd.OutOrStdout(), "stopped")
	return err
}

// runAll runs the nodes until ctx ends, one fails, or all have left the cluster.
func runAll(cmd *cobra.Command, nodes []*node.Node, dir string) error {
	var group errgroup.Group
	ctx, stop := context.WithCancel(cmd.Context())
	defer stop()
	var running atomic.Int64
	running.Store(int64(len(nodes)))
	for _, n := range nodes {
		group.Go(func() error {
			err := n.Run(ctx)
			if err != nil || running.Add(-1) == 0 {
				stop()
			} else if ctx.Err() == nil {
				fmt.Fprintln(cmd.OutOrStdout(), n.Name()+" has left")
			}
			return err
		})
	}
	group.Go(func() error { return announce(ctx, cmd, nodes, dir) })
	return group.Wait()
}

func nodeName(i int) string { return fmt.Sprintf("node%d", i) }

func devAddress(port int) string { return net.JoinHostPort(devHost, strconv.Itoa(port)) }

func (o *devOptions) build(dir string, logger *slog.Logger) ([]*node.Node, error) {
	if err := disk.Claim(dir, disk.DevMark); err != nil {
		return nil, err
	}
	secret := filepath.Join(dir, "cluster.secret") // created by the first node
	var members []string
	for i := range o.nodes {
		members = append(members, devAddress(o.port+devClusterStep+i))
	}
	var nodes []*node.Node
	for i := range o.nodes {
		cfg := config.Default()
		cfg.Name = nodeName(i + 1)
		cfg.DataDir = filepath.Join(dir, cfg.Name)
		cfg.Listen = devAddress(o.port + i)
		cfg.ClusterListen = members[i]
		cfg.Join = members
		cfg.ClusterSecretFile = secret
		cfg.BootstrapExpect = o.nodes
		opts := node.Options{Logger: logger.With("on", cfg.Name), Version: versionText()}
		n, err := node.New(cfg, opts)
		if errors.Is(err, node.ErrFoundedAlone) { // it has run with --nodes 1, and the others join it
			cfg.Join, cfg.BootstrapExpect = nil, 0
			n, err = node.New(cfg, opts)
		}
		if err != nil {
			for _, made := range nodes {
				made.Close()
			}
			if errors.Is(err, syscall.EADDRINUSE) {
				err = fmt.Errorf("port %d or %d of %s is in use; stop the program that uses it, or choose other ports "+
					"with --port", o.port+i, o.port+devClusterStep+i, devHost)
			}
			return nil, fmt.Errorf("%s: %w", cfg.Name, err)
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// announce prints how to use the cluster once all nodes accept pushes. dir is the data directory of the first node.
func announce(ctx context.Context, cmd *cobra.Command, nodes []*node.Node, dir string) error {
	for _, n := range nodes {
		select {
		case <-ctx.Done():
			return nil
		case <-n.Ready():
		}
	}
	out := cmd.OutOrStdout()
	ready, push := fmt.Sprintf("%d nodes are ready:", len(nodes)), "Open one in a browser. Push to one, pull from another:"
	if len(nodes) == 1 {
		ready, push = "1 node is ready:", "Open it in a browser. Push to it, pull from it:"
	}
	fmt.Fprintln(out, ready)
	for _, n := range nodes {
		fmt.Fprintln(out, "  "+n.URL())
	}
	first, last := nodes[0].Address(), nodes[len(nodes)-1].Address()
	fmt.Fprintf(out, "\n%s\n  printf 'FROM scratch\\nLABEL from=pier\\n' | docker build -q -t %s/hello:1 - && "+
		"docker push %s/hello:1 && docker pull %s/hello:1\n\n"+
		"Manage them:\n  export PIER_DATA_DIR=%s\n  pier cluster status\n\n"+
		"Press Ctrl-C to stop.\n", push, first, first, last, shellQuote(dir))
	return nil
}

// shellQuote returns a path as one word for a shell.
func shellQuote(path string) string {
	if !strings.ContainsAny(path, " \t\n!\"#$&'()*;<>?[\\]`{|}~") {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
