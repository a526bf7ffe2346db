package blobsync

import (
	"bytes"
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

// Garbage collection removes only the files of blobs that the latest state doesn't contain.
func TestCollectRemovesOnlyFilesOfDeletedBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		kept, deleted, relinked := g.nodes[0].push(payload(1000, "kept")), g.nodes[0].push(payload(2000, "deleted")),
			g.nodes[0].push(payload(3000, "linked again"))
		late := g.nodes[0].push(payload(4000, "deleted lately"))
		x := g.nodes[1]
		for _, b := range []model.Blob{kept, deleted, relinked, late} {
			x.waitForBlob(b)
		}
		if err := errors.Join(g.Drop(t.Context(), deleted), g.Drop(t.Context(), relinked)); err != nil {
			t.Fatal(err)
		}

		g.catchUp = func() error { return errors.New("no majority") }
		if freed, err := x.Collect(t.Context()); err == nil || freed != 0 || !x.holds(deleted) {
			t.Fatalf("Collect without a quorum = %d bytes, %v; want an error and nothing removed", freed, err)
		}
		calls := 0
		g.catchUp = func() error {
			calls++
			if calls == 1 { // The first catch-up deletes one more blob. The third links a deleted blob again.
				return g.Drop(t.Context(), late)
			}
			if calls != 3 {
				return nil
			}
			if x.holds(relinked) {
				t.Error("the replica is visible while garbage collection is about to remove it, want it hidden from pushes")
			}
			if lacks, err := g.nodes[0].missing.askLacks(t.Context(), x.id, []model.Blob{relinked}); err != nil ||
				len(lacks) > 0 {
				t.Errorf("asking about a temporarily hidden replica failed (%v) or reported it as missing, want neither", err)
			}
			g.link(relinked)
			return nil
		}
		if freed, err := x.Collect(t.Context()); err != nil || freed != deleted.Size+late.Size {
			t.Errorf("Collect = %d bytes, %v; want %d", freed, err, deleted.Size+late.Size)
		}
		if !x.holds(kept) || !x.holds(relinked) || x.holds(deleted) {
			t.Errorf("the node holds the kept blob: %t, the relinked one: %t, the deleted one: %t; want true, true, false",
				x.holds(kept), x.holds(relinked), x.holds(deleted))
		}
		for _, folder := range []string{"aside", "removed"} {
			if left, err := os.ReadDir(filepath.Join(x.dir, folder)); err != nil || len(left) != 0 {
				t.Errorf("files in %s = %v, %v; want none", folder, left, err)
			}
		}
	})
}

// A node's state may list a new upload only a moment after the other nodes have begun to ask for its file.
func TestCollectDoesNotHideABlobThatWasJustLinked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		fresh := g.nodes[0].push(payload(1000, "just linked"))
		x := g.nodes[1]
		x.waitForBlob(fresh)
		if err := g.Drop(t.Context(), fresh); err != nil {
			t.Fatal(err)
		}

		g.catchUp = func() error {
			if !x.holds(fresh) {
				t.Error("the new blob is hidden while the node catches up, want it available to its push")
			}
			g.link(fresh)
			return nil
		}
		if freed, err := x.collector.collect(t.Context(), AllFiles); err != nil || freed != 0 {
			t.Errorf("collect = %d bytes, %v; want nothing removed", freed, err)
		}
	})
}

// A node with a full disk doesn't wait for the hourly garbage collection, because it refuses pushes in the meantime.
func TestFullDiskCollectsSooner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(Config{})

		d := digest.FromString("deleted")
		path := store.Path(full.dir, d)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700),
			os.WriteFile(path, []byte("deleted"), 0o600)); err != nil {
			t.Fatal(err)
		}

		full.run()
		wait.Until(t, collectInterval/30, "the deleted blob's file is removed", func() error {
			if full.store.Has(d, int64(len("deleted"))) {
				return errors.New("the file still exists")
			}
			return nil
		})
	})
}

// Garbage collection keeps the file of a finished upload, because the command that links it may still be pending.
func TestCollectKeepsAnUploadThatIsNotLinkedYet(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		x, data := g.nodes[0], payload(1000, "not linked yet")
		u, err := x.Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}
		_, err = u.Append(-1, bytes.NewReader(data))
		d := digest.FromBytes(data)
		if committed := u.Commit(d); err != nil || committed != nil {
			t.Fatalf("the upload failed: Append = %v, Commit = %v", err, committed)
		}
		if freed, err := x.Collect(t.Context()); err != nil || freed != 0 || !x.holds(model.Blob{Digest: d}) {
			t.Errorf("Collect = %d bytes, %v; want 0, with the uploaded file kept", freed, err)
		}
	})
}

