// Package process runs a Pier cluster as real processes of the pier binary. The conformance suite, the client tests,
// the tests for leaked secrets and test/chaos use it. Each node has its own data directory, log file and addresses, and
// keeps them across restarts. Start with [StartForTest] in a test, or with [Start] in a program.
//
// Unlike package harness, this package can't cut connections between nodes, and has no access to their internal state.
//
// The package's own test adds and removes members with the command-line tool while clients push. It keeps a machine
// busy for a minute, so it has the build tag docker, like the tests in test/docker.
package process
