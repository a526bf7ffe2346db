// Package process runs a Pier cluster as real processes of the built program. The conformance suite, the client tests,
// the search for leaked secrets and test/chaos use it. Each node has its own data directory, log file and addresses,
// and keeps them when it restarts.
//
// The package's own test adds and removes members by the command line during pushes. It has the build tag docker, like
// the tests of test/docker, because it keeps a machine busy for a minute.
//
// Unlike package harness, this package can't cut connections between nodes, and has no access to their internal state.
package process
