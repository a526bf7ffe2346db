// Package promises tests the guarantees in docs/concepts/promises.md against clusters of real nodes. Each file covers
// either one promise, or one kind of failure that must not break any of them. Start reading in push_pull_test.go.
//
// The safety tests check that Pier tells operators the truth about what they may stop or remove. Each of them sets up
// one dangerous situation, whereas package simulation searches for such situations at random.
package promises
