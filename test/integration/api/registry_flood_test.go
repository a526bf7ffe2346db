package api

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// A client that starts too many uploads loses its own oldest ones. Uploads of other clients continue.
func TestUploadSessionsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		n := f.Nodes[0]
		begin := func(source string) string {
			got := f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil, "X-Forwarded-For: "+source), 202, "")
			return got.Header.Get("Location")
		}

		other, first, last := begin("198.51.100.1"), begin("192.0.2.1"), ""
		for range tier.Pick(1200, 3000) {
			last = begin("192.0.2.1")
		}

		if open := n.Store.Uploads.Open(); open > 1100 {
			t.Errorf("%d uploads are open, want at most 1100", open)
		}

		f.Want(f.Do("GET", first, nil), 404, apierr.UploadUnknown)
		f.Want(f.Do("PATCH", last, []byte("x")), 202, "")
		f.Want(f.Do("PATCH", other, []byte("x")), 202, "")
	})
}

// Storing a manifest with thousands of layers takes as long as hundreds of small changes, so each client may have only
// one such manifest in the log's queue.
func TestManifestsWithManyLayersDoNotDelayOtherClients(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		f.FillQueue(10, 2, func(from string, _ int) {
			layers := map[string]int{"192.0.2.1": 1500, "192.0.2.2": 1}[from]
			body := fmt.Appendf(nil, `{"from":%q,"layers":"%s"}`, from, strings.Repeat(apitest.SomeDigest+" ", layers))
			path := "/v2/a/manifests/" + digest.FromBytes(body).String()
			f.Want(f.Do("PUT", path, body, "Content-Type: application/x", "X-Forwarded-For: "+from), 201, "")
		})
	})
}

// Hundreds of small changes by one client leave room in the log's queue for other clients.
func TestManySmallChangesDontBlockOtherClients(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		f.FillQueue(200, 33, func(from string, i int) {
			method, body := "POST", strconv.Itoa(i)
			path := "/v2/a/blobs/uploads/?digest=" + digest.FromString(body).String()
			if i%2 == 0 {
				index := image.Index{Annotations: image.Note(strconv.Itoa(i))}.Build()
				method, body = "PUT", string(index.Body)
				path = "/v2/a/manifests/" + index.Digest.String()
			}
			f.Want(f.Do(method, path, []byte(body), "Content-Type: "+oci.TypeOCIIndex, "X-Forwarded-For: "+from), 201, "")
		})
	})
}

// Pushes that wait for replication use bounded memory, although a parsed list of blobs is many times larger than its
// manifest.
func TestWaitingPushesAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 3, nil)
		var body strings.Builder
		for i := range 1000 {
			fmt.Fprintf(&body, "%q,", f.PushBlob(f.Nodes[0], "a", fmt.Append(nil, i)))
		}

		for _, n := range f.Nodes[1:] {
			n.Down()
		}

		before := apitest.Heap()
		const pushes = 400
		for i := range pushes {
			text := fmt.Sprintf(`{"n":%d,"a":[%s0]}`, i, body.String())
			f.Dial(f.Nodes[0],
				fmt.Sprintf("PUT /v2/a/manifests/t%d HTTP/1.1\r\nHost: x\r\nContent-Type: x/y\r\nContent-Length: %d\r\n\r\n%s",
					i, len(text), text))
		}

		f.AwaitBusy(pushes / 2)
		if grown := apitest.Heap() - before; grown > 100<<20 {
			t.Errorf("the heap grew by %d MiB, want at most 100", grown>>20)
		}
	})
}

// Manifest pushes share a memory budget, of which one address gets at most half. Beyond that, its pushes wait until one
// of its stalled pushes is evicted.
func TestOneAddressGetsHalfOfTheManifestMemory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		manifest := func(headers ...string) apitest.Answer {
			return f.Do("PUT", "/v2/a/manifests/t", []byte("{}"), append(headers, apitest.TypeManifest)...)
		}

		var held []net.Conn
		for range 64 << 20 / (2 * oci.MaxManifest) {
			head := fmt.Sprintf("PUT /v2/a/manifests/t HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", oci.MaxManifest)
			held = append(held, f.Dial(f.Nodes[0], head))
		}
		time.Sleep(time.Second)

		began := time.Now()
		f.Want(manifest("X-Forwarded-For: 192.0.2.7"), 400, apierr.ManifestInvalid)
		if time.Since(began) > time.Second {
			t.Error("a push from another address waited for more than a second, want no wait")
		}

		got := f.Want(manifest(), 400, apierr.ManifestInvalid)
		if time.Since(began) < request.Patience-time.Second {
			t.Error("a push didn't wait although its address already holds half of the memory")
		}

		for _, conn := range held {
			f.Must(nil, conn.Close())
		}
		apitest.Eventually(t, func() error {
			if got = manifest(); got.StatusCode != 400 {
				return fmt.Errorf("status after the memory was released = %d, want 400", got.StatusCode)
			}
			return nil
		})
	})
}

// slowLog applies one command at a time, and takes 10 ms for each.
type slowLog struct {
	*apitest.Log
	turn chan struct{}
	done atomic.Int64
}

func (l *slowLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	time.Sleep(10 * time.Millisecond)
	l.done.Add(1)
	return l.Log.Propose(ctx, cmd)
}

// Pushes that move a hundred tags each are expensive for every node's state. A client that sends hundreds of them at
// once delays another client's push by only a few of them.
func TestPushesWithManyTagsBarelyDelayOtherClients(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		config := []byte("{}")
		f.PushBlob(f.Nodes[0], "a", config)
		f.PushBlob(f.Nodes[0], "b", config)

		log := &slowLog{Log: f.Nodes[0].Log, turn: make(chan struct{}, 1)}
		f.Nodes[0].UseLog(log)

		const pushes, maxTags = 200, 100
		var all sync.WaitGroup
		for i := range pushes {
			all.Go(func() {
				var tags []string
				for j := range maxTags {
					tags = append(tags, fmt.Sprintf("tag=t%d-%d", i%20, j))
				}

				m := apitest.Image(fmt.Sprintf(`,"annotations":{"i":"%d"}`, i), config)
				path := "/v2/a/manifests/" + digest.FromBytes(m).String() + "?" + strings.Join(tags, "&")
				f.Do("PUT", path, m, "Content-Type: "+oci.TypeOCIManifest, "X-Forwarded-For: 192.0.2.1")
			})
		}
		f.AwaitBusy(pushes / 2)

		before := log.done.Load()
		f.Want(f.Do("PUT", "/v2/b/manifests/1", apitest.Image("", config), "Content-Type: "+oci.TypeOCIManifest,
			"X-Forwarded-For: 198.51.100.1"), 201, "")
		if waited := log.done.Load() - before; waited > 40 {
			t.Errorf("a push waited for %d pushes of another client, with %d tags each, want at most 40 pushes", waited, maxTags)
		}

		all.Wait()
	})
}
