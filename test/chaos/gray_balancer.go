package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"pier/test/kit/testca"
)

const (
	// balancedTime is how long clients keep starting pushes and pulls. The fault lasts until all of them have ended.
	balancedTime = 20 * time.Second
	// failoverTime is how long after the fault a push or pull may begin, and still fail.
	failoverTime = 10 * time.Second
	// hangTime is how long any push or pull may take, including its retries.
	hangTime = time.Minute

	balancedRow = "%-17s %-9s %-9s %7s %7s %6s %6s %8s  %s\n"
)

// balancedTable shows what clients see who reach all three nodes through the manual's HAProxy configuration.
func balancedTable() grayTable {
	cutOff := func(_ context.Context, sick, _ *node) error { return sick.cluster.isolate(sick) }
	crashBoth := func(_ context.Context, sick, other *node) error { return errors.Join(sick.Kill(), other.Kill()) }

	return grayTable{
		header: fmt.Sprintf(balancedRow,
			"through HAProxy", "at", "replicas", "longest", "late", "tried", "failed", "outdated", "last bad start"),
		faults:   append(grayFaults(), grayFault{"cut off", cutOff}, grayFault{twoCrashes, crashBoth}),
		replicas: []int{3},
		args:     []string{"--trusted-proxies", balancerIP + "/32", "--open"},
		measure:  measureBalanced,
	}
}

// measureBalanced prints one row of balancedTable.
func measureBalanced(w *workload, fault grayFault, role string) error {
	certificate := testca.NewCA("test", time.Hour).Sign(&x509.Certificate{DNSNames: []string{balancerName}})
	transport := transportTrusting(certificate)

	stop, err := w.cluster.startBalancer(haproxy(), certificate)
	if err != nil {
		return err
	}
	defer stop()

	if !w.converge(convergeTimeout) {
		return errors.New("the cluster doesn't become healthy")
	}

	load := &balancedLoad{workload: w, fault: fault.name, transport: transport, versions: map[string]int{}}
	if err := load.moveTag(w.cluster.ctx); err != nil {
		return fmt.Errorf("push before the fault: %w", err)
	}
	if !w.converge(convergeTimeout) {
		return errors.New("the first image isn't replicated")
	}

	sick := w.leader()
	if role == "follower" {
		sick = w.others(sick)[0]
	}

	ctx, heal := context.WithCancel(w.cluster.ctx)
	defer w.cluster.stalls.Wait()
	defer heal()

	if err := fault.inject(ctx, sick, w.others(sick, w.leader())[0]); err != nil {
		return err
	}
	load.run()

	lastBad := "none"
	if load.failed+load.outdated > 0 {
		lastBad = seconds(load.lastBad)
	}
	fmt.Printf(balancedRow, fault.name, role, fmt.Sprint(w.cluster.replicas), seconds(load.longest), seconds(load.late),
		fmt.Sprint(load.tried), fmt.Sprint(load.failed), fmt.Sprint(load.outdated), lastBad)
	return nil
}

var errOutdated = errors.New("the tag points to an image that an acknowledged push had replaced")

// balancedLoad times whole pushes and pulls by go-containerregistry, with its default retries.
type balancedLoad struct {
	*workload
	fault     string
	transport *http.Transport
	faultTime time.Time

	mu sync.Mutex
	// versions numbers the digests that moveTag has tried to push, and acknowledged is the last one that succeeded.
	versions     map[string]int
	acknowledged int
	// late is the longest operation that began after failoverTime, and lastBad is when the last unsuccessful one began.
	longest, late, lastBad  time.Duration
	tried, failed, outdated int
}

// run starts a push and a pull at a fixed rate, so that clients that hang don't hide what later clients would see. One
// more client keeps moving the tag that the others pull.
func (l *balancedLoad) run() {
	l.faultTime = time.Now()
	end := l.faultTime.Add(balancedTime)
	hasQuorum := l.fault != twoCrashes

	var clients sync.WaitGroup
	clients.Go(func() {
		for hasQuorum && l.before(end) {
			l.timed("push", l.moveTag)
			l.cluster.pause(grayPause)
		}
	})

	for l.before(end) {
		if hasQuorum {
			clients.Go(func() { l.timed("push", l.pushNewTag) })
		}
		clients.Go(func() { l.timed("pull", l.pull) })
		l.cluster.pause(grayPause)
	}

	clients.Wait()
}

func movingTag() name.Reference { return name.MustParseReference(balancerName + "/gray:latest") }

func (l *balancedLoad) pushNewTag(ctx context.Context) error {
	img, err := random.Image(grayLayer, 2)
	if err != nil {
		return err
	}

	tag := movingTag().Context().Tag(fmt.Sprint(l.seed.Add(1)))
	return remote.Write(tag, img, remote.WithContext(ctx), remote.WithTransport(l.transport))
}

// moveTag pushes a new image to movingTag. Calls must not overlap, because their order defines what is outdated.
func (l *balancedLoad) moveTag(ctx context.Context) error {
	img, err := random.Image(grayLayer, 2)
	if err != nil {
		return err
	}
	d, err := img.Digest()
	if err != nil {
		return err
	}

	l.mu.Lock()
	version := len(l.versions) + 1
	l.versions[d.String()] = version
	l.mu.Unlock()

	if err := remote.Write(movingTag(), img, remote.WithContext(ctx), remote.WithTransport(l.transport)); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = version
	return nil
}

// pull downloads and verifies the image of movingTag. It returns errOutdated if it should have got a newer image.
func (l *balancedLoad) pull(ctx context.Context) error {
	l.mu.Lock()
	oldestAllowed := l.acknowledged
	l.mu.Unlock()

	img, err := remote.Image(movingTag(), remote.WithContext(ctx), remote.WithTransport(l.transport))
	if err != nil {
		return err
	}
	if err := validate.Image(img); err != nil {
		return err
	}
	d, err := img.Digest()
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.versions[d.String()] < oldestAllowed {
		return errOutdated
	}
	return nil
}

// timed runs one push or pull, records its result, and checks it against failoverTime and hangTime.
func (l *balancedLoad) timed(kind string, operation func(context.Context) error) {
	ctx, cancel := context.WithTimeout(l.cluster.ctx, hangTime)
	defer cancel()

	began := time.Since(l.faultTime)
	err := operation(ctx)
	elapsed := time.Since(l.faultTime) - began
	isLate := began >= failoverTime

	l.mu.Lock()
	defer l.mu.Unlock()

	l.tried++
	l.longest = max(l.longest, elapsed)
	if isLate {
		l.late = max(l.late, elapsed)
	}

	switch {
	case err == nil:
		return
	case errors.Is(err, errOutdated):
		l.outdated++
	default:
		l.failed++
	}
	l.lastBad = max(l.lastBad, began)

	// A node with a poor link passes its health checks, so a load balancer can't avoid it.
	isOnlyReported := l.fault == packetLoss || l.fault == thinLink
	hung := ctx.Err() != nil
	if (isLate || hung) && !isOnlyReported {
		l.violate("a %s that began %s after the fault failed after %s: %v", kind, seconds(began), seconds(elapsed), err)
	}
}
