// Package apitest is the test fixture for package api and the packages below it. It runs the HTTP API of one or more
// nodes, with real state files and blob stores, on an in-memory network. Use it inside bubble.Test.
//
// Unlike package harness, apitest doesn't run Raft. A [Log] takes Raft's place, so a test can hold back one node's
// state, or make a proposal fail or wait at an exact point. Nodes also start without an election.
//
// Start with [New], [Fixture.Do] and [Fixture.Want]. Helpers that don't return an error fail the test when something
// goes wrong.
package apitest
