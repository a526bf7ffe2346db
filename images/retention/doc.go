// Package retention decides which tags a retention policy keeps, and gives the reasons. It changes nothing: package
// images deletes the other tags. The stored rules are in package fsm. Start reading at Evaluator.Keeps.
package retention
