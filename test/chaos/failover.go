package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// linkSpeed is the speed of each client's link, in bytes per second. It makes small images take several seconds.
const linkSpeed = 1_500_000

// failoverFault strikes the node with the given role, and lasts until the transfers have ended. other is a healthy
// follower.
type failoverFault struct {
	role, event string
	inject      func(ctx context.Context, sick, other *node) error
	// endsNode is true if the node stops responding to clients.
	endsNode bool
	// isOnlyReported is true if Pier promises nothing for the transfers that the fault strikes.
	isOnlyReported bool
}

func blockPort(_ context.Context, sick, _ *node) error {
	return sick.drop("iifname eth0 tcp dport 7000")
}

func nodeFaults() []failoverFault {
	return atBothRoles([]failoverFault{
		{event: "crashes", endsNode: true, inject: func(_ context.Context, sick, _ *node) error { return sick.Kill() }},
		{event: "loses power", endsNode: true, inject: func(_ context.Context, sick, _ *node) error {
			// The link goes down first, so that the kernel can't reset the node's connections.
			err := shell("ip link set v%s down", sick.Name)
			return errors.Join(err, sick.cutPower())
		}},
		{event: "hangs", endsNode: true, inject: func(_ context.Context, sick, _ *node) error { return sick.freeze() }},
		{event: "stops", inject: func(_ context.Context, sick, _ *node) error { return sick.Signal(syscall.SIGTERM) }},
		{event: "is cut off", inject: func(_ context.Context, sick, _ *node) error { return sick.cluster.isolate(sick) }},
		{event: "has a blocked port", inject: blockPort},
	})
}

func linkFaults() []failoverFault {
	return atBothRoles([]failoverFault{
		{event: "has a broken link", inject: func(_ context.Context, sick, other *node) error {
			return sick.cluster.cutBothWays(sick, other)
		}},
		{event: "has a blocked port", inject: blockPort},
	})
}

// sickFaults returns those of the gray faults that the other tables lack.
func sickFaults() []failoverFault {
	inOtherTables := []string{"crash", "process hangs", "port is blocked", "one link is cut"}

	var faults []failoverFault
	for _, fault := range grayFaults() {
		if !slices.Contains(inOtherTables, fault.name) {
			hasPoorLink := fault.name == packetLoss || fault.name == thinLink
			event := "(" + fault.name + ")"
			faults = append(faults, failoverFault{event: event, inject: fault.inject, isOnlyReported: hasPoorLink})
		}
	}
	return atBothRoles(faults)
}

// crashOfTwo leaves one node, which the operator then lets serve pulls. crane doesn't resume the downloads that the
// crashes break.
func crashOfTwo() []failoverFault {
	crash := func(ctx context.Context, sick, other *node) error {
		err := errors.Join(sick.Kill(), other.Kill())

		for _, survivor := range sick.cluster.nodes {
			if err == nil && survivor != sick && survivor != other {
				_, err = survivor.Pier(ctx, "cluster", "serve-stale")
			}
		}
		return err
	}
	return atBothRoles([]failoverFault{{event: "crashes with another node", inject: crash, isOnlyReported: true}})
}

func atBothRoles(faults []failoverFault) []failoverFault {
	var all []failoverFault
	for _, fault := range faults {
		for _, fault.role = range []string{"leader", "follower"} {
			all = append(all, fault)
		}
	}
	return all
}

// failoverTable is a part of the benchmark. Each of its faults gets a new cluster.
type failoverTable struct {
	name       string
	balancer   balancer
	faults     []failoverFault
	programs   []program
	directions []direction
	layerSizes []int // in bytes
	// rounds is how many images each machine transfers. The fault strikes during the first round.
	rounds int
	// goal is the most that a fault may add to a transfer, apart from the time for resent bytes.
	goal time.Duration
}

func failoverTables(o options) []failoverTable {
	selected := selectPrograms(o.programs)
	tables := []failoverTable{{
		name:       "nodes",
		balancer:   haproxy(),
		faults:     nodeFaults(),
		programs:   selected,
		directions: []direction{pushing, pulling},
		layerSizes: []int{3_000_000, 1_000_000, 2_500_000, 500_000, 3_000_000, 2_000_000},
		rounds:     1,
		goal:       35 * time.Second,
	}}

	if !matchesFilter("crane", o.programs) {
		return tables
	}

	for _, b := range []balancer{haproxy(), nginx()} {
		tables = append(tables, failoverTable{
			name:       "links/" + b.name,
			balancer:   b,
			faults:     linkFaults(),
			programs:   slices.Repeat(selectPrograms("crane"), 4),
			directions: []direction{pushing},
			layerSizes: []int{750_000, 250_000, 600_000, 150_000, 750_000, 500_000},
			rounds:     4,
			goal:       5 * time.Second,
		})
	}

	sick := tables[0]
	sick.name = "sick"
	sick.faults = sickFaults()
	sick.programs = slices.Repeat(selectPrograms("crane"), 3)

	twoDown := sick
	twoDown.name = "two down"
	twoDown.faults = crashOfTwo()
	twoDown.directions = []direction{pulling}

	return append(tables, sick, twoDown)
}

