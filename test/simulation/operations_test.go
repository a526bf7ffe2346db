package simulation

import (
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
)

// operation is one step of the simulation: a client's request, an operator's action or a fault.
type operation struct {
	name   string
	weight int // how often it is chosen, relative to the others
	// run reports whether the operation has succeeded. Faults may make it fail without breaking a promise.
	run func(*simulation) bool
}

var operations = []operation{
	// The following operations are defined in images_test.go.
	{"push", 6, pushImage},
	{"concurrent-clients", 4, runConcurrentClients},
	{"delete-tag", 3, deleteTag},
	{"undo-deletion", 3, undoDeletion},
	{"bulk-undo", 2, undoBulkDeletion},
	{"rename-repository", 2, renameRepository},
	{"restore-repository", 2, deleteAndRestoreRepository},
	{"purge-shared-image", 2, purgeSharedImage},
	{"collect-garbage", 2, collectGarbage},
	{"maintenance", 2, overlapMaintenance},

	// The following operations are defined in time_test.go and untagged_test.go.
	{"late-undo", 2, undoAtLastMinute},
	{"untagged", 6, keepUntaggedImages},

	// The following operations are defined in policies_test.go, access_test.go and webhooks_test.go.
	{"retention", 2, applyRetention},
	{"quota", 1, exceedQuota},
	{"immutable-tag", 1, moveImmutableTag},
	{"excluded-tag", 1, moveExcludedTag},
	{"grant", 2, toggleGrant},
	{"webhook-outage", 2, failReceiver},

	// The following operations are defined in stacked_policies_test.go, retention_test.go and owners_test.go.
	{"stacked-policies", 3, stackPolicies},
	{"scoped-retention", 4, applyScopedRetention},
	{"team-robots", 2, changeTeamRobots},
	{"namespaces", 2, addAndRemoveNamespace},
	{"overstep", 2, tryForbiddenOwnerChanges},

	// The following operations are defined in upstreams_test.go.
	{"pull-through", 2, pullThrough},
	{"cache-rebuilds", 1, cacheRebuilds},
	{"upstream-deletes", 2, deleteAtUpstream},
	{"upstream-outage", 1, failUpstream},
	{"evict", 1, evictAtLimit},
	{"full-cache", 2, fillCacheBeforeOutage},

	// The following operations are defined in mirror_rules_test.go.
	{"mirror-immutable", 1, moveImmutableTagAtUpstream},
	{"mirror-private", 1, makeRepositoryPrivate},
	{"mirror-delay", 1, moveDelayedTag},
	{"mirror-purge", 1, purgeMirroredImage},
	{"mirror-signatures", 1, mirrorUnsignedImage},
	{"mirror-quota", 1, fillQuotaByPulls},
	{"mirror-rate-limit", 1, moveTagUnderRateLimit},
	{"pull-withheld", 3, pullWithheld},

	// The following operations are defined in scans_test.go.
	{"scan", 2, scanPushedImage},
	{"new-findings", 2, announceFindings},
	{"gated-release", 2, releaseThroughGate},
	{"refused-release", 1, repeatRefusedRelease},
	{"quarantine", 1, pullThroughQuarantine},
	{"scan-mirrored", 2, scanMirroredImage},

	// The following operations are defined in replication_test.go.
	{"export", 3, exportToRegistry},
	{"export-follow", 1, followToRegistry},

	// The following operations are defined in faults_test.go.
	{"crash", 3, crashNode},
	{"power-cut", 1, cutPower},
	{"compact", 2, compactState},
	{"restart", 3, restartNode},
	{"restart-during-upload", 1, restartDuringUpload},
	{"partition", 2, partitionNetwork},
	{"cut-link", 2, cutLink},
	{"slow-links", 2, slowDownLinks},
	{"repair-network", 2, repairNetwork},
	{"slow-replication", 1, slowDownReplication},
	{"fill-disk", 2, fillDisk},
	{"free-disks", 1, freeDisks},
	{"wait", 1, outlastRepairDelay},

	// The following operations are defined in membership_test.go.
	{"drain", 2, drainNodes},
	{"force-drain", 2, forceDrain},
	{"ok-to-stop", 4, stopIfOK},
	{"leave", 2, leaveCluster},
	{"remove", 2, removeDeadNode},
	{"two-operators", 2, runTwoOperators},
	{"join", 1, joinByInvite},
	{"replace-disk", 3, replaceDisk},
	{"move", 1, changeAddress},
	{"transfer-leadership", 1, transferLeadership},

	// The following operations are defined in settings_test.go.
	{"change-zone", 1, changeZone},
	{"change-capacity", 2, changeCapacity},
	{"set-replication", 2, setReplication},
	{"change-flags", 1, changeFlagEverywhere},
	{"last-replica", 2, keepOneReplicaOfDamagedBlob},
	{"contradicting-flag", 2, startWithContradictingFlag},

	// The following operations are defined in claims_test.go.
	{"lose-nodes", 2, loseToleratedNodes},
	{"lose-zone", 2, loseToleratedZone},
	{"lose-after-removal", 2, loseNodeAfterRemoval},
	{"lose-with-full-disk", 2, loseNodesWithFullDisk},
	{"lose-after-partition", 2, loseNodesAfterPartition},
	{"rollout", 2, followRestartProbe},

	// The following operations are defined in disasters_test.go.
	{"backup", 3, backUpAndRestore},
	{"recover", 1, recoverFromLostMajority},
}

