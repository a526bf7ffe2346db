// Package long separates the quick default test run from the exhaustive one. Start reading at [Enabled].
//
// A test that repeats a check for many similar cases covers all of them if Enabled returns true, and only a sample
// otherwise. No test is skipped entirely.
package long

import "os"

// Enabled reports whether the environment variable PIER_LONG_TESTS is set. Both CI and `make test-long` set it.
func Enabled() bool {
	return os.Getenv("PIER_LONG_TESTS") != ""
}
