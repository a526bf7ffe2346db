package node

import "pier/fsm"

// The Raft log and the audit log may grow to these sizes, in bytes, even when the disk is so full that pushes fail.
const (
	// raftLogSize also bounds the leader's memory use. If the entries are large, the leader may load the whole log to
	// send it to a node that is catching up.
	raftLogSize  = 64 << 20
	auditLogSize = 256 << 20
)

// raftLogBytes returns how many bytes of the Raft log to keep. The limit is lower on a small disk.
func raftLogBytes(diskSize int64) int64 {
	return min(raftLogSize, diskSize/16)
}

// auditLogBytes returns how many bytes of the audit log to keep. The limit is lower on a small disk.
func auditLogBytes(diskSize int64) int64 {
	return min(auditLogSize, diskSize/64)
}

// minReserve returns how many bytes pushes must leave free on the data disk, even if --disk-reserve is lower.
//
// The reserve is at least the size of the state file. Even deleting images makes that file grow, and a node that has
// been down for a long time needs space to receive a snapshot alongside the file.
//
// Deletions also write to the Raft log, the node's audit log and the replicated audit log. Their limits are added, but
// raise the reserve only up to a quarter of the disk, so that a very small disk still accepts pushes.
func (p *parts) minReserve(diskSize int64) int64 {
	state := p.state.Size()
	logs := raftLogBytes(diskSize) + auditLogBytes(diskSize) + fsm.MaxAuditBytes()

	withLogs := min(state+logs, diskSize/4)
	return max(state, withLogs)
}
