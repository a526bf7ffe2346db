package blobsync

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

// largeUpload is an upload to the first node of a cluster. Once it exceeds 100 kB, other nodes (the tailers) copy its
// bytes while it is still running.
type largeUpload struct {
	*Upload
	t       *testing.T
	origin  *testNode
	tailers []*testNode
	data    []byte
}

const firstPart, largeSize = 300_000, 500_000

// testLargeUpload starts a cluster and an empty upload to its first node, and runs the test in a bubble.
func testLargeUpload(t *testing.T, nodes int, cfg Config, alg digest.Algorithm, test func(u *largeUpload)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		cfg.LargeLayer = 100_000
		g := newTestCluster(t, nodes, cfg, 0)
		u := &largeUpload{t: t, origin: g.nodes[0], data: make([]byte, largeSize)}
		_, _ = rand.NewChaCha8([32]byte{}).Read(u.data)
		var err error
		if u.Upload, err = u.origin.Uploads.New("r", alg); err != nil {
			t.Fatal(err)
		}
		for _, id := range u.origin.layout().Tailers(u.State().Name, u.origin.id) {
			u.tailers = append(u.tailers, g.nodes[id[1]-'1'])
		}
		test(u)
	})
}

func (u *largeUpload) send(data []byte) {
	u.t.Helper()
	if _, err := u.Append(-1, bytes.NewReader(data)); err != nil {
		u.t.Fatal(err)
	}
}

// waitUntil waits for ok to return true. It fails the test after half of tailLease, so that an expired lease can't be
// what satisfies the condition.
func (u *largeUpload) waitUntil(what string, ok func() bool) {
	u.t.Helper()
	wait.Until(u.t, tailLease/2, what, func() error {
		if !ok() {
			return errors.New("the condition isn't met yet")
		}
		return nil
	})
}

// sendFirstPart uploads the first firstPart bytes, and waits until all nodes that tail the upload have received them.
func (u *largeUpload) sendFirstPart() {
	u.t.Helper()
	u.send(u.data[:firstPart])
	for _, x := range u.tailers {
		u.waitUntil(string(x.id)+" tails", func() bool { return x.Stats().Tailed.Bytes == firstPart })
	}
	time.Sleep(time.Millisecond) // Let the nodes write and count the bytes.
}

// commit sends the rest and commits the upload, but doesn't link the blob.
func (u *largeUpload) commit(alg digest.Algorithm) model.Blob {
	u.t.Helper()
	u.send(u.data[min(u.Size(), largeSize):])
	b := model.Blob{Digest: alg.FromBytes(u.data), Size: largeSize, Origin: u.origin.id}
	if err := u.Commit(b.Digest); err != nil {
		u.t.Fatal(err)
	}
	return b
}

// wantTailedBytesReused checks that a node completes the blob from the bytes that it has tailed, without fetching them
// again.
func (u *largeUpload) wantTailedBytesReused(x *testNode, b model.Blob) {
	u.t.Helper()
	x.waitForBlob(b)
	u.wantNoFiles(x)
	if s := x.Stats(); s.FetchedBytes != b.Size || s.Tailed.Kept != 1 {
		u.t.Errorf("%s has fetched %d bytes, want %d and one tailed file kept: %+v", x.id, s.FetchedBytes, b.Size, s.Tailed)
	}
}

// wantNoFiles waits until a node has no temporary files of tailed uploads or partial downloads.
func (u *largeUpload) wantNoFiles(x *testNode) {
	u.t.Helper()
	u.waitUntil(string(x.id)+" removes its files", func() bool {
		files, _ := filepath.Glob(x.dir + "/f[oe]*/*") // followed/ and fetches/
		return len(files) == 0 && x.Stats().Tailed.Open == 0
	})
}

// abortRequestsTo makes a node abort the requests whose path contains the given text.
func (x *testNode) abortRequestsTo(part string) {
	x.answerWith(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, part) {
			panic(http.ErrAbortHandler)
		}
		return false
	})
}

