package repo

import (
	"go/ast"
	"go/types"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// promiseTests lists the quick tests of each promise in the manual. A key is a phrase from the promise's bold text. A
// test is named by the last element of its directory, and by its function.
var promiseTests = map[string][]string{
	"Protections add up": {
		"images.TestAddingAPolicyNeverWeakensAProtection",
		"api.TestGatesAddUpAndKeepTheirScanAges",
		"api.TestOnlyThoseWhoManageAPolicyMakeExceptions",
	},
	"pull an image from any node": {
		"promises.TestPushToAnyPullFromAny",
	},
	"always returns its latest image": {
		"promises.TestTagsAreLinearizable",
		"promises.TestNodeThatLagsServesCurrentTags",
		"promises.TestHungLeaderServesNothingStale",
		"promises.TestCutOffNodeRefusesWhatItCannotProve",
		"promises.TestNodeThatCannotCatchUpForwardsItsRequests",
	},
	"An abandoned request": {
		"promises.TestRequestThatArrivesAfterACutUndoesNothing",
		"promises.TestRequestThatWaitsOutACutUndoesNothing",
		"promises.TestRelayedManifestNeedsItsClient",
		"cluster.TestForwardedCommandThatArrivesLateUndoesNothing",
	},
	"one command brings all pulls back": {
		"promises.TestPullsWaitOutAnElection",
		"promises.TestOneCommandLetsTheLastNodeServeUntilTheQuorumReturns",
		"promises.TestPullByDigestFetchesLayersWithoutAQuorum",
	},
	"finish it through another": {
		"promises.TestUploadCanContinueThroughOtherNodes",
	},
	"election of a new cluster leader": {
		"promises.TestPushSurvivesKillingAnotherNodeAtAnyStep",
		"promises.TestLongElectionFailsNoPush",
	},
	"slow, hung or half-connected node": {
		"promises.TestOneWayLinkFailureDoesNotStopTheMajority",
		"blobsync.TestPushDoesNotWaitForAFaultyHolder",
		"blobsync.TestOneSlowOrSilentPeerDoesNotThrottleAnUpload",
	},
	// These tests play the proxy's part. `make bench-failover` runs HAProxy itself.
	"the failure of one node fails no push or pull": {
		"promises.TestPushOutlivesTheNodeThatAcknowledgedItsLayers",
		"promises.TestRepeatedPutSucceedsAfterItsNodeCrashes",
	},
	"a planned restart interrupts no transfer": {
		"promises.TestStoppingNodeFinishesItsTransfersAndCountsAsStopped",
		"promises.TestStoppingNodeWaitsForTheNextRequestOfAnUpload",
		"promises.TestStoppingNodeWaitsFiveMinutesForTransfers",
	},
	"lose fewer than half of the nodes": {
		"promises.TestImageSurvivesTheNodeThatAcceptedIt",
		"promises.TestIndexWaitsForTheReplicasOfItsPlatforms",
		"promises.TestManifestIsRefusedIfItsLayerWasLost",
	},
	"after losing a [zone]": {
		"promises.TestPushSurvivesTheLossOfItsZone",
	},
	"matches its digest": {
		"promises.TestDamagedBlobIsHealed",
	},
	"its database is damaged or differs": {
		"promises.TestClusterRepairsEveryFlippedBit",
		"promises.TestStateThatDiffersIsReplacedOnlyByAMajority",
	},
	"A full disk, a failed disk": {
		"promises.TestPushesResumeWhenAnotherProgramFreesTheDisk",
		"promises.TestNodeWithAReadOnlyDiskStillServesPulls",
	},
	"stays out of leader elections": {
		"promises.TestNodeWithAnOutdatedDiskUndoesNothing",
		"cluster.TestOutdatedDiskVotesAfterAllOthersAnswer",
	},
	"restore it as a cluster of any size": {
		"promises.TestRestoreIsComplete",
	},
	"An outage of the [bucket]": {
		"promises.TestOutageLosesNothing",
		"promises.TestRestoreKeepsAllPushesFromBeforeTheLastSync",
	},
	"runs while clients push": {
		"promises.TestGarbageCollectionDuringPushesKeepsOnlyTaggedImages",
		"api.TestConfirmedLayerStaysForTwelveHours",
		"api.TestLayerIsNotConfirmedIfItsLeaseCannotBeRenewed",
	},
	"removes no pushed image": {
		"fsm.TestDefaultRuleKeepsWhatNobodyHasDeleted",
		"images.TestKeptReleaseStaysSigned",
		"promises.TestRestoredClusterKeepsUntaggedImages",
	},
	"undo a deletion": {
		"fsm.TestDeletionsCanBeUndoneWithinTheUndoPeriod",
		"images.TestEveryPushedImageCanBeRestored",
	},
	"deletes only files that it wrote": {
		"disk.TestClaimRefusesDirectoriesWithForeignFiles",
		"store.TestCleanupsKeepOtherFiles",
		"backup.TestExpireKeepsOtherFiles",
	},
	"reports itself as ready or healthy": {
		"promises.TestProbeFindsADiskFault",
		"promises.TestFailingPullsAreAnOutageThatChangesNoProbe",
		"promises.TestNodeThatCannotCatchUpIsNotReadyForPushes",
	},
	"never silently ignores": {
		"config.TestIneffectiveSettingsAreRefused",
		"promises.TestSettingsThatCantWorkAreRefused",
		"promises.TestEveryInputHasACase",
		"promises.TestEveryInputHasAnEffect",
	},
	"A file as people save it": {
		"pier.TestEveryFormOfEveryFileWorks",
		"api.TestPastedSecretsAreStoredLikeCleanOnes",
		"cafile.TestNoCertificateIsSkippedInSilence",
	},
	"says that you can stop a node": {
		"promises.TestDrainedNodeCanStopWithoutBreakingPulls",
		"promises.TestSecondDrainIsRefused",
		"promises.TestSafetyChecksDoNotRelyOnANodeThatCannotReadLayers",
		"promises.TestSafetyChecksDoNotRelyOnANodeThatCannotFetchLayers",
		"promises.TestFullDiskMakesAStopUnsafe",
	},
	"restarts or replaces one node at a time": {
		"promises.TestRestartProbeWaitsForItsVoteAndItsBlobs",
		"promises.TestNodeWithAnEmptyBlobStoreStaysUnreadyWithoutALeader",
	},
	// These tests need only this version. `make test-upgrade` runs the binary of the previous release too.
	"[rolling upgrade]": {
		"promises.TestRollingRestartFailsNoRequest",
		"promises.TestAdministratorFinalizesAnUpgrade",
		"promises.TestOldDataIsMigratedWhenItsLastNodeStarts",
		"fsm.TestReplayReleasedLogs",
	},
	// This test counts allocations. BenchmarkMillionTags measures the times.
	"Listing tags stays fast": {
		"fsm.TestPageOfTagsAllocatesNoMoreInALargeRepository",
	},
	"tells you what is missing": {
		"api.TestAuditNamesUnreachableNodes",
		"pier.TestAuditPrintsAllLines",
	},
	"[Mirrored images]": {
		"registries.TestFailingUpstreamCausesStaleResponsesAndBackoff",
	},
	"receives every tag change": {
		"images.TestEventsSurviveLeaderCrashes",
		"images.TestCutOffLeaderRepeatsFewEvents",
		"images.TestHeldFindingsSurviveTheLeaderAndStayInOrder",
	},
	"brings every selected tag": {
		"registries.TestImagesArriveWithPlatformsAndAttachments",
		"registries.TestOutageHealsAlthoughItsEventsNameLostContent",
		"registries.TestFailedImageIsNamedAndRetriedWhileOthersArrive",
	},
	"the cluster secret or an invite": {
		"promises.TestNonMembersAreRefused",
	},
	"only with permission": {
		"api.TestEveryEndpointEnforcesRepositoryPermissions",
		"promises.TestRevocationReachesAllNodes",
	},
	"When a revocation or a purge returns": {
		"promises.TestRevocationHoldsOnACutOffNodeWhenItReturns",
		"promises.TestRemovedNodeServesNothingWhenItsRemovalReturns",
		"promises.TestRevocationNamesTheNodesThatItCannotBind",
	},
	"Access ends with a logout": {
		"api.TestDismissedUserLosesAccessWithinAnHour",
		"promises.TestRotatedRefreshTokenSurvivesAChangeOfLeader",
		"promises.TestLogoutHoldsOnACutOffNodeWhenItReturns",
	},
	"gets an unsigned image": {
		"images.TestOnlySignedImagesArePulled",
		"images.TestRuntimeNeedsASignatureEvenIfItsAccountMayPush",
		"images.TestUnsignedContentNeverLeadsToAnImageOrAnArchive",
	},
	"What Pier can't read or understand": {
		"images.TestCleanupKeepsOnlyTheBuildThatItCannotRuleOut",
		"images.TestExportAndPreviewNameThePlatformThatCannotBeExamined",
		"repo.TestLenientReadersServeOnlyTheDisplay",
		"repo.TestErrorsOfStrictReadersAreNotDropped",
	},
	"is called clean only after": {
		"images.TestVerdictIsCleanOnlyAfterARecentCompleteScan",
		"images.TestReportOfAnotherImageMakesNoImageClean",
		"api.TestVulnerableImageNeverLooksSafe",
	},
	"how an image enters or leaves": {
		"api.TestEveryRuleHoldsOnEveryPath",
	},
	"A team can manage its own": {
		"promises.TestOwnerCannotEscape",
		"promises.TestOwnersCannotRemoveTagsThatOthersMadeImmutable",
		"promises.TestOwnersCannotLiftSignatureRules",
	},
}

// boldOpening matches the bold text with which a promise's paragraph begins.
var boldOpening = regexp.MustCompile(`(?s)\n\n\*\*(.+?)\*\*`)

func TestEveryPromiseListsItsTests(t *testing.T) {
	page := readFile(t, filepath.Join(moduleRoot(t), "docs", "concepts", "promises.md"))

	matches := map[string]int{}
	for _, match := range boldOpening.FindAllStringSubmatch(page, -1) {
		promise := strings.ReplaceAll(match[1], "\n", " ")

		listed := 0
		for phrase, tests := range promiseTests {
			if strings.Contains(promise, phrase) {
				matches[phrase]++
				listed += len(tests)
			}
		}
		if listed == 0 {
			t.Errorf("the promise %q has no test; add a quick test, and list it in promiseTests", promise)
		}
	}

	for phrase := range promiseTests {
		if matches[phrase] != 1 {
			t.Errorf("%d promises contain %q, want one", matches[phrase], phrase)
		}
	}
}

func TestTestsOfPromisesAreInTheQuickTier(t *testing.T) {
	isQuick := map[string]bool{}
	for _, s := range sources(t, moduleRoot(t)) {
		needsMoreThanGo := strings.HasPrefix(s.path, "test/e2e/") || strings.HasPrefix(string(s.text), "//go:build")
		if needsMoreThanGo {
			continue
		}

		for _, test := range s.testFunctions("Test") {
			name := path.Base(path.Dir(s.path)) + "." + test.Name.Name
			isQuick[name] = !needsFullTier(test)
		}
	}

	for phrase, tests := range promiseTests {
		for _, name := range tests {
			if !isQuick[name] {
				t.Errorf("`go test ./...` doesn't run %s, which tests the promise %q", name, phrase)
			}
		}
	}
}

// needsFullTier reports whether a test calls tier.Full outside any if statement, and so for all of its cases.
func needsFullTier(test *ast.FuncDecl) bool {
	found := false
	ast.Inspect(test, func(node ast.Node) bool {
		if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "tier.Full" {
			found = true
		}

		_, isConditional := node.(*ast.IfStmt)
		return !isConditional
	})
	return found
}
