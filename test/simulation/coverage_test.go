package simulation

import (
	"os"
	"slices"
	"sync"
	"testing"
)

// longRun is the number of seeds from which a run must reach every operation, scenario and rare branch. Each of them
// should be reached about 15 times or more in that many seeds, so that no run misses one by chance.
const longRun = 100

// These constants name rare code paths that log nothing. An operation that observes one reports it with recordCoverage.
const (
	clusterRestored   = "a backup replaces the cluster"
	sweepMetBackup    = "a sweep meets a backup"
	hiddenFileReturns = "garbage collection puts a hidden file back"
	snapshotInstalled = "a member that fell behind the log installs a snapshot"
	upgradeFinalized  = "an upgrade is finalized"
	stateMigrated     = "a state of an old level is migrated"
	ruleExpires       = "the keep-untagged rule lets an image go"
	pullExtendsRule   = "a collection meets an untagged image that only a pull keeps"
	keptForever       = "an untagged image is kept forever"
	partitionHolds    = "a partitioned node has no quorum despite detours"
	uploadTailed      = "a node copies an upload while it arrives"
)

// rareBranch is a rarely taken code path. It is counted because no other check would notice if it were never reached.
type rareBranch struct {
	name    string
	message string // a part of the log message that proves the branch, if there is one
}

var rareBranches = []rareBranch{
	{name: clusterRestored},
	{name: sweepMetBackup},
	{name: hiddenFileReturns},
	{name: snapshotInstalled},
	{name: uploadTailed},
	{name: upgradeFinalized},
	{name: stateMigrated},
	{name: ruleExpires},
	{name: pullExtendsRule},
	{name: keptForever},
	{name: partitionHolds},
	{"a detour leads through a third node", "taking a detour through"},
	{"a detour uses spare connections", "taking a detour over"},
	{"a detour ends", "no longer taking a detour"},
	{"a majority outvotes a node's state", "it differs from the state of a majority"},
	{"a state file is checked in the background", "the state file is intact"},
	{"a routine sweep removes expired content", "removed unreferenced manifests and blobs"},
	{"a node without a quorum keeps its garbage", "can't remove the files of deleted images now"},
	{"cleanup waits for a silent node's pulls", "postponing cleanup"},
	{"cleanup gives up on a silent node", "resuming cleanup"},
	{"a damaged blob is quarantined", "moving it to quarantine"},
	{"a leader with a slow disk hands over", "because this node's disk is slow"},
	{"a leader with a broken link hands over", "some voters can't reach each other"},
	{"a node with an outdated disk withholds its vote", "this node votes again when all other voters have answered"},
	{"a cached image is evicted", "evicted the layers of a cached image"},
	{"a webhook delivery is retried", "webhook delivery failed"},
	{"a node is removed", "removed a node"},
}

// coverage counts what all seeds of a run have reached. It is safe for concurrent use.
type coverage struct {
	mu     sync.Mutex
	seeds  int
	counts map[string]int
}

// recordCoverage records that an operation has succeeded, or that a rare branch was taken.
func (c *coverage) recordCoverage(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.counts[name]++
}

// countSeed records a finished seed, and the rare branches that the logs of its nodes prove.
func (c *coverage) countSeed(nodes []*node) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.seeds++
	for _, branch := range rareBranches {
		hasLogged := func(x *node) bool { return x.Logged(branch.message) > 0 }
		if branch.message != "" && slices.ContainsFunc(nodes, hasLogged) {
			c.counts[branch.name]++
		}
	}
}

// check fails a long run that has missed something, and prints the counts if the test is verbose. Call it after all
// seeds have ended.
func (c *coverage) check(t *testing.T) {
	var names []string
	for _, op := range slices.Concat(operations, scenarios, bucketOperations) {
		names = append(names, op.name)
	}
	for _, branch := range rareBranches {
		names = append(names, branch.name)
	}
	slices.SortStableFunc(names, func(a, b string) int { return c.counts[a] - c.counts[b] })

	isLong := c.seeds >= longRun && os.Getenv("ONLY") == ""

	for _, name := range names {
		if isLong && c.counts[name] == 0 {
			t.Errorf("none of the %d seeds reached %q; find out what prevents it", c.seeds, name)
		}
		if testing.Verbose() {
			t.Logf("%5d times: %s", c.counts[name], name)
		}
	}
}
