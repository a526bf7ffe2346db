// Package gossip tells the nodes of a cluster about each other: which are alive, and at which addresses. It runs
// memberlist over the cluster port, and works around defects of memberlist v0.6.0.
//
// What it says may be late or wrong, and an attacker can replay packets. No decision about data or membership may
// depend on it.
package gossip
