// Package bubble runs tests on the fake clock of testing/synctest, so that their results don't depend on the speed of
// the machine. A "bubble" is synctest's term for the goroutines that share one fake clock. The clock starts in the year
// 2025, and jumps ahead whenever all of those goroutines are blocked. Start with [Test].
//
// The clock stands still while a goroutine computes, makes a system call, or waits for a mutex or a real socket. Tests
// in a bubble therefore use the in-memory network of package faultnet, and no code may wait for the clock or the
// network while it holds a contended mutex. File timestamps still come from the real clock.
package bubble
