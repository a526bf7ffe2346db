// Package repo checks the repository as a whole, so that reviewers don't have to. Its tests fail on a forbidden import,
// a test that skips itself or sleeps on the real clock, a fuzz target without seeds, a broken link in the
// documentation, a stored data format without a golden file, a promise without a quick test, an outdated path in
// .ci/suites, or an invalid example in deploy. Start reading at TestAllGoFilesFollowTheConventions.
package repo
