package promises

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tagmodel"
)

func pushOf(value string) tagmodel.Input { return tagmodel.Input{Kind: tagmodel.Push, Value: value} }

// recorder collects the clients' operations for the linearizability checker. A push that got no successful response
// counts as abandoned.
type recorder struct {
	mu    sync.Mutex
	began time.Time
	ops   []porcupine.Operation
	sure  int // pushes and reads that were answered
}

func (r *recorder) now() int64 { return int64(time.Since(r.began)) }

func (r *recorder) add(client int, op tagmodel.Input, call int64, output string, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	back := r.now()
	if known {
		r.sure++
	} else {
		output = tagmodel.Unknown
	}
	r.ops = append(r.ops, porcupine.Operation{ClientId: client, Input: op, Call: call, Output: output, Return: back})
}

func (r *recorder) answered() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sure
}

// history returns the operations for the checker. It leaves out each abandoned push whose manifest nobody has read,
// because such a push may have had no effect, and would double the orders that the checker has to try.
func (r *recorder) history() []porcupine.Operation {
	wasRead := map[any]bool{}
	for _, op := range r.ops {
		wasRead[op.Output] = true
	}

	return tagmodel.WithDeadlines(slices.DeleteFunc(r.ops, func(op porcupine.Operation) bool {
		return op.Output == tagmodel.Unknown && !wasRead[op.Input.(tagmodel.Input).Value]
	}))
}

// tagClients push to and read one tag through all nodes until ctx ends.
type tagClients struct {
	nodes []*harness.Node
	// Each push pads this image's manifest to a new length, so that a read identifies the push that it has seen.
	image  harness.Image
	pushes atomic.Int64
	rec    *recorder
}

func newTagClients(c *harness.Cluster) *tagClients {
	tc := &tagClients{nodes: c.Nodes, image: harness.NewImage("team/app", "v1", 10), rec: &recorder{began: time.Now()}}
	c.Must(c.Nodes[0].Push(tc.image))
	return tc
}

// write pushes new manifests. Each push has its own client ID, because one without an answer may still be running when
// the next begins.
func (tc *tagClients) write(ctx context.Context, id int) {
	for i := 0; ctx.Err() == nil; i++ {
		img := tc.image.Padded(int(tc.pushes.Add(1)))
		call := tc.rec.now()
		resp, _, err := tc.pick().Send(context.Background(), http.MethodPut, "/v2/team/app/manifests/latest",
			bytes.NewReader(img.Manifest), "Content-Type", oci.TypeOCIManifest)
		if errors.Is(err, syscall.ECONNREFUSED) {
			throttle(ctx)
			continue // the request was never sent
		}
		tc.rec.add(id*100000+i, pushOf(img.Digest.String()), call, "", err == nil && resp.StatusCode == http.StatusCreated)
		throttle(ctx)
	}
}

func (tc *tagClients) read(ctx context.Context, id int) {
	for i := 0; ctx.Err() == nil; i++ {
		call := tc.rec.now()
		resp, _, err := tc.pick().Send(context.Background(), http.MethodGet, "/v2/team/app/manifests/latest", http.NoBody)
		if err == nil && resp.Header.Get("Warning") == "" && resp.StatusCode != http.StatusServiceUnavailable {
			tc.rec.add(id*100000+i, tagmodel.Input{Kind: tagmodel.Read}, call, resp.Header.Get("Docker-Content-Digest"), true)
		}
		throttle(ctx)
	}
}

// throttle slows a client down, so that the checker doesn't get too many operations.
func throttle(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(5 * time.Millisecond):
	}
}

func (tc *tagClients) pick() *harness.Node { return tc.nodes[rand.IntN(len(tc.nodes))] }

// Pushes and reads of a tag through all nodes stay linearizable while leaders are killed, cut off and frozen.
func TestTagsAreLinearizable(t *testing.T) {
	t.Parallel()

	var history []porcupine.Operation
	bubble.Serial(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		tc := newTagClients(c)

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var clients sync.WaitGroup
		for id := range 3 {
			clients.Go(func() { tc.write(ctx, id) })
			clients.Go(func() { tc.read(ctx, 10+id) })
			clients.Go(func() { tc.read(ctx, 20+id) })
		}

		progress := func() {
			before := tc.rec.answered()
			c.Eventually("thirty more requests get a response", func() bool { return tc.rec.answered() >= before+30 })
		}

		for _, fault := range []func(leader *harness.Node) (mend func()){
			func(x *harness.Node) func() { x.Kill(); return x.Start },
			func(x *harness.Node) func() {
				for _, y := range c.Others(x) {
					c.Net.Cut(x.Name, y.Name)
				}
				return c.Net.Heal
			},
			func(x *harness.Node) func() { c.Net.Freeze(x.Name); return func() { c.Net.Thaw(x.Name) } },
			func(x *harness.Node) func() { c.Net.CutOneWay(x.Name, c.Others(x)[0].Name); return c.Net.Heal },
			func(x *harness.Node) func() { x.Stop(); return x.Start },
		} {
			progress()
			mend := fault(c.Leader())
			progress()
			mend()
			progress()
		}

		stop()
		clients.Wait()
		c.WaitReady()
		history = tc.rec.history()
	})

	// The fake clock would stand still while the checker computes, so its timeout needs the real one.
	switch porcupine.CheckOperationsTimeout(tagmodel.Register(), history, 30*time.Second) {
	case porcupine.Illegal:
		t.Errorf("%d operations on a tag are not linearizable", len(history))
	case porcupine.Unknown:
		t.Errorf("the linearizability check of %d operations timed out", len(history))
	}
}

// The checker must reject a stale read, or TestTagsAreLinearizable could never fail.
func TestLinearizabilityCheckerRejectsAStaleRead(t *testing.T) {
	t.Parallel()
	ops := []porcupine.Operation{
		{ClientId: 1, Input: pushOf("old"), Call: 0, Output: "", Return: 10},
		{ClientId: 1, Input: pushOf("new"), Call: 20, Output: "", Return: 30},
		{ClientId: 2, Input: tagmodel.Input{Kind: tagmodel.Read}, Call: 40, Output: "old", Return: 50},
	}
	if porcupine.CheckOperations(tagmodel.Register(), ops) {
		t.Error("the linearizability checker accepted a history with a stale read, want it rejected")
	}
}

func TestLinearizabilityCheckerAllowsAnAbandonedPushOnlyWithinTheWindow(t *testing.T) {
	t.Parallel()
	read := tagmodel.Input{Kind: tagmodel.Read}

	for name, test := range map[string]struct {
		lastSeen time.Duration // when a client last reads the newer image
		then     string
		want     bool
	}{
		"within the window": {tagmodel.Window / 2, "abandoned", true},
		"after the window":  {2 * tagmodel.Window, "abandoned", false},
		"never":             {2 * tagmodel.Window, "new", true},
	} {
		seen := int64(test.lastSeen)
		ops := []porcupine.Operation{
			{ClientId: 1, Input: pushOf("abandoned"), Call: 0, Output: tagmodel.Unknown, Return: 10},
			{ClientId: 2, Input: pushOf("new"), Call: 20, Output: "", Return: 30},
			{ClientId: 2, Input: read, Call: seen, Output: "new", Return: seen + 10},
			{ClientId: 2, Input: read, Call: seen + 20, Output: test.then, Return: seen + 30},
		}

		if got := porcupine.CheckOperations(tagmodel.Register(), tagmodel.WithDeadlines(ops)); got != test.want {
			t.Errorf("the checker's verdict on a push that takes effect %s = %t, want %t", name, got, test.want)
		}
	}
}
