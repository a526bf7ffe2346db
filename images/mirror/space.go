package mirror

import (
	"context"
	"errors"
	"maps"
	"slices"

	"pier/blobsync"
	"pier/internal/disk"
	"pier/internal/model"
)

// spareBytes returns how many more bytes a disk can take before it is low on space. The result is negative if the disk
// is already low. This threshold is reached before the node starts to refuse pushes, which gives eviction time to free
// space.
func spareBytes(usage disk.Usage) int64 {
	return usage.Free - usage.Reserve - headroom(usage)
}

func headroom(usage disk.Usage) int64 {
	return max(usage.Reserve/4, blobsync.UploadMargin(usage))
}

// leavesSpaceForPushes reports whether a disk still accepts pushes after size more bytes of mirrored content. Not all
// mirrored content can be evicted, so it must never take the last free bytes.
func leavesSpaceForPushes(usage disk.Usage, size int64) bool {
	return usage.Fits(size) && usage.Fits(size+blobsync.UploadMargin(usage))
}

// spaceReport is what a node tells other nodes about its disk.
type spaceReport struct {
	Spare int64 `json:"spare"` // the result of spareBytes
}

// reportSpace describes this node's disk. It fails if the disk is faulty, which eviction can't repair.
func (m *Mirror) reportSpace(ctx context.Context) (spaceReport, error) {
	err := m.cfg.Blobs.CheckDisks(ctx)
	refusesPushes := errors.Is(err, disk.ErrNoSpace) // The full disk may be the data disk, and not the one for blobs.
	if err != nil && !refusesPushes {
		return spaceReport{}, err
	}

	usage, err := m.cfg.Blobs.Usage()
	if err != nil {
		return spaceReport{}, err
	}

	report := spaceReport{Spare: spareBytes(usage)}
	if refusesPushes {
		report.Spare = min(report.Spare, -1)
	}
	return report, nil
}

// peerSpace returns the spare bytes of the other nodes that store blobs. It omits the nodes that don't report any:
// those that are unreachable or have a faulty disk.
func (m *Mirror) peerSpace(ctx context.Context) map[model.NodeID]int64 {
	layout := m.cfg.Blobs.Layout()
	storing := slices.DeleteFunc(m.cfg.Peers.Nodes(), func(n model.Node) bool { return layout.IsCache(n.ID) })

	spare := make(map[model.NodeID]int64)
	for id, report := range askPeers[spaceReport](ctx, m, storing, "space") {
		spare[id] = report.Spare
	}
	return spare
}

// peerWithMostSpace returns the peer with the most spare bytes, among those that store blobs. It returns "" if none of
// them answers.
func (m *Mirror) peerWithMostSpace(ctx context.Context) model.NodeID {
	spare := m.peerSpace(ctx)

	var best model.NodeID
	for _, id := range slices.Sorted(maps.Keys(spare)) {
		if best == "" || spare[id] > spare[best] {
			best = id
		}
	}
	return best
}

// shortage says how much of the rest of the cluster is affected when this node is low on space.
type shortage int

const (
	// localShortage means that the cluster can store new blobs without this node.
	localShortage shortage = iota
	// quorumShortage means that some nodes have space, but too few for a write quorum.
	quorumShortage
	// totalShortage means that all responding nodes that store blobs are low on space.
	totalShortage
)

// measureShortage asks the other nodes whether they have space for size more bytes. A node that doesn't answer is
// assumed to have space, so that an outage causes no eviction. However, if all remaining nodes are low on space, nodes
// that have been down long enough to be marked as away are ignored.
func (m *Mirror) measureShortage(ctx context.Context, size int64) shortage {
	self, layout := m.cfg.Peers.ID(), m.cfg.Blobs.Layout()
	if !slices.Contains(layout.Storing(), self) {
		return localShortage
	}

	spare := m.peerSpace(ctx)
	var withSpace, silent, away []model.NodeID
	for _, id := range layout.Storing() {
		if id == self {
			continue
		}

		bytes, answered := spare[id]
		switch {
		case !answered && layout.Node(id).Away:
			away = append(away, id)
		case !answered:
			silent = append(silent, id)
		case bytes >= size:
			withSpace = append(withSpace, id)
		}
	}

	if len(withSpace) == 0 && len(silent) == 0 {
		return totalShortage
	}
	if !layout.Durable(slices.Concat(withSpace, silent, away)) {
		return quorumShortage
	}
	return localShortage
}
