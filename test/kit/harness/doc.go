// Package harness runs whole Pier nodes inside the test process, with real Raft, gossip, TLS and files, and with the
// same timeouts as in production. Tests run on the fake clock of package bubble. Nodes and clients communicate over
// package faultnet, so a test can cut or delay the connections between nodes.
//
// A typical test calls [Start] to get three nodes, partitions the network, pushes an image from [NewImage], heals the
// network and pulls the image. When the test ends, the harness checks that the nodes have equal states and intact
// blobs, and then stops them.
//
// Start reading in cluster.go, which starts and stops nodes. client.go pushes and pulls, and invariants.go has the
// final checks. Helpers that don't return an error fail the test when something goes wrong.
package harness
