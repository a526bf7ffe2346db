package promises

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// Two thousand idle connections, 500 concurrent pushes and a list of 10,000 tags: memory stays bounded, nothing
// fails, and other clients don't wait. The test measures the heap of the whole process, so no other test runs beside
// it.
func TestFloodOfClientsKeepsMemoryBoundedAndReadsWorking(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		x.Client = x.Over(smallBufferClient(c))
		first := harness.NewImage("team/app", "first", 100<<10)
		c.Must(x.Push(first))
		addManyTags(c, x, first)
		for range 2000 {
			c.Dial(x.Address())
		}

		const pushes, size = 500, 1 << 20
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		heap := watchHeap(ctx)
		var served atomic.Int64
		var bystanders sync.WaitGroup
		bystanders.Go(func() {
			for ctx.Err() == nil {
				if err := readAsOtherClient(x, first); err != nil {
					t.Errorf("a read by another client failed during the flood of pushes: %v", err)
					return
				}
				served.Add(1)
			}
		})
		shared := bytes.Repeat([]byte("layer of all "), size/13)
		start := make(chan struct{})
		var flood sync.WaitGroup
		for i := range pushes {
			flood.Go(func() {
				<-start
				if err := c.Patiently(func() error { return pushShared(x, fmt.Sprintf("flood/%d", i), shared) }); err != nil {
					t.Errorf("concurrent push %d failed: %v", i, err)
				}
			})
		}
		close(start)
		flood.Wait()
		stop()
		bystanders.Wait()
		if served.Load() == 0 {
			t.Errorf("no other client was served during %d pushes", pushes)
		}
		// Allow the heap, which the clients share, to grow by about half of the 500 MiB that are pushed.
		const bound = 256 << 20
		if peak := heap(); peak > bound {
			t.Errorf("the heap grew by %d MiB, want at most %d MiB", peak>>20, bound>>20)
		} else {
			t.Logf("heap: %d MiB at most; another client was served %d times", peak>>20, served.Load())
		}
	})
}

// smallBufferClient returns a client whose connections buffer little, because the test's network keeps the data on the
// heap.
func smallBufferClient(c *harness.Cluster) *http.Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := c.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return conn, conn.(*faultnet.Conn).SetWriteBuffer(32 << 10)
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial}}
}

// addManyTags gives the image 10,000 more tags.
func addManyTags(c *harness.Cluster, x *harness.Node, img harness.Image) {
	c.T.Helper()
	const all, batch = 10000, 100
	for i := range all / batch {
		var query []string
		for j := range batch {
			query = append(query, fmt.Sprintf("tag=t%05d", i*batch+j))
		}
		_, _, err := x.Want(http.StatusCreated, "PUT",
			"/v2/team/app/manifests/"+img.Digest.String()+"?"+strings.Join(query, "&"), img.Manifest,
			"Content-Type", oci.TypeOCIManifest)
		c.Must(err)
	}
}

// readAsOtherClient reads a tag, a blob and the long list of tags, like another client during the flood.
func readAsOtherClient(x *harness.Node, img harness.Image) error {
	for _, path := range []string{"manifests/" + img.Tag, "blobs/" + img.AnyBlob().String(), "tags/list"} {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		resp, body, err := x.Send(ctx, "GET", "/v2/team/app/"+path, http.NoBody)
		cancel()
		if err != nil {
			return err
		}
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s %.200s", path, resp.Status, body)
		}
		var list struct{ Tags []string }
		if path == "tags/list" && (json.Unmarshal(body, &list) != nil || len(list.Tags) != 10000) {
			return fmt.Errorf("the listing has %d tags, want 10000", len(list.Tags))
		}
	}
	return nil
}

// pushShared pushes an image with a layer that begins with the repository's name and continues with bytes that all
// pushes share, so that the test needs little memory.
func pushShared(x *harness.Node, repo string, shared []byte) error {
	sum := digest.SHA256.Digester()
	_, _ = io.WriteString(sum.Hash(), repo)
	_, _ = sum.Hash().Write(shared)
	d, size := sum.Digest(), len(repo)+len(shared)

	_, resp, err := x.Want(http.StatusAccepted, "POST", "/v2/"+repo+"/blobs/uploads/", nil)
	if err != nil {
		return err
	}

	body := io.MultiReader(strings.NewReader(repo), bytes.NewReader(shared))
	resp, answer, err := x.Send(context.Background(), "PUT", resp.Header.Get("Location")+"?digest="+d.String(), body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusCreated {
		return fmt.Errorf("PUT: %s %s", resp.Status, answer)
	}

	blob := v1.Descriptor{MediaType: "application/x", Digest: d, Size: int64(size)}
	manifest := image.Manifest{Config: blob}.Build().Body
	_, _, err = x.Want(http.StatusCreated, "PUT", "/v2/"+repo+"/manifests/1", manifest, "Content-Type",
		oci.TypeOCIManifest)
	return err
}

// watchHeap measures the live heap until ctx ends. The returned function returns how much it grew at most.
func watchHeap(ctx context.Context) func() uint64 {
	runtime.GC()
	var before runtime.MemStats
	runtime.ReadMemStats(&before)

	peak := make(chan uint64, 1)
	go func() {
		var most uint64
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()

		for {
			var now runtime.MemStats
			runtime.ReadMemStats(&now)
			if now.HeapAlloc > most+most/4 { // The growth may be garbage, so collect it and measure again.
				runtime.GC()
				runtime.ReadMemStats(&now)
				most = max(most, now.HeapAlloc)
			}

			select {
			case <-ctx.Done():
				peak <- most - min(most, before.HeapAlloc)
				return
			case <-tick.C:
			}
		}
	}()

	return func() uint64 { return <-peak }
}
