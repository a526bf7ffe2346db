package images

import (
	"cmp"
	"context"
	"errors"
	"time"

	"pier/fsm"
)

// repairTimeout bounds the search for a good copy of a manifest.
const repairTimeout = time.Minute

// Repair replaces a manifest of the local state by another node's copy, if err is an *fsm.DamagedManifestError. It
// reports whether the read that returned err may succeed now.
func (m *Manifests) Repair(ctx context.Context, caller Caller, err error) bool {
	damaged, ok := errors.AsType[*fsm.DamagedManifestError](err)
	return ok && !caller.Relayed && m.replace(ctx, damaged)
}

// Check reads all manifests of the local state, and replaces damaged ones by other nodes' copies. It returns how many
// were damaged, and an *fsm.DamagedManifestError if it couldn't replace all.
func (m *Manifests) Check(ctx context.Context) (damaged int64, err error) {
	var failed error
	err = m.state.DamagedManifests(ctx, true, func(found *fsm.DamagedManifestError) error {
		damaged++
		if !m.replace(ctx, found) {
			failed = found
		}
		return nil
	})
	return damaged, cmp.Or(err, failed)
}

// replace asks the other nodes for a damaged manifest, and reports whether one of them sent it.
func (m *Manifests) replace(ctx context.Context, damaged *fsm.DamagedManifestError) bool {
	m.logger.Error("a manifest in the state file is damaged; the disk may be failing",
		"repository", damaged.Repo, "digest", damaged.Digest)
	nodes, err := m.state.Nodes()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	for _, n := range nodes {
		if n.ID == m.id {
			continue
		}
		body, err := m.fetch(ctx, n.ID, damaged.Repo, damaged.Digest)
		if err == nil {
			err = m.state.RepairManifest(damaged.Repo, damaged.Digest, body)
		}
		if err == nil {
			return true
		}
		m.logger.Warn("can't replace a damaged manifest by another node's copy", "peer", n.ID, "digest", damaged.Digest,
			"err", err)
	}
	return false
}
