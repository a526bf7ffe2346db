package blobsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

// folder is a fake backup for Config.Source. It serves blobs from the files in a directory.
type folder struct {
	path   string
	reads  atomic.Int64 // how many blobs were read to the end
	silent atomic.Bool
	fault  atomic.Pointer[error]
}

func (f *folder) ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error {
	if err := f.fault.Load(); err != nil {
		return *err
	}
	if f.silent.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	file, err := os.Open(filepath.Join(f.path, d.Encoded()))
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	if _, err = io.Copy(w, file); err == nil {
		f.reads.Add(1)
	}
	return errors.Join(err, ctx.Err())
}

func (f *folder) put(t *testing.T, d digest.Digest, data []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(f.path, d.Encoded()), data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f *folder) fail(err error) { f.fault.Store(&err) }

// Only the backup has the blob. Every node can serve it at once, and the nodes copy it from each other instead of all
// reading the backup.
func TestBlobsComeFromTheSource(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		g := newTestCluster(t, 3, Config{Source: backup}, 0)
		data := payload(3<<20, "saved")
		d := digest.FromBytes(data)
		backup.put(t, d, data)
		b := g.link(model.Blob{Digest: d, Size: int64(len(data)), Origin: "gone"})
		for _, x := range g.nodes {
			if got, err := x.read(b); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%s reads %d bytes, %v; want the whole blob", x.id, len(got), err)
			}
			x.waitForBlob(b)
		}
		if n := backup.reads.Load(); n >= 3 { // A node that waits too long for a peer also reads the backup.
			t.Errorf("the source was read %d times, want fewer than once per node", n)
		}
	})
}

// Clients request many blobs that only the backup has, and disconnect. The node must limit the number of downloads that
// it starts for them, and make further clients wait.
func TestDownloadsFromTheSourceAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		backup.silent.Store(true)
		g := newTestCluster(t, 1, Config{Source: backup}, 0)
		x := g.nodes[0]

		saved := func(i int) model.Blob {
			data := payload(1000, fmt.Sprint(i, ","))
			return g.link(model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data)), Origin: "gone"})
		}
		downloads := func() int {
			x.fetches.mu.Lock()
			defer x.fetches.mu.Unlock()
			return len(x.fetches.downloads)
		}

		for i := range downloadLimitForPulls {
			b := saved(i)
			go func() { _, _ = x.Open(t.Context(), b, WantWhole(b)) }()
		}
		wait.Until(t, 30*time.Second, "as many downloads as clients may start", func() error {
			if n := downloads(); n < downloadLimitForPulls {
				return fmt.Errorf("%d downloads are running, want %d", n, downloadLimitForPulls)
			}
			return nil
		})

		ctx, hangUp := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer hangUp()
		var clients sync.WaitGroup
		for i := range 400 {
			time.Sleep(time.Microsecond) // The limit is only approximate for simultaneous requests.
			b := saved(downloadLimitForPulls + i)
			wants := []Want{WantParts(), WantWhole(b)}
			clients.Go(func() {
				if i%3 == 0 {
					x.Reachable(ctx, b)
				} else if _, err := x.Open(ctx, b, wants[i%3-1]); err == nil {
					t.Error("Open succeeded although the backup never responds, want an error")
				}
			})
		}
		clients.Wait()

		// The download limit is 50% higher for small blobs, so that they don't wait for large ones.
		const limit = downloadLimitForPulls * 3 / 2
		if n := downloads(); n < limit || n > limit+workers {
			t.Errorf("%d downloads of small blobs are under way, want about %d", n, limit)
		}
	})
}

// Only one node can read the backup that contains a blob. The other nodes must get the blob from that node.
func TestBlobSpreadsFromTheOnlyNodeWithABackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		g := newTestCluster(t, 2, Config{}, 0)
		data := payload(1000, "one")
		d := digest.FromBytes(data)
		backup.put(t, d, data)
		g.startNewNode("n3", Config{Source: backup})
		b := g.link(model.Blob{Digest: d, Size: int64(len(data)), Origin: "gone"})
		for _, x := range g.members() {
			x.waitForBlob(b)
		}
	})
}

