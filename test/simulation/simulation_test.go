// The nodes open many connections, so they use X25519, which is the cheapest key exchange. Without the second setting,
// Go 1.27.5 would replace ML-KEM with P-384, which costs even more.
//go:debug tlsmlkem=0
//go:debug tlsdemote256ecc=0

package simulation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/ramdisk"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

const (
	rounds            = 2
	stepsPerRound     = 13
	scenariosPerRound = 3
)

func TestMain(m *testing.M) {
	fakes3.SetEnvironment()
	ramdisk.Use()
	wait.Main(m)
}

func TestSimulation(t *testing.T) {
	first, last := seedRange(t)
	choices := weighted(selected(t, operations))
	rotation := weighted(selected(t, scenarios))

	reached := &coverage{counts: map[string]int{}}
	t.Cleanup(func() { reached.check(t) })

	for seed := first; seed <= last; seed++ {
		bubble.Run(t, fmt.Sprint("seed=", seed), func(t *testing.T) {
			start(t, seed, reached).run(choices, rotation)
		})
	}
}

// isQuick reports whether to run only a few steps. A run with SEEDS or ONLY is never shortened, because it has to
// reproduce failures.
func isQuick() bool { return !tier.IsFull() && os.Getenv("SEEDS") == "" && os.Getenv("ONLY") == "" }

// seedRange parses the SEEDS variable. The default is one seed in the quick tier, two in the full tier, and one for
// each topology in the long tier.
func seedRange(t *testing.T) (first, last uint64) {
	seeds := os.Getenv("SEEDS")
	if seeds == "" && tier.IsLong() {
		return 1, uint64(len(topologies))
	}
	if isQuick() {
		return 0, 0 // This seed has the smallest topology.
	}
	if seeds == "" {
		return 1, 2
	}

	from, to, _ := strings.Cut(seeds, "-")
	first, firstErr := strconv.ParseUint(from, 10, 63)
	last, lastErr := strconv.ParseUint(cmp.Or(to, from), 10, 63)
	if firstErr != nil || lastErr != nil || first > last {
		t.Fatalf("SEEDS=%s is invalid; use a seed such as 17, or a range such as 1-200", seeds)
	}
	return first, last
}

// simulation is the run of one seed. Concurrent clients may use push, pull, call and the report. Everything else
// belongs to the test's goroutine.
type simulation struct {
	*report
	*coverage
	random *rand.Rand

	// The cluster and the servers around it.
	cluster  *harness.Cluster
	nodes    []*node
	connect  func(*node) // gives a node its clients
	hub      *hub
	receiver *receiver
	bucket   *fakes3.Gateway // nil before the round with a bucket

	// The model of what the cluster should contain.
	tags          *tagModel
	trash         trash
	keptImages    []image // untagged images that the keep-untagged rule keeps forever
	guest         guest
	scanner       string // the credentials of a robot with the scan permission
	administrator string // the credentials of a robot with the admin permission
	token         bearerToken
	owner         owner
	audit         auditModel
	settings      client.Replication
	lostDisks     int // how many disks were erased since the cluster was last healthy

	repo         string    // the repository that most operations work on
	replicasFlag int       // the value of --replicas that all nodes last had in common
	healedInStep int       // the last step that has healed the cluster
	skippedHours int       // how many cluster hours skipHours has skipped
	truncatesLog bool      // whether the Raft log keeps only shortLog entries
	disksFreed   time.Time // when a disk last stopped being full
	handovers    int       // how often leaders had handed over by the last gray failure
	replacedAll  bool      // whether replaceAllDisks has run
	movedAll     bool      // whether replaceAllMachines has run
	names        int       // how many names newName has returned
}

