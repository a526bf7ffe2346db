// Package safety tests that Pier tells operators the truth about what is safe. It covers the cluster status, the
// approval to stop or remove a node, the restart probe, and the replication settings that these depend on.
//
// Each test deliberately sets up one dangerous situation, whereas package simulation searches for such situations at
// random. Start reading in status_test.go.
package safety
