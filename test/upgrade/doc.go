// Package upgrade tests that this version works with the previous one: in one cluster, on its data directories, with
// its commands and with its backups. The nodes are real processes.
//
// The file previous names the commit of the last release, and the tests build it with git archive. They have the build
// tag upgrade, because they need the repository's history.
//
// After a release, write its commit to previous, add its new kinds of records to createRecords and to
// TestReleasedNames in package fsm, and add its backup to testdata:
//
//	go test -tags upgrade ./test/upgrade -run Backups -update
//
// Never change or remove a backup in testdata. Every later version must restore it.
package upgrade
