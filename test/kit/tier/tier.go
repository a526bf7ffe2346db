// Package tier decides how much of the regular tests `go test` runs. Start reading at [Full].
//
// There are three tiers, and each includes the one before it:
//
//   - The quick tier is the default. It covers every package and every promise, with real clusters.
//   - The full tier adds repetitions, exhaustive tables, large inputs and slow variations. FULL_TESTS=1 selects it. CI
//     runs it for each change, and fails if any test is skipped.
//   - The long tier adds still more repetitions, on a real disk. LONG_TESTS=1 selects it, and CI runs it nightly.
//
// A test that you select with -run is at least in the full tier, so that it can't seem to pass without having run.
//
// The variables' names must not start with PIER_, because nodes refuse such a variable as an unknown setting.
package tier

import (
	"flag"
	"os"
	"testing"
)

// Full leaves a test or a subtest out of the quick tier. Call it first, and only if a quick test covers the ordinary
// case of the same feature. If all subtests would call it, call it in their parent, which would otherwise print PASS.
func Full(t *testing.T) {
	t.Helper()

	if !IsFull() {
		t.Skip("this test belongs to the full tier; set FULL_TESTS=1, or select it with -run")
	}
}

// Pick returns quick in the quick tier, and otherwise full. Use it for a number of repetitions, or a list of cases.
func Pick[T any](quick, full T) T {
	if IsFull() {
		return full
	}
	return quick
}

// IsFull reports whether at least the full tier runs. Don't call it before the tests have started.
func IsFull() bool {
	selection := flag.Lookup("test.run")
	isSelected := selection != nil && selection.Value.String() != ""

	return isSelected || os.Getenv("FULL_TESTS") != "" || IsLong()
}

// IsLong reports whether the long tier runs.
func IsLong() bool {
	return os.Getenv("LONG_TESTS") != ""
}

// Untranslated reports a text that lacks its translation. That fails the test only with RELEASE_TESTS=1, which `make
// test-translations` sets, so that a contributor needn't know Korean. Until then, pages show the text in English.
func Untranslated(t testing.TB, format string, args ...any) {
	t.Helper()

	if os.Getenv("RELEASE_TESTS") != "" {
		t.Errorf(format, args...)
	} else {
		t.Logf(format, args...)
	}
}
