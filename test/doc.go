// Package test checks the repository as a whole, so that reviewers don't have to. Its tests fail on a forbidden import,
// a test that skips itself or sleeps on the real clock, a fuzz target without seeds, a broken link in the
// documentation, a stored data format without a golden file, or an invalid example in deploy. Start reading at
// TestConventions.
//
// The directories below this one hold the test suites for whole clusters, and the programs that drive real processes,
// containers and clients. Their shared helpers are in kit.
//
// Production code must not import any package below this directory. imports_test.go says which of them the tests of
// other packages may use.
package test
