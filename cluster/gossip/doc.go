// Package gossip lets the nodes of a cluster learn which of their peers are alive, and at which addresses. It runs
// hashicorp/memberlist over the cluster port, and works around defects in memberlist v0.6.0. Start reading at Members
// in members.go.
//
// Gossip is only a hint: it may be late or wrong, and an attacker can replay its packets. No decision about data or
// membership may depend on it.
package gossip
