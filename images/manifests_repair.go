package images

import (
	"context"
	"errors"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// repairTimeout limits how long a node searches its peers for an intact copy of a manifest.
const repairTimeout = time.Minute

// Repair handles the error of a failed read. If err is an *fsm.DamagedManifestError and the request wasn't relayed, it
// replaces the damaged manifest with another node's copy. Repair reports whether it replaced the manifest, in which
// case the read can be retried.
func (m *Manifests) Repair(ctx context.Context, caller propose.Caller, err error) bool {
	damaged, ok := errors.AsType[*fsm.DamagedManifestError](err)
	if !ok || caller.Relayed {
		return false
	}

	return m.replace(ctx, damaged)
}

// Check verifies all manifests in the local state, and repairs the damaged ones from other nodes. It returns the number
// of damaged manifests, and an *fsm.DamagedManifestError if any of them couldn't be repaired.
func (m *Manifests) Check(ctx context.Context) (damaged int64, err error) {
	var unrepaired error

	err = m.state.DamagedManifests(ctx, true, func(found *fsm.DamagedManifestError) error {
		damaged++
		if !m.replace(ctx, found) {
			unrepaired = found
		}
		return nil
	})
	if err != nil {
		return damaged, err
	}

	return damaged, unrepaired
}

// replace asks the other nodes in turn for an intact copy of a damaged manifest, and reports whether it has stored one.
func (m *Manifests) replace(ctx context.Context, damaged *fsm.DamagedManifestError) bool {
	m.logger.Error("a manifest in the state file is damaged; the disk may be failing",
		"repository", damaged.Repo, "digest", damaged.Digest)

	nodes, err := m.state.Nodes()
	if err != nil {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()

	for _, node := range nodes {
		if node.ID == m.id {
			continue
		}

		if err := m.replaceFrom(ctx, node.ID, damaged); err != nil {
			m.logger.Warn("can't replace a damaged manifest with another node's copy",
				"peer", node.ID, "digest", damaged.Digest, "err", err)
			continue
		}
		return true
	}
	return false
}

// replaceFrom overwrites a damaged manifest with the peer's copy, provided that the copy matches the digest.
func (m *Manifests) replaceFrom(ctx context.Context, peer model.NodeID, damaged *fsm.DamagedManifestError) error {
	body, err := m.fetch(ctx, peer, damaged.Digest)
	if err != nil {
		return err
	}
	return m.state.RepairManifest(damaged.Digest, body)
}
