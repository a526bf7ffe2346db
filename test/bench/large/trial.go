package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"pier/test/kit/ports"
	"pier/test/kit/process"
)

// trial is one run of a part, with one build and one size.
type trial struct {
	column
	report *report
	// dir holds the logs, the additional nodes and the files that commands write.
	dir string

	cluster *process.Cluster
	// node is the node with the filled data directory, and joinAddress is where other nodes reach it.
	node        *process.Node
	joinAddress string
}

// step is an action in a trial. Parts are lists of steps.
type step func(ctx context.Context) error

// sequence returns a step that runs the given steps until one fails.
func sequence(steps ...step) step {
	return func(ctx context.Context) error {
		for _, do := range steps {
			if err := do(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// run starts a node, runs the part once the node is idle, and stops all nodes.
func (t *trial) run(ctx context.Context, p part, dataDir string) error {
	var claim ports.Claim
	defer claim.Release()

	port, err := claim.Take(1)
	if err != nil {
		return err
	}
	t.joinAddress = fmt.Sprint("127.0.0.1:", port+1)
	host := process.Host{Listen: fmt.Sprint("127.0.0.1:", port), ClusterListen: t.joinAddress, DataDir: dataDir}

	t.cluster, err = process.Start(ctx, process.Config{
		Binary: t.build.binary,
		Dir:    t.dir,
		Nodes:  1,
		Hosts:  []process.Host{host},
		Args:   []string{"--access-log=false"},
	})
	if err != nil {
		return err
	}
	t.node = t.cluster.Nodes[0]

	if err := t.settle(ctx); err != nil {
		return errors.Join(err, t.cluster.Stop())
	}

	err = p.run(ctx, t)
	if err != nil {
		for _, n := range t.cluster.Nodes {
			fmt.Printf("the log of %s ends with: %s\n", n.Name, n.LastLines(10))
		}
	}
	return errors.Join(err, t.cluster.Stop())
}

// settle waits until all nodes have finished their background work.
func (t *trial) settle(ctx context.Context) error {
	for _, n := range t.cluster.Nodes {
		if _, err := process.WaitIdle(ctx, n.PID(), time.Second); err != nil {
			return fmt.Errorf("wait until %s is idle: %w", n.Name, err)
		}
	}
	return nil
}

// addNode returns a node that joins the cluster when it is started.
func (t *trial) addNode(args ...string) (*process.Node, error) {
	secret := filepath.Join(t.node.DataDir, "cluster.secret")
	return t.cluster.Add(append(args, "--join", t.joinAddress, "--cluster-secret-file", secret)...)
}

// lacksCommand reports whether the build is too old to have a subcommand.
func (t *trial) lacksCommand(ctx context.Context, group, name string) bool {
	help, err := t.node.Pier(ctx, group, "--help")
	return err == nil && !strings.Contains(help, "\n  "+name+" ")
}

func (t *trial) statePath() string { return filepath.Join(t.node.DataDir, "state.db") }

func stop(n *process.Node) step {
	return func(context.Context) error { return n.Stop() }
}

func start(n *process.Node) step {
	return sequence(func(context.Context) error { return n.Start() }, n.WaitReady)
}

// pier returns a step that runs a command without measuring it.
func pier(n *process.Node, args ...string) step {
	return func(ctx context.Context) error {
		_, err := n.Pier(ctx, args...)
		return err
	}
}

// copyDataDir copies the data directory of a stopped node.
func copyDataDir(ctx context.Context, from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := linkBlobs(ctx, from, to); err != nil {
		return err
	}

	args := []string{"-a", "-t", to}
	for _, entry := range entries {
		if entry.Name() != "blobs" && entry.Type() != os.ModeSocket {
			args = append(args, filepath.Join(from, entry.Name()))
		}
	}

	if out, err := exec.CommandContext(ctx, "cp", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("copy %s: %w: %.500s", from, err, out)
	}
	return nil
}

// linkBlobs creates a data directory with hard links to the blobs of another.
func linkBlobs(ctx context.Context, from, to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}

	link := exec.CommandContext(ctx, "cp", "-al", filepath.Join(from, "blobs"), to)
	if out, err := link.CombinedOutput(); err != nil {
		return fmt.Errorf("link the blobs of %s (-dir and -keep must share a file system): %w: %.500s", from, err, out)
	}
	return nil
}
