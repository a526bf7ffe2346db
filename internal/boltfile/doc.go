// Package boltfile opens bbolt files and finds damage in them. Open checks a file before it is used. View reads a file
// in one transaction, and holds its lock only for that time.
//
// bbolt v1.5.0 trusts the pages of its file. A damaged page ends the process with a panic, even in a goroutine that
// bbolt starts while it opens the file, where no caller can recover. The checks can be removed when bolt.Open and its
// transactions return errors for damaged pages.
package boltfile
