package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

// Manifests stores, resolves and deletes manifests and tags. In addition to the errors that they document, its methods
// can return the errors of GuardedLog. Manifests is safe for concurrent use.
type Manifests struct {
	*shared
	parsing    *limits.Pool
	signatures *Signatures
	scans      *Scans
	fetch      func(context.Context, model.NodeID, digest.Digest) ([]byte, error)
}

// Reference names a manifest of a repository: by Tag, or by Digest if Tag is empty.
type Reference struct {
	Repo   oci.Repo
	Tag    oci.Tag
	Digest digest.Digest
}

// ReferencesIn returns one Reference for the tag of a valid name, and one for its digest, as far as it has them.
func ReferencesIn(repo oci.Repo, name oci.Reference) []Reference {
	var refs []Reference
	if name.Tag != "" {
		refs = append(refs, Reference{Repo: repo, Tag: oci.Tag(name.Tag)})
	}
	if name.Digest != "" {
		refs = append(refs, Reference{Repo: repo, Digest: digest.Digest(name.Digest)})
	}
	return refs
}

// String returns REPOSITORY:TAG or REPOSITORY@DIGEST.
func (r Reference) String() string {
	if r.Tag != "" {
		return string(r.Repo) + ":" + string(r.Tag)
	}
	return string(r.Repo) + "@" + string(r.Digest)
}

// digestIn returns the digest of the manifest that the reference names. If that manifest doesn't exist, the digest is
// empty, and the error satisfies IsUnknown.
func (r Reference) digestIn(state *fsm.State) (digest.Digest, error) {
	if r.Tag != "" {
		return state.ResolveTag(r.Repo, r.Tag)
	}

	info, err := state.StatManifest(r.Repo, r.Digest)
	return info.Digest, err
}

// Resolved describes the manifest that a Reference points to.
type Resolved struct {
	fsm.ManifestInfo
	// Stale is non-nil if the tag was resolved from a state that may be outdated. It says why the node couldn't catch up.
	Stale error
	// Unsigned is non-nil if the image lacks a required signature, and is served only to those who push or scan.
	Unsigned *UnsignedError
}

// Resolve handles a manifest pull from a repository that isn't mirrored. It looks up the manifest with Find, checks it
// with Admit, and returns their errors. Use Read to get the manifest's content.
func (m *Manifests) Resolve(ctx context.Context, caller propose.Caller, ref Reference) (Resolved, error) {
	found, err := m.Find(ctx, caller, ref)
	if err != nil {
		return Resolved{}, err
	}

	return m.Admit(ctx, caller, ref, found, nil)
}

// Find looks up a manifest without checking signatures or recording a pull. A tag is resolved in the latest state,
// unless the operator allows a stale one. A digest needs a quorum only if it is missing from the local state.
//
// Find returns fsm.ErrManifestUnknown if the manifest or its repository doesn't exist, and ErrBehind if this node can
// reach a majority but lags behind it.
func (m *Manifests) Find(ctx context.Context, caller propose.Caller, ref Reference) (Resolved, error) {
	if ref.Tag != "" {
		return m.resolveTag(ctx, caller, ref)
	}

	info, err := lookUp(ctx, m.log, caller, func() (fsm.ManifestInfo, error) {
		return m.state.StatManifest(ref.Repo, ref.Digest)
	})
	if err != nil {
		return Resolved{}, err
	}
	return Resolved{ManifestInfo: info}, nil
}

// Admit passes the manifest that was found for ref through Gate.CheckRead, whose errors it returns, and then records a
// pull. Pulls are recorded here because a client that already has the image makes no further requests. upstream is nil
// unless the repository is mirrored.
func (m *Manifests) Admit(
	ctx context.Context, caller propose.Caller, ref Reference, found Resolved, upstream Upstream,
) (Resolved, error) {
	content := Content{Repo: ref.Repo, Manifest: found.Digest, Tag: ref.Tag, Upstream: upstream}
	warning, err := m.gate.CheckRead(ctx, caller, content)
	if err != nil {
		return Resolved{}, err
	}
	found.Unsigned = warning

	if caller.Scans(ref.Repo) {
		return found, nil
	}
	if !caller.Inspecting {
		var checked oci.Tag
		if caller.Pushing {
			checked = ref.Tag
		}
		m.leases.pulls.record(ref.Repo, found.ManifestInfo, checked)
	}

	if ref.Tag != "" {
		return found, nil // A tagged manifest is safe from garbage collection, so it needs no lease.
	}
	return found, m.leases.renew(ctx, caller, fsm.Use{Repo: ref.Repo, Digest: ref.Digest})
}

// resolveTag brings the local state up to date, and then looks up the manifest that a tag points to.
func (m *Manifests) resolveTag(ctx context.Context, caller propose.Caller, ref Reference) (Resolved, error) {
	stale, err := m.log.WaitForTags(ctx, caller, ref.Repo, ref.Tag)
	if err != nil {
		return Resolved{}, err
	}

	info, err := m.statTag(ref.Repo, ref.Tag)
	if stale != nil && IsUnknown(err) {
		return Resolved{}, stale // An outdated state can't prove that the tag doesn't exist.
	}
	if err != nil {
		return Resolved{}, err
	}

	return Resolved{ManifestInfo: info, Stale: stale}, nil
}

// statTag looks up the manifest of a tag in the local state. It retries once if the manifest is missing, because the
// tag may have moved, and its old manifest been deleted, between the two reads.
func (m *Manifests) statTag(repo oci.Repo, tag oci.Tag) (fsm.ManifestInfo, error) {
	const maxAttempts = 2

	for attempt := 1; ; attempt++ {
		d, err := m.state.ResolveTag(repo, tag)
		if err != nil {
			return fsm.ManifestInfo{}, err
		}

		info, err := m.state.StatManifest(repo, d)
		if !IsUnknown(err) || attempt == maxAttempts {
			return info, err
		}
	}
}

// Read returns the content of a manifest that Resolve has found, exactly as it was pushed. If the local copy is
// damaged, Read first repairs it from another node. It returns fsm.ErrManifestUnknown if the manifest no longer exists,
// and an *fsm.DamagedManifestError if the repair fails.
func (m *Manifests) Read(ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest) ([]byte, error) {
	body, err := m.state.ManifestBody(repo, d)
	if m.Repair(ctx, caller, err) {
		return m.state.ManifestBody(repo, d)
	}
	return body, err
}

// Delete moves a tag to the trash. If ref is a digest, it moves the manifest and all its tags there instead. Delete
// returns fsm.ErrManifestUnknown, fsm.ErrTooManyTags, an *fsm.ReferencedError if an index still references the
// manifest, or fsm.ErrDeletesImmutable if a tag is immutable and the caller may not override that.
func (m *Manifests) Delete(ctx context.Context, caller propose.Caller, ref Reference) error {
	// Check for a quorum before queueing. During an outage, each deletion would otherwise wait for the previous one to
	// time out.
	if err := m.log.WaitLatest(ctx, caller); err != nil {
		return err
	}

	force := caller.Permissions.MayAdmin(ref.Repo)
	if ref.Tag != "" {
		tags := []fsm.TagAt{{Tag: ref.Tag}}
		return m.propose(ctx, caller, fsm.DeleteTags{Repo: ref.Repo, Tags: tags, Force: force})
	}

	_, err := m.commit(ctx, caller, fsm.DeleteManifest{Repo: ref.Repo, Digest: ref.Digest, Force: force})
	return err
}
