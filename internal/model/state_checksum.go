package model

// StateChecksum is the checksum that a node's replicated state had after the log entry with the given index and term.
// Intact nodes have the same Sum after the same entry.
type StateChecksum struct {
	Index, Term, Sum uint64
}

// DamagedStateRunbook tells the operator where to read what to do about a damaged state, or about states that differ.
const DamagedStateRunbook = "see runbooks/damaged-state.md in the manual"

// HaltedStateRunbook ends every message about a node that can't apply a log entry.
const HaltedStateRunbook = "see runbooks/halted-node.md in the manual"
