// Package retention decides which tags a retention policy keeps, and gives the reasons. It reads and changes nothing:
// package images supplies the tags, and deletes those that aren't kept. The stored rules are in package fsm. Start
// reading at Decide.
package retention
