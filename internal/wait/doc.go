// Package wait provides pauses and loops that stop when a context is canceled. Sleep pauses once, Retry and Backoff
// repeat work until it succeeds, and Every runs work periodically. All of them block the caller, and none starts a
// goroutine.
package wait