// title returns the heading of a fault's results, to which the -faults flag applies.
func (t failoverTable) title(f failoverFault) string {
	if f.inject == nil {
		return t.name + ": undisturbed"
	}
	return t.name + ": " + f.role + " " + f.event
}

// job is a machine that either pushes or pulls.
type job struct {
	machine   *machine
	direction direction
}

func (j job) name() string { return j.machine.program.name + " " + string(j.direction) }

// transfer is one run of a client's command.
type transfer struct {
	job
	trafficBefore int
	isDone        atomic.Bool

	// faultTime is zero unless the fault struck during this transfer's round. progressAtFault is the share of the image
	// that had crossed the link by then, and wasStruck says whether the transfer was under way.
	faultTime       time.Time
	progressAtFault float64
	wasStruck       bool

	elapsed  time.Duration
	bytes    int
	err      error
	requests []string // the transfer's lines in the balancer's log
}

func (t *transfer) moved() int { return t.machine.traffic(t.direction) - t.trafficBefore }

func (t *transfer) run(reference string) {
	began := time.Now()
	t.err = t.machine.transfer(t.direction, reference)
	t.elapsed = time.Since(began)
	t.bytes = t.moved()
	t.isDone.Store(true)
}

// failoverBench measures one table.
type failoverBench struct {
	*site
	failoverTable
	jobs   []job
	report *failoverReport
}

// runFailover prints what real clients see when a node or a link fails, and returns the number of missed goals.
func runFailover(ctx context.Context, o options) (int, error) {
	s, err := newSite(ctx, o)
	if err != nil {
		return 0, err
	}
	defer s.close()

	results := &failoverReport{verdicts: map[verdict]int{}}
	for _, table := range failoverTables(o) {
		table.faults = slices.DeleteFunc(table.faults, func(f failoverFault) bool {
			return !matchesFilter(table.title(f), o.faults)
		})
		if len(table.faults) == 0 || len(table.programs) == 0 {
			continue
		}

		b := &failoverBench{site: s, failoverTable: table, report: results}
		if err := b.run(); err != nil {
			return 0, err
		}
	}

	if err := runRestarts(s, results); err != nil {
		return 0, err
	}

	if len(results.verdicts) == 0 {
		return 0, errors.New("-faults and -programs select nothing; see the examples in test/chaos/doc.go")
	}
	return results.summarize(), nil
}

// addJobs gives each program a machine for each direction. speed is that of their links, in bytes per second.
func (b *failoverBench) addJobs(speed int) error {
	for _, d := range b.directions {
		for _, p := range b.programs {
			m, err := b.addMachine(p)
			if err != nil {
				return err
			}
			if err := m.throttle(speed); err != nil {
				return err
			}
			b.jobs = append(b.jobs, job{m, d})
		}
	}

	return nil
}

func (b *failoverBench) run() error {
	if err := b.addJobs(linkSpeed); err != nil {
		return err
	}

	undisturbed := failoverFault{}
	for _, fault := range slices.Insert(b.faults, 0, undisturbed) {
		if err := b.withCluster(func(c *cluster) error { return b.measure(c, fault) }); err != nil {
			return fmt.Errorf("%s: %w", b.title(fault), err)
		}

		if b.options.keep {
			saveLogs(b.options.runDir(), strings.NewReplacer(":", "", " ", "-", "/", "-").Replace(b.title(fault)))
		}
	}
	return nil
}

// withCluster calls use with a new cluster behind the table's balancer.
func (b *failoverBench) withCluster(use func(*cluster) error) error {
	c, err := b.newCluster(3)
	defer c.close(false)
	if err != nil {
		return err
	}
	if err := c.limitSocketBuffers(); err != nil {
		return err
	}

	stop, err := c.startBalancer(b.balancer, b.certificate)
	if err != nil {
		return err
	}
	defer stop()

	return use(c)
}

// measure runs all rounds of one fault, and reports them.
func (b *failoverBench) measure(c *cluster, fault failoverFault) error {
	// A frozen disk must thaw before the cluster can be closed.
	untilHealed, heal := context.WithCancel(c.ctx)
	defer c.stalls.Wait()
	defer heal()

	var all []*transfer
	trial := &failoverTrial{failoverBench: b, workload: newWorkload(c), fault: fault}
	for round := range b.rounds {
		var disturb func([]*transfer) error
		if round == 0 && fault.inject != nil {
			disturb = func(transfers []*transfer) error { return trial.strike(untilHealed, transfers) }
		}

		transfers, err := trial.runRound(round, disturb)
		if err != nil {
			return err
		}
		all = append(all, transfers...)
	}

	fmt.Printf("\n%s\n", b.title(fault))

	var err error
	if trial.sickIP == "" {
		err = b.report.setBaseline(all)
	} else {
		b.report.add(all, trial)
	}
	b.report.addFlaps(c.balancerLines(), trial.sickIP)
	return err
}