// A disk may return wrong bytes only temporarily. A damaged file that may be the last replica therefore stays in
// quarantine, even on a full disk, and is restored once it reads correctly.
func TestLastReplicaIsRestoredFromQuarantineOnceItIsReadable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(Config{})
		g.join(full)

		data := payload(1000, "only here")
		only := model.Blob{Digest: digest.FromBytes(data), Size: 1000, Origin: full.id}
		copied, deleted := g.nodes[0].push(payload(1000, "copied")), model.Blob{Digest: digest.FromString("deleted")}
		for _, b := range []model.Blob{only, copied, deleted} {
			path := store.Path(full.dir, b.Digest)
			err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, payload(1000, "hurt"), 0o600))
			if scrubbed := full.store.Scrub(b.Digest); err != nil || !isDamaged(scrubbed) {
				t.Fatalf("writing a damaged file = %v, Scrub = %v; want nil and a report of damage", err, scrubbed)
			}
		}
		g.link(only)

		full.run()
		if _, err := full.Collect(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := full.store.Space.Ensure(1); !errors.Is(err, disk.ErrNoSpace) {
			t.Fatalf("Space.Ensure on a full disk = %v, want disk.ErrNoSpace", err)
		}

		left, err := filepath.Glob(filepath.Join(full.dir, "quarantine", "*"))
		if err != nil || len(left) != 1 || !strings.HasSuffix(left[0], only.Digest.Encoded()) {
			t.Fatalf("the quarantine has %v, %v; want only the blob that has no other replica", left, err)
		}

		if err := os.WriteFile(left[0], data, 0o600); err != nil {
			t.Fatal(err)
		}
		full.waitForBlob(only)
	})
}

// Garbage collection must keep the file of an upload that finishes after the collector has read the latest state. Such
// an upload has been acknowledged although its blob isn't visible in the state yet.
func TestUploadThatEndsDuringACollectionStays(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		x, d := g.nodes[0], digest.FromString("")
		u, err := x.Uploads.New("r", "")
		if err == nil {
			err = u.Commit(d)
		}
		if err != nil {
			t.Fatal(err)
		}

		g.catchUp = func() error {
			u.Linked()
			return nil
		}
		if _, err := x.collector.collect(t.Context(), 0); err != nil || !x.store.Has(d, 0) {
			t.Errorf("garbage collection = %v, want success and the new upload's file kept", err)
		}
	})
}

// One blob is missing from the state's list of removals, so its file is removed only if the node walks all its files.
func TestPurgeWalksFilesOnlyIfRemovalsAreUnknown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		forgotten := g.nodes[0].push(payload(10, "forgotten"))
		purged := g.nodes[0].push(payload(20, "purged"))

		x := g.nodes[1]
		x.waitForBlob(forgotten)
		x.waitForBlob(purged)

		if err := errors.Join(g.Drop(t.Context(), forgotten), g.Drop(t.Context(), purged)); err != nil {
			t.Fatal(err)
		}
		g.removals = g.removals[1:]
		g.removalsFrom = purged.Since

		expectFreed := func(since uint64, want int64) {
			t.Helper()
			if freed, err := x.CollectSince(t.Context(), since); err != nil || freed != want {
				t.Errorf("CollectSince(%d) freed %d bytes, %v; want %d", since, freed, err, want)
			}
		}
		expectFreed(purged.Since, purged.Size)
		expectFreed(AllRemovals, forgotten.Size)

		// The previous collection walked all files. The next one with AllRemovals therefore trusts the list of removals, and
		// only AllFiles finds a deleted blob that isn't on that list.
		unlisted := g.nodes[0].push(payload(30, "unlisted"))
		x.waitForBlob(unlisted)
		if err := g.Drop(t.Context(), unlisted); err != nil {
			t.Fatal(err)
		}
		g.removals = nil

		expectFreed(AllRemovals, 0)
		expectFreed(AllFiles, unlisted.Size)
	})
}

func TestNoBlobIsRemovedBeforeTheStateIsChecked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		checked := make(chan struct{})
		waitChecked := func(ctx context.Context) error {
			select {
			case <-checked:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}

		g := newTestCluster(t, 2, Config{Replication: replication(1, 0), WaitChecked: waitChecked}, 0)
		for _, x := range g.nodes {
			x.view.Store(&map[model.NodeID]model.Node{"n1": {Away: true}})
		}

		x := g.nodes[0]
		surplus := x.push(payload(10, "surplus"))
		g.nodes[1].waitForBlob(surplus)

		deleted := model.Blob{Digest: digest.FromString("deleted")}
		if err := x.store.AddVerified(deleted.Digest, []byte("deleted")); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		if _, err := x.Collect(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Collect before the state's integrity check has finished = %v, want context.DeadlineExceeded", err)
		}
		if !x.holds(surplus) || !x.holds(deleted) {
			t.Fatal("a blob was removed before the state's integrity check had finished, want both blobs kept")
		}

		close(checked)
		if _, err := x.Collect(t.Context()); err != nil || x.holds(deleted) {
			t.Errorf("Collect after the state's integrity check = %v, want success and the deleted blob removed", err)
		}

		wait.Until(t, time.Minute, "the surplus replica is released", func() error {
			if x.holds(surplus) {
				return errors.New("the node still holds the surplus replica")
			}
			return nil
		})
	})
}

// Without a quorum, a node can't know whether a hidden blob has been uploaded again, and counted by a push.
func TestHiddenFilesAreRestoredIfTheQuorumIsLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		b := g.nodes[0].push(payload(1000, "deleted"))
		x := g.nodes[1]
		x.waitForBlob(b)
		if err := g.Drop(t.Context(), b); err != nil {
			t.Fatal(err)
		}

		noQuorum := errors.New("no majority")
		g.catchUp = func() error {
			if x.store.Aside.Has(b.Digest) {
				return noQuorum
			}
			return nil
		}

		if _, err := x.Collect(t.Context()); !errors.Is(err, noQuorum) {
			t.Errorf("Collect that loses the quorum = %v, want the error of the catch-up", err)
		}
		if !x.holds(b) {
			t.Error("the file was removed without the latest state, want it restored")
		}
	})
}
