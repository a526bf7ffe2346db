package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"pier/internal/wait"
	"pier/test/kit/process"
)

const (
	// pushInterval is how long a client pauses between two images, so that the pushes don't refill the registry.
	pushInterval = 50 * time.Millisecond
	// aftermath is how long the pushes continue after a phase's commands, to cover the work that these leave behind.
	aftermath = 5 * time.Second
)

// measureLoad pushes through each of three voters during maintenance, and fails if any request fails.
func measureLoad(ctx context.Context, t *trial) error {
	if err := sequence(t.addVoter, t.addVoter, t.settle, t.setRetention)(ctx); err != nil {
		return err
	}

	l := &load{trial: t, images: newGenerator("new", t.size)}
	name, args := t.retentionCommand(ctx)
	steps := []step{
		l.phase("no maintenance"),
		l.phase(name, pier(t.node, args...)),
		l.phase("garbage collection", pier(t.node, "trash", "empty", "--yes")),
	}

	if !t.lacksCommand(ctx, "cluster", "compact") {
		var compactions []step
		for _, n := range t.cluster.Nodes {
			compactions = append(compactions, pier(n, "cluster", "compact"))
		}

		steps = append(steps,
			t.countCompactions("under load, automatic"),
			l.phase("compaction", compactions...),
			t.countCompactions("under load, in total"),
		)
	}
	steps = append(steps, t.stored("after the load"))

	err := sequence(steps...)(ctx)
	return errors.Join(err, l.firstFailure)
}

// measureStateCheck pushes through each of three voters while they check their states, and fails if any request fails.
func measureStateCheck(ctx context.Context, t *trial) error {
	l := &load{trial: t, images: newGenerator("new", t.size)}
	steps := []step{t.addVoter, t.addVoter, t.settle, l.phase("no check")}

	// If the previous version has filled the registry, the finalization computes the first checksum.
	if !t.lacksCommand(ctx, "cluster", "finalize") {
		steps = append(steps, l.phase("finalization", pier(t.node, "cluster", "finalize")))
	}
	steps = append(steps, l.phase("state check", pier(t.node, "storage", "scrub", "--now"), t.awaitStateChecks))

	err := sequence(steps...)(ctx)
	return errors.Join(err, l.firstFailure)
}

// awaitStateChecks waits until the scrub of each node has checked the state, and has moved on to the blobs.
func (t *trial) awaitStateChecks(ctx context.Context) error {
	return wait.Retry(ctx, time.Second, func() bool {
		out, err := t.node.Pier(ctx, "storage", "scrub", "-o", "json")

		var scrubs []struct{ Files int }
		if err != nil || json.Unmarshal([]byte(out), &scrubs) != nil {
			return false
		}

		return !slices.Contains(scrubs, struct{ Files int }{})
	})
}

// addVoter adds a node that already has all blobs, and waits until it votes.
func (t *trial) addVoter(ctx context.Context) error {
	n, err := t.addNode()
	if err != nil {
		return err
	}

	if err := linkBlobs(ctx, t.node.DataDir, n.DataDir); err != nil {
		return err
	}

	// A node refuses a directory with files in it, unless the directory is marked as its own.
	if err := os.WriteFile(filepath.Join(n.DataDir, "pier-data.mark"), nil, 0o600); err != nil {
		return err
	}
	return sequence(start(n), awaitMetric(n, "pier_raft_voting", 1))(ctx)
}

// countCompactions records how often each node has compacted its state file.
func (t *trial) countCompactions(name string) step {
	return func(ctx context.Context) error {
		for _, n := range t.cluster.Nodes {
			count, err := metric(ctx, n, "pier_state_compactions_total")
			if err != nil {
				return err
			}
			t.record(name, value{n.Name, "compactions", count})
		}
		return nil
	}
}

// load pushes images through all nodes, with one client for each, and never repeats a request.
type load struct {
	*trial
	images *generator

	mu           sync.Mutex
	current      phaseResult
	firstFailure error
}

type phaseResult struct {
	pushed, failed float64
	// longest is the longest time that a client waited for a response.
	longest time.Duration
}

// phase records how the pushes fare while the steps run. Failed requests don't end the phase.
func (l *load) phase(name string, steps ...step) step {
	return func(ctx context.Context) error {
		l.current = phaseResult{}
		done := make(chan struct{})

		var clients sync.WaitGroup
		for _, n := range l.cluster.Nodes {
			clients.Go(func() { l.pushUntil(ctx, n, done) })
		}

		began := time.Now()
		err := errors.Join(sequence(steps...)(ctx), wait.Sleep(ctx, aftermath))
		close(done)
		clients.Wait()

		l.record("pushes during "+name,
			value{"pushed", "images", l.current.pushed},
			value{"failed", "requests", l.current.failed},
			millis("longest pause", l.current.longest),
			millis("wall", time.Since(began)),
		)
		return err
	}
}

// pushUntil pushes through a node until done is closed. It finishes the push in progress, which may be the slowest.
func (l *load) pushUntil(ctx context.Context, n *process.Node, done <-chan struct{}) {
	c := newClient(n)
	defer c.disconnect()

	for {
		err := l.images.next().send(ctx, c)
		l.count(c.longest, err)

		select {
		case <-done:
			return
		case <-time.After(pushInterval):
		}
	}
}

func (l *load) count(longest time.Duration, err error) {
	const printedFailures = 10

	l.mu.Lock()
	defer l.mu.Unlock()

	l.current.longest = max(l.current.longest, longest)
	if err == nil {
		l.current.pushed++
		return
	}

	l.current.failed++
	l.firstFailure = cmp.Or(l.firstFailure, err)
	if l.current.failed <= printedFailures {
		fmt.Println("failed request:", err)
	}
}
