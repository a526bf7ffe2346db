// Package faultnet is the network of the tests. Its sockets are in memory, so they work on the fake clock of package
// bubble. It can lose, refuse, delay and freeze what nodes send to each other.
//
// Each node or client reaches the network through its View. Links are one-way, so a test can break one direction only.
// Data takes a millisecond to cross a link, so the fake clock moves while a test sends requests in a loop.
//
// A write waits only for a reader that doesn't read, never for the clock. Writers often hold a mutex, and the fake
// clock stops while another goroutine waits for that mutex.
//
// The package knows nothing of Pier. It has no DNS, and knows only the name localhost.
package faultnet
