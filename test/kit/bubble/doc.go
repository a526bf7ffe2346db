// Package bubble runs tests on the fake clock of testing/synctest, so that their results don't depend on the speed of
// the machine. The clock starts in the year 2025, and jumps ahead when all goroutines of the test wait.
//
// The clock stops while a goroutine computes, makes a system call, or waits for a mutex or a real socket. So tests in
// bubbles use package faultnet, and no code may wait for the clock or the network while it holds a contended mutex.
// The times of files still come from the real clock.
package bubble
