// Package logqueue keeps a process from waiting for the reader of its log.
//
// Invariants: Write never blocks and never fails; lines keep their order; each line is written or counted as lost.
package logqueue
