// Package upgrade tests compatibility with the previous release. The current version must run in one cluster with that
// release, open its data directories, work with its command-line tool and restore its backups. The nodes are real
// processes. Start reading at TestRollingUpgradeKeepsImagesAndEqualStates.
//
// The settings, metrics and OpenAPI description of every release must stay supported, not only those of the previous
// one. Each release has a file testdata/COMMIT.metrics, which TestRollingUpgradeKeepsImagesAndEqualStates compares with
// real scrapes. TestReleasedSettingsStillWork and TestReleasedAPIsStayCompatible read the references of the same
// commits from the history. Commands, flags, JSON output, the keys of the apply file and the values of the chart need
// no history: tests named …AreStable in cmd/pier and test/repo compare them with recorded lists.
//
// The file named "previous" holds the commit of the last release, which the tests extract with `git archive` and build.
// The tests have the build tag e2e, because they need the repository's history.
//
// Before a release, add its new kinds of records to saveBackup, and run the following command to record its backup.
// After the release, write its commit to "previous", add those records to the rolling upgrade, and run the command
// again to record its metrics:
//
//	go test -tags e2e ./test/e2e/upgrade -run 'Backups|Rolling' -update
//
// Never change or remove a file in testdata, because every later version must stay compatible with it.
package upgrade
