// Package harness starts real nodes in the test process, with real Raft, gossip, TLS and files, and with the times that
// the program has. Tests run in a bubble. Nodes and clients talk over package faultnet, so a test can cut or delay the
// connections between nodes.
//
// A typical test starts three nodes, cuts two of them apart, pushes, heals the network and pulls. When a test ends, the
// harness compares the nodes' states and stops the nodes.
package harness
