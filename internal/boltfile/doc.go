// Package boltfile opens bbolt database files safely. Start with Open, which checks a file for corruption before bbolt
// gets to use it. View reads a file in a single transaction, and holds the file's lock only for that long.
//
// A large file that was closed cleanly can be checked while it is in use: see MarkClean, TakeClean and DeferCheck.
//
// The checks are needed because bbolt v1.5.0 trusts the pages of its file, and panics on a corrupt one. That can happen
// in a goroutine that bbolt starts while opening the file, where no caller can recover from the panic. The checks can
// be removed once bolt.Open and transactions return errors for corrupt pages.
package boltfile
