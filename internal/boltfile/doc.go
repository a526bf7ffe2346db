// Package boltfile finds damage in bbolt files.
//
// bbolt v1.5.0 trusts the pages of its file. A damaged page ends the process with a panic, even in a goroutine that
// bbolt starts while it opens the file, where no caller can recover. The checks can be removed when bolt.Open and its
// transactions return errors for damaged pages.
package boltfile
