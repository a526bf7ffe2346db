package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// A client that is told that a manifest exists skips its push, and most clients skip the layers too. That answer must
// therefore be worth as much as a push. If it isn't, the manifest counts as unknown, and the client pushes it.

// ErrPushAgain means that a manifest exists, but that only another push makes its image safe. It matches
// fsm.ErrManifestUnknown.
var ErrPushAgain = fmt.Errorf("the image has to be pushed again: %w", fsm.ErrManifestUnknown)

// ConfirmKept returns ErrPushAgain if a manifest that Resolve has found by its digest is due for removal, or was just
// deleted through another node. If the keep-untagged rule keeps the manifest for a limited time, ConfirmKept restarts
// that time, as a push would. Like a push, it needs a quorum.
func (m *Manifests) ConfirmKept(ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest) error {
	if !m.mayRepeatPush(caller, repo, d) {
		return nil
	}

	if err := m.log.WaitLatest(ctx, caller); err != nil {
		return err
	}

	fate, err := m.state.FateOf(repo, d)
	if err == nil && fate == fsm.FateKeptWhileUsed {
		fate, err = m.restartKeeping(ctx, repo, d)
	}
	if err != nil {
		return err
	}

	if fate == fsm.FateRemoved {
		return ErrPushAgain
	}
	return nil
}

// restartKeeping records a use of a manifest right away. It returns the manifest's fate afterwards, because a sweep may
// have come first.
func (m *Manifests) restartKeeping(ctx context.Context, repo oci.Repo, d digest.Digest) (fsm.Fate, error) {
	use := fsm.Use{Repo: repo, Digest: d, Pull: true}
	if _, err := m.leases.log.Propose(ctx, fsm.Renew{Uses: []fsm.Use{use}}); err != nil {
		return fsm.FateRemoved, err
	}

	return m.state.FateOf(repo, d)
}

// ConfirmIntact returns ErrPushAgain if no reachable node has one of the layers of a manifest that Resolve has found,
// or an undamaged copy of the manifest itself. For an index, the layers of all its stored platforms count.
func (m *Manifests) ConfirmIntact(ctx context.Context, caller propose.Caller, repo oci.Repo, found Resolved) error {
	if !m.mayRepeatPush(caller, repo, found.Digest) {
		return nil
	}

	everyPlatform := func(digest.Digest) bool { return true }

	err := m.gate.checkLayers(ctx, caller, repo, found.Digest, everyPlatform)
	if err == nil {
		err = m.checkBody(ctx, caller, repo, found)
	}

	_, isUnreachable := errors.AsType[unreachableLayerError](err)
	_, isIncomplete := errors.AsType[*MissingLayersError](err)
	if isUnreachable || isIncomplete || isDamaged(err) {
		return ErrPushAgain
	}
	return err
}

// checkBody returns the error of Read for a manifest, once the parsing pool has the memory for it.
func (m *Manifests) checkBody(ctx context.Context, caller propose.Caller, repo oci.Repo, found Resolved) error {
	permit, err := m.parsing.Acquire(ctx, caller.Source, found.Size, nil)
	if err != nil {
		return err
	}
	defer permit.Release()

	_, err = m.Read(ctx, caller, repo, found.Digest)
	return err
}

// mayRepeatPush reports whether the caller would be allowed to push a stored manifest again. A caller that may only
// attach something to an image looks that image up first, and has to find it.
func (m *Manifests) mayRepeatPush(caller propose.Caller, repo oci.Repo, d digest.Digest) bool {
	if !caller.Permissions.MayScan(repo) {
		return false
	}

	return !m.gate.onlyAttaches(caller, repo) || m.state.IsLocalAttachment(repo, d)
}
