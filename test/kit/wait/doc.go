// Package wait lets tests wait for a condition by polling it. Start with [Until]. Its timeout only catches hangs and
// doesn't measure speed, so choose one that is long enough for a busy machine.
//
// [Main], [SetParallel] and [CollectLessOften] are helpers for TestMain. The package imports no other Pier package.
package wait
