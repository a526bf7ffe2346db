// Package replicate tests how `pier export URL` copies images to another registry and keeps them current. The
// destinations are a second Pier and go-containerregistry's registry, which both work on the fake clock. The tests in
// test/e2e/replication run the command itself against Distribution.
//
// Start reading in fixture_test.go.
package replicate