// The nodes that copy a running upload forward its bytes to each other, so the origin sends them only once. They must
// store the blob when the origin announces the commit, even though the test never adds the blob to the state.
func TestTailersFormAChain(t *testing.T) {
	for name, c := range map[string]struct{ begin, commit digest.Algorithm }{
		"sha256": {"", digest.SHA256}, "sha512": {digest.SHA512, digest.SHA512}, "sha512 at the end": {"", digest.SHA512},
	} {
		t.Run(name, func(t *testing.T) {
			testLargeUpload(t, 5, Config{}, c.begin, func(u *largeUpload) {
				u.sendFirstPart()
				if len(u.tailers) != 2 || u.origin.Stats().ServedBytes != firstPart {
					u.t.Fatalf("the origin has sent %d bytes for %d tailers, want the first part once, for 2 tailers",
						u.origin.Stats().ServedBytes, len(u.tailers))
				}
				b := u.commit(c.commit)
				for _, x := range u.tailers {
					u.wantTailedBytesReused(x, b)
				}
			})
		})
	}
}

func TestSmallUploadIsNotTailed(t *testing.T) {
	testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
		u.send(u.data[:99_999])
		if time.Sleep(noticeInterval); u.tailers[0].Stats().Tailed.Open != 0 {
			u.t.Error("a peer is copying a running upload that is below the size threshold, want no copy")
		}
	})
}

func TestTailedBytesAreKeptIfTheCommitNoticeIsLost(t *testing.T) {
	testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
		u.sendFirstPart()
		u.tailers[0].abortRequestsTo("/follow")
		u.origin.abortRequestsTo(u.State().Name)
		u.tailers[0].fetches.tailed.reconnectAll()
		u.wantTailedBytesReused(u.tailers[0], u.origin.cluster.link(u.commit(digest.SHA256)))
	})
}

func TestFullyTailedUploadIsStoredAfterItsOriginFails(t *testing.T) {
	testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
		x := u.tailers[0]
		u.send(u.data)
		u.waitUntil("the copy is whole", func() bool { return x.Stats().Tailed.Bytes == largeSize })
		time.Sleep(growthPause)
		x.abortRequestsTo("/follow")
		u.origin.down.Store(true)
		u.wantTailedBytesReused(x, u.origin.cluster.link(u.commit(digest.SHA256)))
	})
}

func TestEndedUploadsLeaveNoCopies(t *testing.T) {
	for name, end := range map[string]func(u *largeUpload){
		"cancelled": func(u *largeUpload) { _ = u.Cancel() },
		"abandoned after a wrong digest": func(u *largeUpload) {
			_ = u.Commit(digest.FromString("other"))
			time.Sleep(abandonedAfter)
		},
		"the origin is dead": func(u *largeUpload) {
			u.tailers[0].abortRequestsTo("/follow")
			time.Sleep(tailLease)
		},
		"the origin dies after the commit": func(u *largeUpload) {
			u.origin.down.Store(true)
			u.tailers[0].fetches.tailed.reconnectAll()
			u.commit(digest.SHA256)
		},
		"the body was repeated": func(u *largeUpload) {
			u.send(u.data)
			u.commit(digest.SHA256)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testLargeUpload(t, 2, Config{}, "", func(u *largeUpload) {
				u.sendFirstPart()
				end(u)

				if u.wantNoFiles(u.tailers[0]); u.tailers[0].Stats().Blobs != 0 {
					u.t.Error("the peer stored a blob from its copy of the ended upload, want no blob")
				}
			})
		})
	}
}

// reconnectAll breaks the connections over which this node copies running uploads, and waits for them to close.
func (t *tailedUploads) reconnectAll() {
	t.mu.Lock()
	for _, u := range t.all {
		u.reconnect()
	}
	t.mu.Unlock()
	time.Sleep(growthPause)
}

