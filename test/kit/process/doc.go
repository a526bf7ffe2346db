// Package process runs a Pier cluster as real processes of the pier binary. The conformance suite, the client tests,
// the tests for leaked secrets and test/chaos use it. Each node has its own data directory, log file and addresses, and
// keeps them across restarts. Start with [StartForTest] in a test, or with [Start] in a program.
//
// Unlike package harness, this package can't cut connections between nodes, and has no access to their internal state.
package process
