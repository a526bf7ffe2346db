// Package faultnet is an in-memory network for tests, which can drop, refuse, delay and freeze the traffic between
// nodes. Unlike real sockets, it works on the fake clock of package bubble. It imports no other Pier package.
//
// Start with [Net], whose methods inject the faults. Each node or client listens and dials through its own [View].
// Links are one-way, so a test can break a single direction. Data takes a millisecond to cross a link, so the fake
// clock advances even while a test sends requests in a loop.
//
// A write blocks only if the reader doesn't read, and never waits for the clock. This matters because writers often
// hold a mutex, and the fake clock stands still while another goroutine waits for that mutex.
//
// Dial and Listen accept only IP addresses and the name localhost. [View.Lookup] simulates DNS for other names.
package faultnet
