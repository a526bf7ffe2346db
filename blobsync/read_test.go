package blobsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// A node that lacks a blob serves range reads from the peers that have it, without depending on a download of its own.
func TestRangesComeFromHolders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		data := payload(12<<20, "ranges")
		b := g.nodes[0].push(data)
		g.nodes[1].waitForBlob(b)

		late := &testNode{id: "late", cluster: g} // The node isn't started, so it downloads nothing in the background.
		late.build(Config{})
		g.nodes[0].breaks.Store(100 << 10)

		r, err := late.Open(t.Context(), b, WantParts())
		if err != nil {
			t.Fatal(err)
		}

		for _, at := range []int64{11 << 20, 5, b.Size - 7, 1 << 20} {
			got := make([]byte, min(9<<20, b.Size-at))
			if _, err := r.Seek(at, io.SeekStart); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, data[at:at+int64(len(got))]) {
				t.Errorf("the read from offset %d failed or returned wrong bytes: %v", at, err)
			}
		}

		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
}

// A range read must try the only node that has the blob, even if that node is believed to be down.
func TestRangesComeFromAHolderThatSeemsDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		data := payload(4<<20, "down")
		b := g.nodes[0].push(data)
		g.nodes[0].silent.Store(true)
		r, err := g.startNewNode("late", Config{Rate: 1 << 20}).Open(t.Context(), b, WantParts())
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 100)
		if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, data[:100]) {
			t.Errorf("the read of the first 100 bytes failed or returned wrong bytes: %v", err)
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
}

// hang answers a request for a blob, but sends none of its bytes.
func hang(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Range", "bytes 0-")
	w.WriteHeader(http.StatusPartialContent)
	_ = http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

// A download continues after its client disconnects, so their number must be limited. Beyond downloadLimitForPulls, a
// layer is streamed to the client without being stored.
func TestDownloadsOfClientsAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{Replication: replication(1, 0)}, 0)
		holder, reader := g.nodes[0], g.nodes[1]
		const size = 100_000

		holder.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			hangs := r.Header.Get("Range") == fmt.Sprintf("bytes=0-%d", size-1) // Only downloads request the whole blob.
			if hangs {
				hang(w, r)
			}
			return hangs
		})

		hungUp, cancel := context.WithCancel(t.Context())
		cancel()
		var last []byte
		for i, n := 0, 0; n < downloadLimitForPulls+10; i++ {
			data := payload(size, fmt.Sprint(i, ","))
			if place(digest.FromBytes(data), nodesWithIDs("n1", "n2"), 1)[0] != holder.id {
				continue
			}
			b := holder.push(data)
			if _, err := reader.Open(hungUp, b, WantWhole(b)); err == nil {
				t.Fatal("Open with a canceled context succeeded, want an error")
			}
			last = data
			n++
		}

		reader.fetches.mu.Lock()
		if n := len(reader.fetches.downloads); n > downloadLimitForPulls {
			t.Errorf("%d downloads are running, want at most %d", n, downloadLimitForPulls)
		}
		reader.fetches.mu.Unlock()

		b, err := g.Blob(digest.FromBytes(last))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := reader.read(b); err != nil || !bytes.Equal(got, last) {
			t.Errorf("read beyond the download limit = %d bytes, %v; want the whole blob", len(got), err)
		}
	})
}

// Canceled pushes must not leave an unlimited number of downloads running.
func TestDownloadsOfPushesAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		small := g.nodes[0].push([]byte("small"))

		g.nodes[0].answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodGet || strings.Contains(r.URL.Path, small.Digest.String()) {
				return false
			}
			hang(w, r)
			return true
		})

		var blobs []model.Blob
		for i := range 2 * downloadLimitForPushes {
			blobs = append(blobs, g.link(model.Blob{Digest: digest.FromString(fmt.Sprint(i)), Size: smallBlob + 1,
				Origin: "n1"}))
		}

		fetches := g.nodes[1].fetches
		for range 2 * downloadLimitForPushes / pushSlots {
			ctx, giveUp := context.WithTimeout(t.Context(), 50*time.Millisecond)
			fetches.fetchForPush(ctx, blobs, func(ensureResponse) {})
			giveUp()
		}

		fetches.fetchForPush(t.Context(), []model.Blob{small}, func(ensureResponse) {}) // This must not wait for large blobs.
		if !g.nodes[1].holds(small) {
			t.Error("the small blob wasn't replicated while the large downloads hung, want it replicated")
		}

		fetches.mu.Lock()
		defer fetches.mu.Unlock()
		if n := len(fetches.downloads); n > downloadLimitForPushes+pushSlots {
			t.Errorf("%d downloads are running, want at most %d", n, downloadLimitForPushes+pushSlots)
		}
	})
}

