// Package apitest is the fixture for the tests of package api and the packages below it. It runs the HTTP API of one or
// more nodes, with real states and disks, over the network in memory. Tests run it in a bubble (see package bubble).
//
// Unlike package harness, it has no Raft. A Log in its place lets a test hold back one node's state, or fail or delay
// one proposal at an exact point. Nodes also start without an election.
package apitest