// A blob in the source is reported as existing only after its digest has been verified.
func TestBlobInTheBackupIsReachableOnlyIfIntact(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		g := newTestCluster(t, 1, Config{Source: backup}, 0)

		for _, good := range []bool{true, false} {
			data := payload(100_000, "exists")
			if !good {
				data = payload(100_000, "damaged")
			}
			b := model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data)), Origin: "gone"}
			if !good {
				data[0]++
			}
			backup.put(t, b.Digest, data)

			if got := g.nodes[0].Reachable(t.Context(), b); got != good || g.nodes[0].holds(b) != good {
				t.Errorf("intact source file: %t, Reachable = %t; want the blob reachable and stored only if intact", good, got)
			}
		}
	})
}

// A damaged or truncated file in the backup must be neither served completely nor stored, and is read only once.
func TestDamagedSourceFilesAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		g := newTestCluster(t, 1, Config{Source: backup}, 0)
		x := g.nodes[0]

		flipped, short := payload(300_000, "flipped"), payload(300_000, "short")
		var blobs []model.Blob
		for _, data := range [][]byte{flipped, short} {
			blobs = append(blobs, model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data)), Origin: "gone"})
		}
		flipped[1000] ^= 1
		backup.put(t, blobs[0].Digest, flipped)
		backup.put(t, blobs[1].Digest, short[:1000])

		for _, b := range blobs {
			b = g.link(b)
			if got, err := x.read(b); err == nil || len(got) == int(b.Size) {
				t.Errorf("reading a damaged blob returned %d bytes, %v; want an error before the end", len(got), err)
			}

			wait.Until(t, 3*compareInterval, "the blob counts as lost", func() error {
				if _, err := g.Blob(b.Digest); !errors.Is(err, ErrUnwanted) {
					return errors.New("the state still has the blob")
				}
				return nil
			})
			if x.holds(b) {
				t.Error("the node stored the damaged blob, want it discarded")
			}
		}

		if n := backup.reads.Load(); n != 2 {
			t.Errorf("the source was read %d times for two blobs, want 2", n)
		}
	})
}

// If only the backup could supply a blob, and the backup never responds, the pull fails instead of hanging.
func TestPullFromASilentSourceFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		backup.silent.Store(true)
		g := newTestCluster(t, 1, Config{Source: backup}, 0)
		b := model.Blob{Digest: digest.FromString("silent"), Size: 6, Origin: "gone"}
		if got, err := g.nodes[0].read(b); !errors.Is(err, ErrNoHolder) || !errors.Is(err, errIdle) {
			t.Errorf("read from a silent source = %d bytes, %v; want ErrNoHolder and errIdle", len(got), err)
		}
	})
}

// A blob that no node stores must not be dropped from the cluster's state while any node's backup may still have it.
func TestMissingBlobIsNotDroppedWhileABackupMayHaveIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backup := &folder{path: t.TempDir()}
		backup.fail(errors.New("unreachable"))
		g := newTestCluster(t, 1, Config{}, 0)
		third := &testNode{id: "third", cluster: g} // it doesn't run, so it downloads nothing
		third.build(Config{Source: backup})
		g.join(third)

		data := payload(1000, "kept")
		b := g.link(model.Blob{Digest: digest.FromBytes(data), Size: 1000, Origin: "gone"})

		tries := func(n int64) {
			t.Helper()

			from := g.nodes[0].nodesCalls.Load()
			time.Sleep(5 * compareInterval)
			if _, err := g.Blob(b.Digest); err != nil {
				t.Fatalf("the blob was dropped although the source may have it: %v", err)
			}
			if g.nodes[0].nodesCalls.Load() < from+n {
				t.Fatal("the node looked for the missing blob too rarely, want it to keep retrying")
			}
		}

		tries(20)

		backup.put(t, b.Digest, data)
		backup.fault.Store(nil)
		tries(20)

		backup.fail(fs.ErrNotExist)
		wait.Until(t, 3*compareInterval, "the blob is dropped", func() error {
			if _, err := g.Blob(b.Digest); !errors.Is(err, ErrUnwanted) {
				return errors.New("the state still has the blob")
			}
			return nil
		})
	})
}
