// Package upgrade tests compatibility with earlier releases. The nodes are real processes.
//
// The current version must run in one cluster with the previous release, and work with its command. Start reading at
// TestRollingUpgradeKeepsImagesAndEqualStates. The file named "previous" holds the commit of that release, which the
// tests extract with `git archive` and build. They have the build tag e2e, because they need the repository's history.
//
// The data directories and backups of every release must open. They are recorded in testdata, so no older release is
// built. Start reading at TestEveryFormatOpensWhole and TestReleasedBackupsRestore.
//
// The settings, metrics and OpenAPI description of every release since 1.0.0-rc.1 must stay supported. Each such
// release has a file testdata/COMMIT.metrics, which the rolling upgrade compares with real scrapes.
// TestReleasedSettingsStillWork and TestReleasedAPIsStayCompatible read the references of the same commits from the
// history. Commands, flags, JSON output, the keys of the apply file and the values of the chart need no history: tests
// named …AreStable in cmd/pier and test/repo compare them with recorded lists.
//
// Before a release, add its new kinds of records to saveBackup, and run the following command to record its backup.
// After the release, write its commit to "previous", and add those records to the rolling upgrade. If it has a new
// command level, add a row to formats. Then run the command again, which records its metrics and its cluster:
//
//	go test -tags e2e ./test/e2e/upgrade -run 'Backups|Rolling|Format' -update
//
// Never change or remove a recorded backup or cluster, because every later version must open it.
package upgrade
