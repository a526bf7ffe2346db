package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// grayTime is how long each fault lasts. The requests that end in its last lateTime show whether the cluster has
	// adapted.
	grayTime = 15 * time.Second
	lateTime = 5 * time.Second

	grayPause = 500 * time.Millisecond // between two operations of a client
	grayLayer = 100_000                // the size of each layer, in bytes
	grayRepo  = "gray"
	grayRow   = "%-17s %-9s %-9s %7s %7s %7s %7s %6s  %s\n"
)

// A node with one of these faults passes its health checks, so a load balancer can't avoid it.
const (
	packetLoss = "10% packet loss"
	thinLink   = "1 Mbit/s link"
)

// grayFault makes one node fail in an unclean way. other is a healthy follower. inject returns once the fault has
// begun, and must undo any change to the disk when ctx ends.
type grayFault struct {
	name   string
	inject func(ctx context.Context, sick, other *node) error
}

func grayFaults() []grayFault {
	const fromNodes = "ip saddr 10.99.0.11-10.99.0.13 "
	const loss = "numgen random mod 100 < 10"

	dropping := func(incoming, outgoing string) func(context.Context, *node, *node) error {
		return func(_ context.Context, sick, _ *node) error {
			var errs []error
			if incoming != "" {
				errs = append(errs, sick.drop(fromNodes+incoming))
			}
			for _, x := range sick.cluster.nodes {
				if x != sick && outgoing != "" {
					errs = append(errs, x.drop("ip saddr "+sick.ip+" "+outgoing))
				}
			}
			return errors.Join(errs...)
		}
	}

	return []grayFault{
		{"crash", func(_ context.Context, sick, _ *node) error { return sick.Kill() }},
		{"process hangs", func(_ context.Context, sick, _ *node) error { return sick.freeze() }},
		{"disk hangs", func(ctx context.Context, sick, _ *node) error { return sick.stallDisk(ctx, time.Hour) }},
		{"disk is slow", func(ctx context.Context, sick, _ *node) error {
			return sick.stallDisk(ctx, 1500*time.Millisecond)
		}},
		{"receives nothing", dropping("counter", "")},
		{"sends nothing", dropping("", "counter")},
		{"port is blocked", dropping("tcp dport 7000", "")},
		{"one link is cut", func(_ context.Context, sick, other *node) error {
			return sick.cluster.cutBothWays(sick, other)
		}},
		{packetLoss, dropping(loss, loss)},
		{thinLink, func(_ context.Context, sick, _ *node) error {
			const limit = "root tbf rate 1mbit burst 16kb latency 50ms"
			return shell("tc qdisc add dev v%s %s && tc -n %s qdisc add dev eth0 %[2]s", sick.Name, limit, sick.namespace)
		}},
	}
}

// drop makes the node discard the incoming packets that match an nftables condition. Packets are always dropped by
// their receiver, because a sender would learn of the loss at once.
func (x *node) drop(condition string) error {
	const rules = "table ip gray { chain in { type filter hook input priority 0; %s drop; }; }"
	return shell("nsenter --net=/var/run/netns/%s nft '%s'", x.namespace, fmt.Sprintf(rules, condition))
}

// stallDisk freezes the node's file system until ctx ends, and lets writes through for an instant after each period.
func (x *node) stallDisk(ctx context.Context, period time.Duration) error {
	if err := shell("fsfreeze --freeze %s", x.mount); err != nil {
		return err
	}

	x.cluster.stalls.Go(func() {
		for {
			select {
			case <-time.After(period):
				_ = shell("fsfreeze --unfreeze %s && fsfreeze --freeze %[1]s", x.mount)
			case <-ctx.Done():
				_ = shell("fsfreeze --unfreeze %s", x.mount)
				return
			}
		}
	})
	return nil
}

