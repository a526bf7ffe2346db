package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// part is a group of rows that are measured on the same copy of the registry.
type part struct {
	name string
	run  func(ctx context.Context, t *trial) error
	// addsNodes is set if the part changes the cluster's members, which spoils the data directory for other parts.
	addsNodes bool
}

var parts = []part{
	{name: "start", run: measureStart},
	{name: "serve", run: measureServing},
	{name: "change", run: measureChanges},
	{name: "backup", run: measureBackup},
	{name: "fsck", run: measureFsck},
	{name: "export", run: measureExport},
	{name: "collect", run: measureCollection},
	{name: "trash", run: measureLargeTrash},
	{name: "join", run: measureJoin, addsNodes: true},
	{name: "load", run: measureLoad, addsNodes: true},
	{name: "check", run: measureStateCheck, addsNodes: true},
}

func measureStart(ctx context.Context, t *trial) error {
	coldStart := func(name string) step {
		return sequence(
			t.evictState,
			t.measure(name, t.node, t.node.WaitReady),
			t.bytesRead(name),
			t.measure(name+", ready to idle", t.node, t.settle),
		)
	}

	return sequence(
		t.stored("filled registry"),
		stop(t.node),
		coldStart("start after a clean stop"),
		func(context.Context) error { return t.node.Kill() },
		coldStart("start after a crash"),
	)(ctx)
}

// measureServing measures the requests of one client.
func measureServing(ctx context.Context, t *trial) error {
	const times = 200

	tags, err := someTags(ctx, t.node)
	if err != nil {
		return err
	}

	c := newClient(t.node)
	defer c.disconnect()

	repeat := func(name string, do func(i int) error) step {
		return t.measure(fmt.Sprintf("%s, %d times", name, times), t.node, func(context.Context) error {
			for i := range times {
				if err := do(i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	list := func(name, path string) step {
		return repeat(name, func(int) error {
			_, err := c.get(ctx, path)
			return err
		})
	}

	// The time makes the images new even to a directory that an earlier run has changed in place. They go to few
	// repositories, so that they need the same uploads at every size.
	images := newGenerator(fmt.Sprint("new-", time.Now().Unix()), minImages)

	return sequence(
		repeat("pull an image", func(i int) error { return c.pull(ctx, tags[i%len(tags)]) }),
		list("list 100 tags", "/v2/"+largeRepo+"/tags/list?n=100&last=git-8"),
		list("list 100 repositories", "/v2/_catalog?n=100"),
		repeat("push an image", func(int) error { return images.next().send(ctx, c) }),
		t.settle,
		t.command("repo ls", "repo", "ls"),
		t.command("image ls", "image", "ls", largeRepo),
	)(ctx)
}

func measureChanges(ctx context.Context, t *trial) error {
	tags, err := someTags(ctx, t.node)
	if err != nil {
		return err
	}

	return sequence(
		t.command("delete one tag", "image", "rm", "--yes", largeRepo+":"+tags[0]),
		t.command("restore one tag", "trash", "restore", largeRepo+":"+tags[0]),
		t.command("purge one image", "image", "rm", "--yes", "--purge", largeRepo+":"+tags[1]),
		t.measure("after the purge, until idle", t.node, t.settle),
	)(ctx)
}

func measureBackup(ctx context.Context, t *trial) error {
	target := filepath.Join(t.dir, "backup")

	return sequence(
		t.command("first backup", "backup", "create", target),
		t.command("backup without changes", "backup", "create", target),
	)(ctx)
}

func measureFsck(ctx context.Context, t *trial) error {
	if err := t.node.Stop(); err != nil {
		return err
	}

	began := time.Now()
	if err := t.commandAlone("fsck", "storage", "fsck")(ctx); err != nil {
		return err
	}

	t.record("fsck", millis("wall", time.Since(began)))
	return nil
}

func measureExport(ctx context.Context, t *trial) error {
	return t.command("export everything", "export", filepath.Join(t.dir, "all.tar"), "**")(ctx)
}

// setRetention sets a policy that keeps a quarter of the filled images, and all images that were pushed later.
func (t *trial) setRetention(ctx context.Context) error {
	const kept = "git-c*,git-d*,git-e*,git-f*,latest,new-*"
	return pier(t.node, "policy", "set", "**", "--keep-tags", kept, "--yes")(ctx)
}

// retentionCommand returns a row's name and the command that applies the policy of setRetention. A build that can't run
// retention on demand deletes the same tags by name, so that the following rows are still comparable.
func (t *trial) retentionCommand(ctx context.Context) (name string, args []string) {
	if t.lacksCommand(ctx, "policy", "run") {
		return "rm of 3/4 of the tags", []string{"image", "rm", "--yes", "*/*:git-[0-9ab]*"}
	}
	return "retention of 3/4 of the tags", []string{"policy", "run", "--yes"}
}

// measureCollection deletes three quarters of the images, and measures each step until their disk space is free.
func measureCollection(ctx context.Context, t *trial) error {
	twice := func(command string) step {
		args := strings.Fields(command)
		return sequence(
			t.command(command+" with a full trash", args...),
			t.command(command+" with a full trash, again", args...),
		)
	}

	name, args := t.retentionCommand(ctx)
	steps := []step{
		t.stored("before the deletion"),
		t.setRetention,
		t.job(name, args...),
		t.stored("with a full trash"),
		t.onNearlyFullDisk(sequence(twice("storage du"), twice("storage gc"), twice("doctor"))),
		t.job("garbage collection", "trash", "empty", "--yes"),
		t.stored("after garbage collection"),
	}

	if !t.lacksCommand(ctx, "cluster", "compact") {
		steps = append(steps, t.command("compaction", "cluster", "compact"), t.stored("after compaction"))
	}
	return sequence(steps...)(ctx)
}

// onNearlyFullDisk runs a step while most of the free space is reserved. Only then does `pier doctor` work out how much
// garbage collection would free.
func (t *trial) onNearlyFullDisk(do step) step {
	return func(ctx context.Context) error {
		var disk unix.Statfs_t
		if err := unix.Statfs(t.node.DataDir, &disk); err != nil {
			return err
		}
		free := disk.Bavail * uint64(disk.Bsize)
		restart := sequence(stop(t.node), start(t.node), t.settle)

		usual := t.node.Args
		t.node.Args = append(t.node.Args, "--disk-reserve", fmt.Sprint(free*2/3))
		if err := sequence(restart, do)(ctx); err != nil {
			return err
		}

		t.node.Args = usual
		return restart(ctx)
	}
}

func measureLargeTrash(ctx context.Context, t *trial) error {
	return sequence(
		t.command("delete the large repository", "repo", "rm", "--yes", largeRepo),
		t.job("trash empty of the large repository", "trash", "empty", "--yes", largeRepo),
	)(ctx)
}

// measureJoin adds an empty node, and restarts it once it has all blobs. The node doesn't vote, so that its restart
// causes no election.
func measureJoin(ctx context.Context, t *trial) error {
	blobs, err := metric(ctx, t.node, "pier_blobs")
	if err != nil {
		return err
	}

	joiner, err := t.addNode("--voter=false")
	if err != nil {
		return err
	}

	onBoth := func(name string, do step) step {
		return t.measure(name+", first node", t.node, t.measure(name+", joining node", joiner, do))
	}

	return sequence(
		onBoth("join until ready", joiner.WaitReady),
		onBoth("copy the blobs", awaitMetric(joiner, "pier_blobs", blobs)),
		t.settle,
		t.measure("while another node restarts", t.node, sequence(stop(joiner), start(joiner), t.settle)),
	)(ctx)
}