// limitSocketBuffers keeps the buffers of the nodes and the balancer much smaller than a layer, as they are with real
// images. Otherwise, a kernel would take a whole layer at once, and hide the node's failure from the client.
func (c *cluster) limitSocketBuffers() error {
	const limit = "sh -c 'echo 4096 65536 131072 | tee /proc/sys/net/ipv4/tcp_[rw]mem'"

	errs := []error{shell(limit)}
	for _, x := range c.nodes {
		errs = append(errs, shell("nsenter --net=/var/run/netns/%s %s", x.namespace, limit))
	}
	return errors.Join(errs...)
}

func (t failoverTable) imageSize() int {
	total := 0
	for _, size := range t.layerSizes {
		total += size
	}
	return total
}

// failoverTrial is one fault on one cluster.
type failoverTrial struct {
	*failoverBench
	workload *workload
	fault    failoverFault
	// sickIP is empty until the fault has struck.
	sickIP string
}

// reference returns the image that a job transfers. All machines pull the same one.
func (j job) reference() string {
	if j.direction == pulling {
		return pulledImage
	}
	return balancerName + "/pushed/" + j.machine.name + ":1"
}

const pulledImage = balancerName + "/pulled:1"

// prepare creates new images, so that neither the clients nor the cluster have any layer that they will receive.
func (f *failoverTrial) prepare() error {
	if slices.Contains(f.directions, pulling) {
		if err := f.store(pulledImage, f.layerSizes); err != nil {
			return err
		}
	}

	return each(f.jobs, func(j job) error {
		if j.direction == pulling {
			return nil
		}
		return j.machine.buildImage(f.layerSizes)
	})
}

// runRound lets each job transfer one image. Meanwhile, it calls disturb unless that is nil.
func (f *failoverTrial) runRound(round int, disturb func([]*transfer) error) ([]*transfer, error) {
	c := f.workload.cluster
	if err := f.prepare(); err != nil {
		return nil, err
	}
	if round == 0 && !f.workload.converge(convergeTimeout) {
		return nil, errors.New("the cluster doesn't become healthy")
	}
	earlierLines := len(c.balancerLines())

	var transfers []*transfer
	var clients sync.WaitGroup
	for _, j := range f.jobs {
		t := &transfer{job: j, trafficBefore: j.machine.traffic(j.direction)}
		transfers = append(transfers, t)
		clients.Go(func() { t.run(j.reference()) })
	}

	var err error
	if disturb != nil {
		err = disturb(transfers)
	}
	clients.Wait()

	// The balancer logs a request once both sides have ended it, which takes a while if its body was refused.
	c.pause(100 * time.Millisecond)
	if slices.ContainsFunc(transfers, func(t *transfer) bool { return t.err != nil }) {
		c.pause(2 * time.Second)
	}

	lines := c.balancerLines()[earlierLines:]
	for _, t := range transfers {
		t.requests = requestsFrom(t.machine.ip, lines)
		if t.err == nil && t.bytes < f.imageSize() {
			t.err = fmt.Errorf("the command succeeded, but moved only %d of %d bytes", t.bytes, f.imageSize())
		}
	}
	return transfers, cmp.Or(f.ctx.Err(), err)
}

// minShare is the share of its image after which a transfer is past its handshakes.
const minShare = 0.03

// awaitShare waits until all transfers are moving layers, and the fastest has reached a share of its image. It records
// that moment as the time of the fault.
func (f *failoverTrial) awaitShare(transfers []*transfer, share float64) {
	progress := func(t *transfer) float64 { return float64(t.moved()) / float64(f.imageSize()) }
	isStarting := func(t *transfer) bool { return !t.isDone.Load() && progress(t) < minShare }
	isFarEnough := func(t *transfer) bool { return t.isDone.Load() || progress(t) >= share }
	for slices.ContainsFunc(transfers, isStarting) || !slices.ContainsFunc(transfers, isFarEnough) {
		f.workload.cluster.pause(20 * time.Millisecond)
	}

	for _, t := range transfers {
		t.faultTime = time.Now()
		t.progressAtFault = progress(t)
		t.wasStruck = !t.isDone.Load()
	}
}

// strike injects the fault once all transfers are moving layers, and the fastest has reached a random share.
func (f *failoverTrial) strike(ctx context.Context, transfers []*transfer) error {
	const maxShare = 0.95

	w := f.workload
	sick := w.leader()
	followers := w.others(sick)
	if f.fault.role == "follower" {
		sick = oneOf(followers)
	}
	followers = slices.DeleteFunc(followers, func(x *node) bool { return x == sick })

	f.awaitShare(transfers, minShare+rand.Float64()*(maxShare-minShare))

	f.sickIP = sick.ip
	err := f.fault.inject(ctx, sick, oneOf(followers))

	// The injection takes a moment, in which a transfer may have succeeded.
	for _, t := range transfers {
		if t.isDone.Load() && t.err == nil {
			t.wasStruck = false
		}
	}
	return err
}