// If a blob's file exists but can't be opened, the node reads the blob from a peer.
func TestBlobIsReadFromAPeerIfItsFileCannotBeOpened(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		data := payload(100_000, "whole")
		b := g.nodes[0].push(data)
		g.nodes[1].waitForBlob(b)
		path := store.Path(g.nodes[1].dir, b.Digest)
		if err := errors.Join(os.Remove(path), os.Symlink(path, path)); err != nil { // a symlink loop
			t.Fatal(err)
		}
		if got, err := g.nodes[1].read(b); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read of a blob whose file can't be opened = %d bytes, %v; want the whole blob", len(got), err)
		}
	})
}

// A node with a slow link forwards a blob as slowly as it receives it. The next node in the chain then switches to the
// origin.
func TestSlowNodeHoldsUpNoPush(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		g.startNewNode("slow", Config{Rate: 1 << 20})
		b := g.nodes[0].push(payloadWithChain(t, 64<<20, "n1", "slow", "n2"))
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if err := g.nodes[0].Ensure(ctx, []model.Blob{b}); err != nil {
			t.Error(err)
		}
	})
}

// A client must receive the whole blob even if the node deletes its replica in the middle of the read.
func TestReadContinuesAfterItsFileIsRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		data := payload(8<<20, "long")
		b := g.nodes[0].push(data)
		g.nodes[1].waitForBlob(b)

		r, err := g.nodes[1].Open(t.Context(), b, WantWhole(b))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = r.Close() }()

		first := make([]byte, 2<<20+100) // Stop in the middle of a checksummed piece of the file.
		if _, err := io.ReadFull(r, first); err != nil {
			t.Fatal(err)
		}

		if err := errors.Join(g.nodes[1].store.Release(b.Digest), g.nodes[1].store.Removed.Purge()); err != nil {
			t.Fatal(err)
		}

		rest, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(append(first, rest...), data) {
			t.Errorf("read %d of %d bytes, %v; want the original content", len(first)+len(rest), len(data), err)
		}
	})
}

// A pull can leave a partial download on a node that isn't one of the blob's holders. The node removes that file unless
// the download is still running.
func TestUnfinishedDownloadsOfClientsAreRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{Replication: replication(1, 0), Rate: 1}, 0)
		n1, n2 := g.nodes[0], g.nodes[1]

		push := func(mark string) (b model.Blob, path string) { // a layer that n1 should hold
			data := payload(1<<20, mark)
			for i := 0; place(digest.FromBytes(data), n1.Nodes(), 1)[0] != n1.id; i++ {
				data = payload(1<<20, fmt.Sprint(mark, i))
			}
			b = n1.push(data)
			return b, filepath.Join(n2.dir, "fetches", "sha256-"+b.Digest.Encoded())
		}

		b, current := push("current")
		d, err := n2.fetches.joinOrStart(b)
		if err != nil {
			t.Fatal(err)
		}
		defer d.leave()

		_, old := push("old")
		if err := os.WriteFile(old, make([]byte, 1000), 0o600); err != nil {
			t.Fatal(err)
		}

		n2.fetches.dropUnwanted()
		if _, err := os.Stat(current); err != nil {
			t.Errorf("the file of a running download was removed: %v", err)
		}
		if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("stat of the abandoned partial download = %v, want os.ErrNotExist", err)
		}
	})
}

// The file of an interrupted download must be removed if a client has since uploaded the same blob to this node,
// because the download will never be resumed.
func TestUnfinishedDownloadOfAStoredBlobIsRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := newTestCluster(t, 1, Config{}, 0).nodes[0]
		b := n.push(payload(2000, "again"))
		path := filepath.Join(n.dir, "fetches", "sha256-"+b.Digest.Encoded())
		if err := os.WriteFile(path, make([]byte, 1000), 0o600); err != nil {
			t.Fatal(err)
		}
		n.fetches.dropUnwanted()
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("stat of the obsolete partial download = %v, want os.ErrNotExist", err)
		}
	})
}

func TestReadIntoEmptyBufferSucceedsWithoutAccessingTheBlob(t *testing.T) {
	r := &Reader{from: removedFile{}} // Any access to the content fails.
	r.blob.Size = 1

	if n, err := r.Read(nil); n != 0 || err != nil {
		t.Errorf("Read(nil) = %d, %v; want 0, nil", n, err)
	}
}
