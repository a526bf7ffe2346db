// Package long separates the quick default test run from the exhaustive one. Start reading at [Enabled].
//
// A test that repeats a check for many similar cases covers all of them if Enabled returns true, and only a sample
// otherwise. No test is skipped entirely.
package long

import "os"

// Enabled reports whether the environment variable LONG_TESTS is set. `make test-long` sets it.
// The name must not start with PIER_, because nodes refuse such a variable as an unknown setting.
func Enabled() bool {
	return os.Getenv("LONG_TESTS") != ""
}
