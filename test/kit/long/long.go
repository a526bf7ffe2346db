// Package long separates the quick default test run from the exhaustive one. A test that repeats a check for many
// similar cases asks Enabled, and otherwise covers a sample of them. No test is skipped entirely.
package long

import "os"

// Enabled reports whether the variable PIER_LONG_TESTS is set, as it is in CI and by `make test-long`.
func Enabled() bool {
	return os.Getenv("PIER_LONG_TESTS") != ""
}
