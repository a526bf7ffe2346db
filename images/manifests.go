package images

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/limits"
	"pier/internal/model"
)

// bulkCost is the cost in the pool shared.changes of a command that may touch thousands of tags or layers, such as the
// deletion of a manifest. It is a client's whole share, so each client has one such command in the Raft queue at a
// time.
const bulkCost = fsm.MaxManifest

// Manifests stores, resolves and deletes manifests and tags. Besides the errors that they name, its methods return
// those of GuardedLog.
type Manifests struct {
	*shared
	parsing    *limits.Pool
	signatures *Signatures
	fetch      func(context.Context, model.NodeID, fsm.Repo, digest.Digest) ([]byte, error)
	storing    atomic.Int64 // bytes of manifests on their way into the Raft log; the disk must have space for all
}

// Reference names a manifest of a repository: by Tag, or by Digest if Tag is empty.
type Reference struct {
	Repo   fsm.Repo
	Tag    fsm.Tag
	Digest digest.Digest
}

// String returns REPOSITORY:TAG or REPOSITORY@DIGEST.
func (r Reference) String() string {
	if r.Tag != "" {
		return string(r.Repo) + ":" + string(r.Tag)
	}
	return string(r.Repo) + "@" + string(r.Digest)
}

// parseReference parses REPOSITORY:TAG or REPOSITORY@DIGEST.
func parseReference(text string) (Reference, error) {
	if name, digestText, ok := strings.Cut(text, "@"); ok {
		repo, repoErr := fsm.ParseRepo(name)
		d, digestErr := fsm.ParseDigest(digestText)
		return Reference{Repo: repo, Digest: d}, errors.Join(repoErr, digestErr)
	}

	name, tagText, _ := strings.Cut(text, ":")
	repo, repoErr := fsm.ParseRepo(name)
	tag, tagErr := fsm.ParseTag(tagText)
	return Reference{Repo: repo, Tag: tag}, errors.Join(repoErr, tagErr)
}

// Resolved describes the manifest that a Reference names.
type Resolved struct {
	fsm.ManifestInfo
	// Stale is set if a tag was resolved without a quorum, and may have moved. It holds the reason.
	Stale error
	// Unsigned is set if the caller gets the manifest only because it may push.
	Unsigned *UnsignedError
}

// Resolve is Find and Admit: it answers a pull from an ordinary repository.
func (m *Manifests) Resolve(ctx context.Context, caller Caller, ref Reference) (Resolved, error) {
	found, err := m.Find(ctx, caller, ref)
	if err != nil {
		return Resolved{}, err
	}
	return m.Admit(ctx, caller, ref, found, nil)
}

// Find finds a manifest. A tag is resolved by the latest state, or without a quorum by the local one. A digest needs a
// quorum only if the local state lacks it. It returns fsm.ErrManifestUnknown if the manifest or its repository doesn't
// exist, and ErrBehind if this node lags behind a majority that it reaches.
func (m *Manifests) Find(ctx context.Context, caller Caller, ref Reference) (out Resolved, err error) {
	if ref.Tag != "" {
		out, err = m.resolveTag(ctx, caller, ref)
	} else {
		out.ManifestInfo, err = lookUp(ctx, m.log, caller, func() (fsm.ManifestInfo, error) {
			return m.state.StatManifest(ref.Repo, ref.Digest)
		})
	}
	if err != nil {
		return Resolved{}, err
	}
	return out, nil
}

// Admit checks the signatures of the manifest that was found for ref, if a policy demands that. Then it counts a pull:
// clients that already have the image ask no more than this. upstream is nil unless the repository is a copy. The
// errors are an *UnsignedError, ErrBehind, and model.ErrUnavailable if a signature may exist but can't be read now.
func (m *Manifests) Admit(
	ctx context.Context, caller Caller, ref Reference, found Resolved, upstream Upstream,
) (_ Resolved, err error) {
	if found.Unsigned, err = m.signatures.admit(ctx, caller, ref, found.Digest, upstream); err != nil {
		return Resolved{}, err
	}
	m.leases.pulls.record(ref.Repo, found.ManifestInfo)
	if ref.Tag == "" {
		err = m.leases.renew(ctx, caller, fsm.Use{Repo: ref.Repo, Digest: ref.Digest})
	}
	return found, err
}

func (m *Manifests) resolveTag(ctx context.Context, caller Caller, ref Reference) (Resolved, error) {
	stale, err := m.log.Wait(ctx, caller, LatestUnlessCutOff)
	if err != nil {
		return Resolved{}, err
	}
	info, err := m.statTag(ref.Repo, ref.Tag)
	if stale != nil && IsUnknown(err) {
		err = stale
	}
	return Resolved{ManifestInfo: info, Stale: stale}, err
}

// statTag resolves a tag. It tries twice, since the tag may move and its old manifest be deleted in between.
func (m *Manifests) statTag(repo fsm.Repo, tag fsm.Tag) (fsm.ManifestInfo, error) {
	for try := 0; ; try++ {
		d, err := m.state.ResolveTag(repo, tag)
		if err != nil {
			return fsm.ManifestInfo{}, err
		}
		info, err := m.state.StatManifest(repo, d)
		if try > 0 || !IsUnknown(err) {
			return info, err
		}
	}
}

// Read returns the bytes of a manifest that Resolve has found, as they were pushed. It repairs a damaged copy first.
// The errors are fsm.ErrManifestUnknown, and an *fsm.DamagedManifestError if no node sent a good copy.
func (m *Manifests) Read(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest) ([]byte, error) {
	body, err := m.state.ManifestBody(repo, d)
	if m.Repair(ctx, caller, err) {
		return m.state.ManifestBody(repo, d)
	}
	return body, err
}

// Delete moves a tag, or a manifest with all its tags, to the trash. The errors are fsm.ErrManifestUnknown,
// fsm.ErrTooManyTags, fsm.ErrDeletesImmutable, and an *fsm.ReferencedError while an index references the manifest.
func (m *Manifests) Delete(ctx context.Context, caller Caller, ref Reference) error {
	// Without a quorum, refuse at once. Otherwise each deletion would wait until the one before it has timed out.
	if err := m.log.waitLatest(ctx, caller); err != nil {
		return err
	}
	force := caller.Rights.MayAdmin(ref.Repo)
	if ref.Tag != "" {
		return m.propose(ctx, caller, 0, fsm.DeleteTags{Repo: ref.Repo, Tags: []fsm.TagAt{{Tag: ref.Tag}}, Force: force})
	}
	return m.propose(ctx, caller, bulkCost, fsm.DeleteManifest{Repo: ref.Repo, Digest: ref.Digest, Force: force})
}
