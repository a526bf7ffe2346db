// Package wait pauses and repeats work until a context ends: Sleep for one pause, Retry and Backoff for work that may
// fail, and Every for regular work. It starts no goroutines.
package wait