// start returns a healthy cluster that has accounts, policies, upstreams, a webhook and a few images.
func start(t *testing.T, seed uint64, reached *coverage) *simulation {
	s := &simulation{
		report:   newReport(t, seed),
		coverage: reached,
		random:   rand.New(rand.NewPCG(seed, 0)),
		tags:     newTagModel(),
		repo:     "team/app",
	}

	s.beginStep("start")
	s.startCluster(topologies[seed%uint64(len(topologies))])
	s.migrate()
	s.addAccounts()
	s.addPolicies()
	s.addUpstreams()
	s.addWebhook()
	s.heal()

	if !s.truncatesLog {
		s.growLog(longLog)
	}

	// Sometimes age the cluster first. This exposes leases that are mistakenly counted from hour 0, because they have then
	// already expired.
	if s.oneIn(6) {
		s.skipHours(oldAge)
	}

	s.pushBaseImages()
	s.addOwner()
	s.issueToken()
	pullThrough(s)
	return s
}

func (s *simulation) run(choices, rotation []operation) {
	// Each step has its own generator, so that a step that goes differently in a rerun doesn't change all later ones.
	plan := rand.New(rand.NewPCG(s.seed, 1))
	turn := s.seed * rounds * scenariosPerRound

	roundCount, scenarioCount, stepCount := rounds, scenariosPerRound, stepsPerRound
	if isQuick() {
		roundCount, scenarioCount, stepCount = 1, 0, 6
	}

	for range roundCount {
		for range min(scenarioCount, len(rotation)) {
			s.random = rand.New(rand.NewPCG(s.seed, plan.Uint64()))
			s.heal()
			s.sleep(time.Until(s.disksFreed.Add(noticeTime))) // Nodes remember full peers for a few seconds.
			s.perform(scenarioAt(rotation, turn))
			turn++
		}

		for step := 0; step < stepCount && len(choices) > 0; step++ {
			s.random = rand.New(rand.NewPCG(s.seed, plan.Uint64()))
			s.perform(pick(s, choices))
		}

		s.beginStep("end of the round")
		s.heal()
		s.checkRound()
		s.finishUpgrade()
	}

	if s.hasBucketRound() {
		s.runBucketRound(choices)
	}
	s.countSeed(s.nodes)
}

// perform runs an operation or a scenario as the next step.
func (s *simulation) perform(op operation) {
	s.beginStep(op.name)
	if op.run(s) {
		s.recordCoverage(op.name)
	}

	s.sleep(s.duration(2 * time.Second))
	s.checkStep()
}

// sleep lets simulated time pass.
func (s *simulation) sleep(d time.Duration) { time.Sleep(d) }

// retry calls try until it succeeds or the timeout has passed, and returns its last error.
func (s *simulation) retry(timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	for backoff := 20 * time.Millisecond; ; backoff = min(2*backoff, time.Second) {
		err := try()
		if err == nil || time.Now().After(deadline) || s.t.Failed() {
			return err
		}
		s.sleep(backoff)
	}
}

// newName returns a name that the run hasn't used yet.
func (s *simulation) newName(prefix string) string {
	s.names++
	return fmt.Sprint(prefix, s.names)
}

// oneIn returns true with a probability of 1/n.
func (s *simulation) oneIn(n int) bool { return s.random.IntN(n) == 0 }

// duration returns a random time below limit. It favors short times, because most races have short windows.
func (s *simulation) duration(limit time.Duration) time.Duration {
	limit >>= s.random.IntN(8)
	return time.Duration(s.random.Int64N(int64(limit)))
}

// pick returns a random element of a list that isn't empty.
func pick[T any](s *simulation, list []T) T { return list[s.random.IntN(len(list))] }

// shuffled returns the elements of a list in random order.
func shuffled[T any](s *simulation, list []T) []T {
	var result []T
	for _, i := range s.random.Perm(len(list)) {
		result = append(result, list[i])
	}
	return result
}

// filter returns the elements of a list for which keep returns true.
func filter[T any](list []T, keep func(T) bool) []T {
	var result []T
	for _, element := range list {
		if keep(element) {
			result = append(result, element)
		}
	}
	return result
}
