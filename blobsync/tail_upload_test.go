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

// largeUpload is an upload to the first node of a cluster that tails uploads from 100 kB on.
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

// until waits for a condition, for less time than a tailer's lease lasts.
func (u *largeUpload) until(what string, ok func() bool) {
	u.t.Helper()
	wait.Until(u.t, tailLease/2, what, func() error {
		if !ok() {
			return errors.New("the condition isn't met yet")
		}
		return nil
	})
}

// sendFirstPart returns when all tailers have the first part.
func (u *largeUpload) sendFirstPart() {
	u.t.Helper()
	u.send(u.data[:firstPart])
	for _, x := range u.tailers {
		u.until(string(x.id)+" tails", func() bool { return x.Stats().Tailed.Bytes == firstPart })
	}
	time.Sleep(time.Millisecond) // until the bytes are written and counted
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

// wantKept checks that a node completes the blob from the bytes that it has tailed, without fetching them again.
func (u *largeUpload) wantKept(x *testNode, b model.Blob) {
	u.t.Helper()
	x.arrives(b)
	u.wantNoFiles(x)
	if s := x.Stats(); s.FetchedBytes != b.Size || s.Tailed.Kept != 1 {
		u.t.Errorf("%s has fetched %d bytes, want %d and one tailed file kept: %+v", x.id, s.FetchedBytes, b.Size, s.Tailed)
	}
}

func (u *largeUpload) wantNoFiles(x *testNode) {
	u.t.Helper()
	u.until(string(x.id)+" removes its files", func() bool {
		files, _ := filepath.Glob(x.dir + "/f[oe]*/*") // followed/ and fetches/
		return len(files) == 0 && x.Stats().Tailed.Open == 0
	})
}

// ignore makes a node abort the requests whose path contains the given text.
func (x *testNode) ignore(part string) {
	x.answerWith(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, part) {
			panic(http.ErrAbortHandler)
		}
		return false
	})
}

// The blob isn't linked, so only the notice of the commit makes the tailers finish.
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
					u.wantKept(x, b)
				}
			})
		})
	}
}

func TestSmallUploadIsNotTailed(t *testing.T) {
	testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
		u.send(u.data[:99_999])
		if time.Sleep(noticeInterval); u.tailers[0].Stats().Tailed.Open != 0 {
			u.t.Error("a node tails an upload that is below the size threshold")
		}
	})
}

func TestLinkArrivesBeforeTheNoticeOfTheCommit(t *testing.T) {
	testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
		u.sendFirstPart()
		u.tailers[0].ignore("/follow")
		u.origin.ignore(u.State().Name)
		u.tailers[0].fetches.tailed.reconnectAll()
		u.wantKept(u.tailers[0], u.origin.cluster.link(u.commit(digest.SHA256)))
	})
}

func TestWholeCopyOutlivesItsOrigin(t *testing.T) {
	testLargeUpload(t, 3, Config{}, "", func(u *largeUpload) {
		x := u.tailers[0]
		u.send(u.data)
		u.until("the copy is whole", func() bool { return x.Stats().Tailed.Bytes == largeSize })
		time.Sleep(growthPause)
		x.ignore("/follow")
		u.origin.down.Store(true)
		u.wantKept(x, u.origin.cluster.link(u.commit(digest.SHA256)))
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
			u.tailers[0].ignore("/follow")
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
					u.t.Error("the tailer has stored a blob, want none")
				}
			})
		})
	}
}

// reconnectAll breaks the connections, and returns when they are closed.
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
		x.arrives(b)
		if got, err := os.ReadFile(store.Path(x.dir, b.Digest)); err != nil || !bytes.Equal(got, u.data) {
			u.t.Errorf("the tailer's file is unreadable or differs from the upload: %v", err)
		}
	})
}

func TestFailedTailerIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(x *testNode){
		"down":   func(x *testNode) { x.down.Store(true) },
		"silent": func(x *testNode) { x.ignore("/") },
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
				u.until("another node tails", func() bool { return other.Stats().Tailed.Bytes > firstPart })

				u.tailers[0].down.Store(false) // it doesn't displace its replacement
				time.Sleep(2 * noticeInterval)
				u.wantKept(other, u.commit(digest.SHA256))
			})
		})
	}
}

// In a bubble, time passes only if the upload waits for a node.
func TestHungTailerDelaysNothing(t *testing.T) {
	testLargeUpload(t, 5, Config{}, "", func(u *largeUpload) {
		u.sendFirstPart()
		var hangs atomic.Bool
		u.tailers[1].answerWith(func(http.ResponseWriter, *http.Request) bool {
			hangs.Store(true)
			<-u.t.Context().Done()
			return true
		})
		u.until("a notice hangs", hangs.Load)
		began := time.Now()
		b := u.commit(digest.SHA256)
		if time.Since(began) > 0 {
			u.t.Error("the commit waited for the hung tailer")
		}
		u.tailers[0].arrivesWithin(noticeTimeout/2, b)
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
