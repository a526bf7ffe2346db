// Package wait provides pauses and loops that stop when a context is canceled. Sleep pauses once, Retry repeats work
// until it succeeds, Every runs work periodically, and InBackground runs it until it is stopped. Backoff computes
// growing delays, and StallTimer cancels a transfer that makes no progress.
package wait
