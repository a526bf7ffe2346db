package node

// Both logs may grow to these sizes even when the disk is so full that pushes fail.
const (
	// This also limits a leader's memory: for a node that comes back, it reads the whole log into memory if the entries
	// are large.
	raftLogSize  = 64 << 20
	auditLogSize = 256 << 20
)

// raftLogBytes returns how many bytes of the Raft log are kept: less on a small disk.
func (p *parts) raftLogBytes() int64 { return min(raftLogSize, p.disks.dataSize/16) }

// auditLogBytes returns how large the audit log may be.
func (p *parts) auditLogBytes() int64 { return min(auditLogSize, p.disks.dataSize/64) }