func TestTailerChecksTheDigest(t *testing.T) {
	testLargeUpload(t, 2, Config{}, "", func(u *largeUpload) {
		u.origin.corrupts.Store(true)
		u.sendFirstPart()
		u.origin.corrupts.Store(false)
		x, b := u.tailers[0], u.origin.cluster.link(u.commit(digest.SHA256))
		x.waitForBlob(b)
		if got, err := os.ReadFile(store.Path(x.dir, b.Digest)); err != nil || !bytes.Equal(got, u.data) {
			u.t.Errorf("the tailer's file is unreadable or differs from the upload: %v", err)
		}
	})
}

func TestFailedTailerIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(x *testNode){
		"down":   func(x *testNode) { x.down.Store(true) },
		"silent": func(x *testNode) { x.abortRequestsTo("/") },
		"full":   func(x *testNode) { _ = x.store.Space.Ensure(1 << 60) },
	} {
		t.Run(name, func(t *testing.T) {
			testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
				u.sendFirstPart()
				other := u.origin.cluster.nodes[1]
				if other == u.tailers[0] {
					other = u.origin.cluster.nodes[2]
				}

				fail(u.tailers[0])
				u.send(u.data[firstPart : firstPart+1])
				u.waitUntil("another node tails", func() bool { return other.Stats().Tailed.Bytes > firstPart })

				u.tailers[0].down.Store(false) // The recovered node must not displace its replacement.
				time.Sleep(2 * noticeInterval)
				u.wantTailedBytesReused(other, u.commit(digest.SHA256))
			})
		})
	}
}

// A hung node that is copying the upload must not delay the commit. The fake clock advances only if the commit blocks,
// so the commit must take no time at all.
func TestHungTailerDelaysNothing(t *testing.T) {
	testLargeUpload(t, 5, Config{}, "", func(u *largeUpload) {
		u.sendFirstPart()
		var hangs atomic.Bool
		u.tailers[1].answerWith(func(http.ResponseWriter, *http.Request) bool {
			hangs.Store(true)
			<-u.t.Context().Done()
			return true
		})
		u.waitUntil("a notice hangs", hangs.Load)
		began := time.Now()
		b := u.commit(digest.SHA256)
		if time.Since(began) > 0 {
			u.t.Error("the commit waited for a hung peer, want it to return immediately")
		}
		u.tailers[0].waitForBlobWithin(noticeTimeout/2, b)
	})
}

func TestTailerKeepsTheRateLimit(t *testing.T) {
	testLargeUpload(t, 2, Config{Rate: 10_000}, "", func(u *largeUpload) {
		x := u.tailers[0]
		if err := x.fetches.limit.WaitN(context.Background(), x.fetches.limit.Burst()); err != nil {
			u.t.Fatal(err)
		}
		u.send(u.data)
		if time.Sleep(10 * time.Second); x.Stats().Tailed.Open != 1 || x.Stats().Tailed.Bytes > copyBuffer {
			u.t.Errorf("tailing statistics = %+v, want 1 open upload with at most %d bytes", x.Stats().Tailed, copyBuffer)
		}
	})
}

func TestANoticeThatTheCommitOvertookStartsNoCopy(t *testing.T) {
	testLargeUpload(t, 3, Config{}, digest.SHA256, func(u *largeUpload) {
		tailer := u.tailers[0]

		open := u.State()
		committed := open
		committed.Open = false
		committed.Digest = digest.FromBytes(u.data)

		for _, state := range []store.UploadState{committed, open} {
			notice := uploadNotice{UploadState: state, Origin: u.origin.id, From: u.origin.id}
			if err := u.origin.rpc().Call(u.t.Context(), tailer.id, "uploads/follow", notice, new(tailProgress)); err != nil {
				u.t.Fatal(err)
			}
		}

		if got := tailer.Stats().Tailed.Open; got != 0 {
			u.t.Errorf("the node tails %d uploads after the commit, want none", got)
		}
	})
}