// scenarios are operations that begin in a healthy cluster, so they can insist that a request succeeds at once.
var scenarios = []operation{
	// The following scenarios are defined in time_test.go, backups_test.go and images_test.go.
	{"late-use", 1, useAtLastMinute},
	{"release-platform", 1, releasePlatform},
	{"slow-push", 1, pushForHours},
	{"revive-garbage", 1, reviveGarbage},
	{"sweep-during-backup", 1, sweepDuringBackup},
	{"rollback", 1, rollBackTag},

	// The following scenarios are defined in protocol_test.go and quorum_test.go.
	{"load-balancer", 1, pushThroughLoadBalancer},
	{"graceful-stop", 1, stopDuringUpload},
	{"crash-during-push", 1, crashDuringPush},
	{"bad-input", 1, sendBadInput},
	{"leader-change", 1, changeLeaderDuringPush},
	{"isolate", 1, isolateNode},
	{"outdated-disk", 1, voteWithOutdatedDisk},
	{"fall-behind", 1, fallBehindLog},

	// The following scenario is defined in late_test.go.
	{"abandon-requests", 2, abandonRequests},

	// The following scenarios are defined in gray_test.go.
	{"gray-failure", 2, injectPartialFailure},
	{"large-packets", 1, loseLargePackets},
	{"blocked-voter", 1, blockVoter},
	{"broken-link", 2, pushAcrossBrokenLink},

	// The following scenarios are defined in disks_test.go and settings_test.go.
	{"damage-blob", 1, damageBlob},
	{"spread-damage", 1, spreadDamage},
	{"damage-manifest", 1, damageManifest},
	{"unreadable-layers", 1, makeLayersUnreadable},
	{"hang-disk", 1, hangDisk},
	{"unwritable-disk", 1, refuseWrites},
	{"foreign-files", 1, leaveForeignFiles},
	{"oversized-layer", 1, pushOversizedLayer},
	{"too-few-disks", 1, pushWithTooFewDisks},
	{"one-zone", 2, pushToOneZone},

	// The following scenarios are defined in membership_test.go and operator_test.go.
	{"drain-before-stopping", 1, drainBeforeStopping},
	{"replace-all-disks", 1, replaceAllDisks},
	{"replace-all-machines", 1, replaceAllMachines},

	// The following scenarios are defined in state_test.go.
	{"flip-state-bit", 1, flipStateBit},
	{"decay-state", 1, decayState},
	{"diverge-state", 1, divergeState},
	{"ruin-files", 1, ruinFiles},
	{"damage-while-down", 1, damageWhileNodesAreDown},
	{"repair-behind-log", 1, repairBehindLog},
	{"command-panics", 1, panicInCommand},

	// The following scenarios are defined in security_test.go and owners_test.go.
	{"trespass", 1, tryUnauthorizedAccess},
	{"replace-password", 1, replacePassword},
	{"signatures", 1, requireSignatures},
	{"evade-rules", 1, evadeRules},
	{"rotate-secret", 1, rotateSecret},
	{"attack-teams", 1, attackOtherTeams},

	// The following scenarios are defined in mirror_rules_test.go.
	{"outlive-upstream", 1, outliveUpstream},
}

// scenarioAt returns an element of an endless sequence that repeats the scenarios in changing order. Unlike random
// choices, the sequence lets a few consecutive seeds run every scenario.
func scenarioAt(rotation []operation, turn uint64) operation {
	length := uint64(len(rotation))
	order := rand.New(rand.NewPCG(turn/length, 2)).Perm(len(rotation))
	return rotation[order[turn%length]]
}

// selected returns the rows of a table that the variable ONLY names, or all rows if it isn't set.
func selected(t *testing.T, table []operation) []operation {
	only := strings.Fields(strings.ReplaceAll(os.Getenv("ONLY"), ",", " "))
	all := slices.Concat(operations, scenarios, bucketOperations)

	for _, name := range only {
		known := slices.ContainsFunc(all, func(op operation) bool { return op.name == name })
		if !known {
			t.Fatalf("ONLY names the unknown operation %q; see the tables in operations_test.go", name)
		}
	}

	return filter(table, func(op operation) bool { return len(only) == 0 || slices.Contains(only, op.name) })
}

// weighted lists each operation as many times as its weight says.
func weighted(table []operation) []operation {
	var choices []operation
	for _, op := range table {
		choices = append(choices, slices.Repeat([]operation{op}, op.weight)...)
	}
	return choices
}
