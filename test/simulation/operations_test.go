package simulation

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// operation is something that a client, an operator or bad luck does to the cluster.
type operation struct {
	name   string
	weight int // how often it is chosen, relative to the others
	run    func(*simulation)
}

var operations = []operation{
	// images_test.go
	{"push", 6, pushImage},
	{"concurrent-clients", 4, runConcurrentClients},
	{"delete-tag", 3, deleteTag},
	{"undo-deletion", 3, undoDeletion},
	{"bulk-undo", 2, undoBulkDeletion},
	{"rename-repository", 2, renameRepository},
	{"restore-repository", 1, deleteAndRestoreRepository},
	{"purge-shared-image", 2, purgeSharedImage},
	{"collect-garbage", 2, collectGarbage},

	// policies_test.go, access_test.go and webhooks_test.go
	{"retention", 2, applyRetention},
	{"quota", 1, exceedQuota},
	{"immutable-tag", 1, moveImmutableTag},
	{"grant", 2, toggleGrant},
	{"webhook-outage", 1, failReceiver},

	// retention_test.go and owners_test.go
	{"scoped-retention", 4, applyScopedRetention},
	{"team-robots", 2, changeTeamRobots},
	{"overstep", 2, overstepNamespace},

	// upstreams_test.go
	{"pull-through", 2, pullThrough},
	{"upstream-deletes", 2, deleteAtUpstream},
	{"upstream-outage", 1, failUpstream},
	{"evict", 1, evictAtLimit},
	{"full-cache", 2, fillCacheBeforeOutage},

	// mirror_rules_test.go
	{"mirror-immutable", 1, moveImmutableTagAtUpstream},
	{"mirror-delay", 1, moveDelayedTag},
	{"mirror-purge", 1, purgeMirroredImage},
	{"mirror-signatures", 1, mirrorUnsignedImage},
	{"mirror-quota", 1, fillQuotaByPulls},
	{"mirror-rate-limit", 1, moveTagUnderRateLimit},
	{"pull-withheld", 3, pullWithheld},

	// scans_test.go
	{"scan", 1, scanPushedImage},
	{"scan-mirrored", 2, scanMirroredImage},

	// faults_test.go
	{"crash", 3, crashNode},
	{"power-cut", 1, cutPower},
	{"compact", 2, compactState},
	{"restart", 3, restartNode},
	{"partition", 2, partitionNetwork},
	{"cut-link", 2, cutLink},
	{"slow-links", 2, slowDownLinks},
	{"repair-network", 2, repairNetwork},
	{"slow-replication", 1, slowDownReplication},
	{"fill-disk", 2, fillDisk},
	{"free-disks", 1, freeDisks},
	{"wait", 1, outlastRepairDelay},

	// membership_test.go
	{"drain", 2, drainNodes},
	{"force-drain", 1, forceDrain},
	{"ok-to-stop", 2, stopIfOK},
	{"leave", 2, leaveCluster},
	{"remove", 2, removeDeadNode},
	{"two-operators", 2, runTwoOperators},
	{"join", 1, joinByInvite},
	{"replace-disk", 3, replaceDisk},
	{"move", 1, changeAddress},
	{"transfer-leadership", 1, transferLeadership},

	// settings_test.go
	{"change-zone", 1, changeZone},
	{"change-capacity", 2, changeCapacity},
	{"set-replication", 2, setReplication},
	{"change-flags", 1, changeFlagEverywhere},
	{"last-replica", 1, keepOneReplicaOfDamagedBlob},
	{"contradicting-flag", 2, startWithContradictingFlag},

	// claims_test.go
	{"lose-nodes", 2, loseToleratedNodes},
	{"lose-zone", 1, loseToleratedZone},
	{"lose-after-removal", 2, loseNodeAfterRemoval},
	{"lose-with-full-disk", 2, loseNodesWithFullDisk},
	{"lose-after-partition", 2, loseNodesAfterPartition},
	{"rollout", 2, followRestartProbe},

	// disasters_test.go
	{"backup", 2, backUpAndRestore},
	{"recover", 1, recoverFromLostMajority},
}

// weightedOperations lists each operation as many times as its weight says. The variable ONLY selects operations by
// name.
func weightedOperations(t *testing.T) []operation {
	only := strings.Fields(strings.ReplaceAll(os.Getenv("ONLY"), ",", " "))
	for _, name := range only {
		known := slices.ContainsFunc(operations, func(op operation) bool { return op.name == name })
		if !known {
			t.Fatalf("ONLY names the unknown operation %q; see the table in operations_test.go", name)
		}
	}

	var choices []operation
	for _, op := range operations {
		if len(only) == 0 || slices.Contains(only, op.name) {
			choices = append(choices, slices.Repeat([]operation{op}, op.weight)...)
		}
	}
	return choices
}
