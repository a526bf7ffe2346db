// Package loopback is a network for the nodes of a test that loses, refuses, delays and freezes what they send to each
// other.
//
// Nodes listen on loopback and reach the network through the Dial, Listen and ListenPacket of a View. Links are
// one-way, so a test can break one direction only. The package knows nothing of Pier, and doesn't touch connections
// that a node opens by other ways, such as those of HTTP clients.
package loopback
