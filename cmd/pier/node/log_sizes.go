package node

// The Raft log and the audit log may grow to these sizes, in bytes, even when the disk is so full that pushes fail.
const (
	// raftLogSize also bounds the leader's memory use. If the entries are large, the leader may load the whole log to
	// send it to a node that is catching up.
	raftLogSize  = 64 << 20
	auditLogSize = 256 << 20
)

// raftLogBytes returns how many bytes of the Raft log to keep. The limit is lower on a small disk.
func (p *parts) raftLogBytes() int64 {
	return min(raftLogSize, p.disks.dataSize/16)
}

// auditLogBytes returns how many bytes of the audit log to keep. The limit is lower on a small disk.
func (p *parts) auditLogBytes() int64 {
	return min(auditLogSize, p.disks.dataSize/64)
}
