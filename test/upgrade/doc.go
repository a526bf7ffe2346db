// Package upgrade tests compatibility with the previous release. The current version must run in one cluster with that
// release, open its data directories, work with its command-line tool and restore its backups. The nodes are real
// processes. Start reading at TestRollingUpgrade.
//
// The file named "previous" holds the commit of the last release, which the tests extract with `git archive` and build.
// The tests have the build tag upgrade, because they need the repository's history.
//
// After a release, write its commit to "previous", add its new kinds of records to createRecords and to
// TestReleasedNames in package fsm, and add its backup to testdata:
//
//	go test -tags upgrade ./test/upgrade -run Backups -update
//
// Never change or remove a backup in testdata, because every later version must be able to restore it.
package upgrade
