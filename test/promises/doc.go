// Package promises tests the guarantees in docs/concepts/promises.md against clusters of real nodes. Each file covers
// either one promise, or one kind of failure that must not break any of them. Start reading in push_pull_test.go.
package promises
