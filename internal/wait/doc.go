// Package wait provides pauses and loops that stop when a context is canceled. Sleep pauses once, Retry repeats work
// until it succeeds, and Every runs work periodically. Backoff computes growing delays, and StallTimer cancels a
// transfer that makes no progress.
package wait