// runGray prints what the clients of two healthy nodes see while the third node is sick, and returns the number of
// violations. A failed request is a violation. The times are only reported, because they depend on the machine.
func runGray(ctx context.Context, o options, dir string) (int, error) {
	fmt.Printf(grayRow, "fault", "at", "replicas", "longest", "late", "images", "failed", "terms", "status")

	total := 0
	for _, fault := range grayFaults() {
		if !matchesFilter(fault.name, o.faults) {
			continue
		}

		for _, role := range []string{"leader", "follower"} {
			for _, o.replicas = range []int{3, 2} {
				c, err := newCluster(ctx, o, dir, scenario{nodes: 3, disk: defaultDisk})
				if err == nil {
					w := newWorkload(c)
					w.must(measureGray(w, fault, role))
					total += len(w.violations)
				}

				c.close(false)
				if err := errors.Join(err, ctx.Err()); err != nil {
					return total, err
				}
			}
		}
	}

	return total, nil
}

// measureGray prints one row of the table.
func measureGray(w *workload, fault grayFault, role string) error {
	const storedLayers = int(grayTime / grayPause)

	sick := w.leader()
	if role == "follower" {
		sick = w.others(sick)[0]
	}

	stored, err := w.put(sick, grayRepo, "stored", slices.Repeat([]int{grayLayer}, storedLayers)...)
	if err != nil {
		return err
	}
	if !w.converge(convergeTimeout) {
		return errors.New("the cluster doesn't become healthy")
	}

	healthy := w.others(sick)
	follower := w.others(sick, w.leader())[0]
	before, err := follower.status()
	if err != nil {
		return err
	}

	ctx, heal := context.WithCancel(w.cluster.ctx)
	defer w.cluster.stalls.Wait()
	defer heal()

	if err := fault.inject(ctx, sick, follower); err != nil {
		return err
	}

	load := &grayLoad{workload: w, end: time.Now().Add(grayTime)}
	load.run(healthy, stored)

	// The command also fails if it has reported a degraded cluster.
	after, err := follower.status()
	if len(after.Nodes) == 0 {
		return err
	}

	verdict := "degraded"
	if after.Healthy {
		verdict = "healthy"
	}

	fmt.Printf(grayRow, fault.name, role, fmt.Sprint(w.cluster.replicas), seconds(load.longest), seconds(load.late),
		fmt.Sprint(load.images), fmt.Sprint(load.failed), fmt.Sprint(after.Term-before.Term), verdict)
	return nil
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// grayLoad times the requests of clients that never retry.
type grayLoad struct {
	*workload
	end time.Time

	mu             sync.Mutex
	longest, late  time.Duration
	images, failed int
}

// run lets three clients use each node: one pushes, one reads a tag, and one pulls layers that it hasn't pulled before.
func (l *grayLoad) run(nodes []*node, stored *trackedImage) {
	var clients sync.WaitGroup
	repeat := func(do func(round int)) {
		clients.Go(func() {
			for round := 0; l.before(l.end); round++ {
				do(round)
				l.cluster.pause(grayPause)
			}
		})
	}

	for _, x := range nodes {
		repeat(func(round int) { l.push(x, fmt.Sprint(x.Name, "-", round)) })
		repeat(func(int) {
			l.timed(http.StatusOK, func() response { return x.getManifest(pushTimeout, grayRepo, stored.tag) })
		})
		repeat(func(round int) {
			layer := stored.blobs[round%len(stored.blobs)]
			l.timed(http.StatusOK, func() response { return x.getBlob(pushTimeout, grayRepo, layer.digest) })
		})
	}

	clients.Wait()
}

func (l *grayLoad) push(x *node, tag string) {
	var blobs []blob
	for _, size := range []int{500, grayLayer, grayLayer} {
		b := newBlob(l.seed.Add(1), size)
		if !l.timed(http.StatusCreated, func() response { return x.upload(grayRepo, b) }) {
			return
		}
		blobs = append(blobs, b)
	}

	if l.timed(http.StatusCreated, func() response { return x.putManifest(grayRepo, tag, manifestOf(tag, blobs...)) }) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.images++
	}
}

// timed records how long a request takes, and reports whether its response has the wanted status.
func (l *grayLoad) timed(status int, send func() response) bool {
	start := time.Now()
	resp := send()
	elapsed := time.Since(start)

	l.mu.Lock()
	defer l.mu.Unlock()

	l.longest = max(l.longest, elapsed)
	if time.Until(l.end) < lateTime {
		l.late = max(l.late, elapsed)
	}

	if !resp.hasStatus(status) {
		l.failed++
		l.violate("a request to a healthy node failed: %s", resp)
	}
	return resp.hasStatus(status)
}
