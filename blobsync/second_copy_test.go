package blobsync

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/test/kit/bubble"
)

// receive starts an upload on this node, and appends data to it.
func (x *testNode) receive(data []byte) *Upload {
	u, err := x.Uploads.New("r", "")
	if err != nil {
		x.cluster.t.Fatal(err)
	}
	if _, err := u.Append(-1, bytes.NewReader(data)); err != nil {
		x.cluster.t.Fatal(err)
	}

	return u
}

// upload stores a blob on this node, without adding it to the cluster's state.
func (x *testNode) upload(data []byte) (*Upload, model.Blob) {
	u := x.receive(data)
	d := digest.FromBytes(data)
	if err := u.Commit(d); err != nil {
		x.cluster.t.Fatal(err)
	}

	return u, model.Blob{Digest: d, Size: int64(len(data)), Origin: x.id}
}

func TestSecondCopyNeedsOnlyOneOtherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 5, Config{}, 0)
		origin, other := g.nodes[0], g.nodes[1]
		for _, x := range g.nodes[2:] {
			x.down.Store(true)
		}

		for _, size := range []int{0, 1000, 500_000} {
			u, b := origin.upload(make([]byte, size))
			mustSucceedWithin(t, time.Second, func() error { return origin.AwaitSecondCopy(t.Context(), u, b) })

			if !other.holds(b) {
				t.Errorf("no second node has the acknowledged blob of %d bytes", size)
			}
		}

		if got := origin.gets.Load(); got != 1 {
			t.Errorf("the origin has served %d downloads, want 1, because small blobs travel in the request", got)
		}
		if got := origin.confirmed.Len(); got != 0 {
			t.Errorf("%d confirmations of unlinked blobs are cached, want none", got)
		}
	})
}

func TestSecondCopyDoesNotWaitForAHungNode(t *testing.T) {
	for hung := 1; hung <= 2; hung++ {
		bubble.Run(t, strconv.Itoa(hung), func(t *testing.T) {
			g := newTestCluster(t, 3, Config{}, 0)
			g.nodes[hung].hang()

			u, b := g.nodes[0].upload(make([]byte, 500_000))
			mustSucceedWithin(t, time.Second/2, func() error { return g.nodes[0].AwaitSecondCopy(t.Context(), u, b) })
		})
	}
}

func TestSecondCopyAlsoTriesANodeThatSeemsToBeDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)
		g.nodes[1].hang()
		g.nodes[2].silent.Store(true)

		u, b := g.nodes[0].upload(g.payloadPlacedOn(1000, "n1", "n2"))
		mustSucceedWithin(t, time.Second, func() error { return g.nodes[0].AwaitSecondCopy(t.Context(), u, b) })
	})
}

func TestSecondCopyFailsOnlyIfNoNodeCanFetch(t *testing.T) {
	originDown := func(g *testCluster) { g.nodes[0].down.Store(true) }
	peerDown := func(g *testCluster) { g.nodes[1].down.Store(true) }

	for name, test := range map[string]struct {
		quorum int
		inject func(*testCluster)
		want   error
		wait   time.Duration
	}{
		"a slow link":           {2, func(g *testCluster) { g.nodes[0].drips.Store(true) }, nil, secondCopyTimeout},
		"an unreachable origin": {2, originDown, ErrNoSecondCopy, secondCopyTimeout},
		"an unreachable peer":   {2, peerDown, ErrNoSecondCopy, secondCopyTimeout},
		"a write quorum of 1":   {1, peerDown, nil, 0},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			g := newTestCluster(t, 2, Config{Replication: replication(2, test.quorum)}, 0)
			test.inject(g)

			u, b := g.nodes[0].upload(payload(500_000, name))
			began := time.Now()
			err := g.nodes[0].AwaitSecondCopy(t.Context(), u, b)

			if waited := time.Since(began); !errors.Is(err, test.want) || waited != test.wait {
				t.Errorf("AwaitSecondCopy = %v after %s, want %v after %s", err, waited, test.want, test.wait)
			}
		})
	}
}

func TestDamagedInlineContentIsNotStored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		x := newTestCluster(t, 1, Config{}, 0).nodes[0]
		b := model.Blob{Digest: digest.FromString("right"), Size: 5}

		if x.fetches.storeInline(t.Context(), b, []byte("wrong")) || x.holds(b) {
			t.Error("the node has stored content that doesn't match its digest")
		}
	})
}

func TestOrdinaryLayerIsTailedIfAllNodesWillKeepIt(t *testing.T) {
	for replicas, want := range map[int]int64{0: ordinaryLayer, 3: ordinaryLayer, 2: 0} {
		bubble.Run(t, strconv.Itoa(replicas), func(t *testing.T) {
			g := newTestCluster(t, 3, Config{Replication: replication(replicas, 0)}, 0)
			g.nodes[0].receive(make([]byte, ordinaryLayer))
			time.Sleep(time.Second)

			if got := g.nodes[1].Stats().Tailed.Bytes + g.nodes[2].Stats().Tailed.Bytes; got != want {
				t.Errorf("with --replicas %d, other nodes have copied %d bytes of the upload, want %d", replicas, got, want)
			}
		})
	}
}

func FuzzEnsureRequest(f *testing.F) {
	f.Add([]byte(`[{"Size":3}]abc`))
	f.Add([]byte(`[{"Size":-1}]`))
	f.Add([]byte(`[]`))

	f.Fuzz(func(t *testing.T, body []byte) {
		request := httptest.NewRequest(http.MethodPost, "/"+inlineEndpoint, bytes.NewReader(body))

		blobs, content, err := readEnsureRequest(request)
		if err == nil && (blobs[0].Size != int64(len(content)) || !bytes.Contains(body, content)) {
			t.Errorf("the request %q has the content %q, want the %d bytes after the list", body, content, blobs[0].Size)
		}
	})
}
