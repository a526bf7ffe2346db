package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/oci"
)

// Mirrors knows which repositories belong to an upstream. Package mirror implements it.
type Mirrors interface {
	// CheckPush returns an error if the name belongs to an upstream, so that no other content may be stored under it.
	CheckPush(ctx context.Context, name oci.Repo) error
	// UpstreamOf returns the upstream of an existing mirrored repository, and nil for any other name. Such a repository
	// accepts attachments, although CheckPush refuses it.
	UpstreamOf(name oci.Repo) Upstream
	// MayFetchFor reports whether an upstream may bring new images into a repository that a policy pattern covers.
	MayFetchFor(policyPattern string) bool
	// ReserveQuota evicts cached layers if a mirrored repository's quota has no space for size more bytes, and keeps
	// that space until release is called. It returns fsm.ErrQuota if too little can be evicted.
	ReserveQuota(ctx context.Context, name oci.Repo, d digest.Digest, size int64) (release func(), err error)
	// CheckPull returns an error if the repository is mirrored, but the settings of its upstream don't allow it.
	CheckPull(name oci.Repo) error
	// CheckRead is like CheckPull, but may ask the upstream whether the repository is public.
	CheckRead(ctx context.Context, name oci.Repo) error
	// Tightenings returns the upstreams whose cached repositories can't all be pulled once the upgrade is finalized. It
	// first records those that their upstream shows to everyone before ctx ends.
	Tightenings(ctx context.Context) ([]Tightening, error)
	// CheckRename returns an error if the repository has tags that can't be pulled without its upstream, or if a new name
	// would let the caller evade the upstream's delay.
	CheckRename(caller propose.Caller, name oci.Repo) error
	// CheckRestoreElsewhere returns an error if restoring the deleted repository under a new name would let the caller
	// evade the delay or the allow list of its upstream.
	CheckRestoreElsewhere(caller propose.Caller, name oci.Repo) error
	// CheckBlocked returns an error if the repository is mirrored, and the manifest or blob belongs only to an image
	// that was purged from it.
	CheckBlocked(caller propose.Caller, name oci.Repo, d digest.Digest) error
	// Purge calls remove, and keeps the upstream from bringing the image back. It reports whether the repository has an
	// upstream.
	Purge(
		ctx context.Context, caller propose.Caller, name oci.Repo, d digest.Digest, remove func(context.Context) error,
	) (bool, error)
	// Stranded returns a few images of the repository that lack layers, and have no upstream to fetch them from.
	Stranded(name oci.Repo) ([]string, error)
}

// Gate applies the rules about content. Whatever the path, content enters a repository through ProposeContent, and
// leaves it only after CheckRead. A Gate is safe for concurrent use.
type Gate struct {
	*shared
	signatures     *Signatures
	scans          *Scans
	proposeContent propose.ContentFunc
	upstreams      atomic.Pointer[Mirrors]
	storing        atomic.Int64 // the total size in bytes of the manifests being proposed, for the free space check
	// inspections limits the inspections of each client, and those of all clients to what the node's memory allows.
	inspections limits.Pool
	// largeImages lets one check of an image's layers at a time exceed ordinaryImageManifests.
	largeImages limits.Pool
	// quotaRefusals holds each repository's last push that a quota has refused on this node.
	quotaRefusals cache.LRU[oci.Repo, quotaRefusal]
}

// UseMirrors completes the Gate, and must be called before its first use. It is separate from New because the
// implementation of Mirrors itself depends on Images.
func (g *Gate) UseMirrors(m Mirrors) { g.upstreams.Store(&m) }

func (g *Gate) mirrors() Mirrors { return *g.upstreams.Load() }

// ProposeContent proposes a command that adds content to a repository, if all rules allow it. GuardedLog.Propose
// refuses such commands, so no caller can skip a rule.
//
// ProposeContent itself checks read-only mirrored repositories, signed and scanned tags, purged images, free space, and
// renames that would loosen a policy. The state machine checks immutable tags and quotas. It also rejects the command
// if permissions or upstreams have changed in the meantime, and ProposeContent then repeats its checks.
//
// ProposeContent returns an *UnsignedError, a *ScanGateError, a *RequestError, disk.ErrNoSpace or
// blobsync.ErrNodesFull, and the errors of Mirrors, GuardedLog and the command.
func (g *Gate) ProposeContent(ctx context.Context, caller propose.Caller, cmd fsm.Command) (fsm.Result, error) {
	return g.proposeInTurn(ctx, caller, cmd, 0)
}

// errRulesChanged means that the policies for tags have changed since an image was inspected.
var errRulesChanged = errors.New("the policies have changed")

// proposeInTurn is like ProposeContent, but the proposal also occupies cost bytes of the changes pool.
func (g *Gate) proposeInTurn(
	ctx context.Context, caller propose.Caller, cmd fsm.Command, cost int64,
) (fsm.Result, error) {
	for range maxInspections {
		result, err := g.tryPropose(ctx, caller, cmd, cost)
		if errors.Is(err, fsm.ErrQuota) {
			g.noteRefusedCommand(fsm.Unwrap(cmd))
		}
		if !errors.Is(err, errRulesChanged) {
			return result, err
		}
	}
	return nil, fsm.ErrAccessChanged
}

// tryPropose inspects the command's images first, and only then waits for its turn. An inspection can take long, and
// other clients need those turns.
func (g *Gate) tryPropose(ctx context.Context, caller propose.Caller, cmd fsm.Command, cost int64) (fsm.Result, error) {
	inner := fsm.Unwrap(cmd)
	added, err := additionOf(inner)
	if err != nil {
		return nil, err
	}

	rules, err := g.currentTagRules(ctx, caller, added)
	if err != nil {
		return nil, err
	}
	if err := g.inspect(ctx, caller, inner, added, rules); err != nil {
		return nil, err
	}

	if cost > 0 {
		turn, err := g.waitTurn(ctx, caller, cost)
		if err != nil {
			return nil, err
		}
		if cost > costlyPush {
			defer caller.EndTurn(turn)
		} else {
			defer turn.Release()
		}
	}

	size := int64(len(added.body))
	inFlight := g.storing.Add(size)
	defer g.storing.Add(-size)

	checkRules := func() error {
		if current, err := g.tagRulesFor(added); err != nil || !reflect.DeepEqual(current, rules) {
			return errRulesChanged
		}
		return g.checkRules(ctx, caller, inner)
	}

	// No client waits for an upstream's content, so only the rules keep a late copy from undoing a purge.
	proposal := ctx
	if fsm.TraitsOf(cmd).Has(fsm.FromUpstream) {
		proposal = g.log.RecheckIfLate(ctx, caller, checkRules)
	}

	return g.proposeContent(proposal, caller, cmd, func() error {
		if err := checkRules(); err != nil {
			return err
		}
		return g.checkSpace(ctx, inner, manifestWrites*inFlight)
	})
}

// checkSpace keeps the growing state from using up the disk space that deletions need.
func (g *Gate) checkSpace(ctx context.Context, cmd fsm.Command, bytes int64) error {
	switch traits := fsm.TraitsOf(cmd); {
	case traits.Has(fsm.NeedsNoSpace):
		return nil
	case traits.Has(fsm.NeedsClusterSpace):
		return g.sync.EnsureClusterSpace(ctx, bytes)
	}
	return g.sync.EnsureSpace(ctx, bytes)
}

func (g *Gate) checkRules(ctx context.Context, caller propose.Caller, cmd fsm.Command) error {
	switch c := cmd.(type) {
	case fsm.LinkBlob:
		return g.checkOrdinaryPush(ctx, caller, c.Repo)

	case fsm.MountBlob:
		return g.checkOrdinaryPush(ctx, caller, c.Repo)

	case fsm.PutManifest:
		return g.checkOrdinaryPush(ctx, caller, c.Repo)

	case fsm.ImportManifest:
		return g.checkRules(ctx, caller, c.Put)

	case fsm.LinkAttachmentBlob:
		return g.checkAttachment(ctx, caller, Reference{Repo: c.Link.Repo, Digest: c.Link.Digest})

	case fsm.Attach:
		return g.checkAttachment(ctx, caller, Reference{Repo: c.Put.Repo, Digest: c.Put.Digest})

	case fsm.AttachResult:
		return g.checkRules(ctx, caller, c.Attach)

	case fsm.CopyBlob:
		if err := g.mirrors().CheckPull(c.Link.Repo); err != nil {
			return err
		}
		return g.mirrors().CheckBlocked(caller, c.Link.Repo, c.Link.Digest)

	case fsm.CopyManifest:
		return g.mirrors().CheckBlocked(caller, c.Put.Repo, c.Put.Digest)

	case fsm.RestoreManifest:
		return g.checkRestoredImage(ctx, c)

	case fsm.UndeleteManifest:
		return g.checkRestoredImage(ctx, c.Restore)

	case fsm.UndeleteTags:
		return g.checkRestoredTags(ctx, c)

	case fsm.RestoreRepository:
		return g.checkRestoredRepository(ctx, caller, c)

	case fsm.RenameRepository:
		return g.checkRename(ctx, caller, c)
	}

	return noRulesFor(cmd)
}

// noRulesFor returns the error for a command that the Gate has no case for, and therefore can't allow.
func noRulesFor(cmd fsm.Command) error {
	return fmt.Errorf("the Gate has no rules for the command %T", cmd)
}

func (g *Gate) checkRestoredImage(ctx context.Context, cmd fsm.RestoreManifest) error {
	// A deletion may be undone in a mirrored repository, but only the upstream decides where a tag points.
	if readOnly := g.mirrors().CheckPush(ctx, cmd.Repo); readOnly != nil {
		for _, tag := range cmd.Tags {
			previous, err := g.state.DeletedImage(cmd.Repo, tag)
			if err != nil {
				return err
			}
			if cmd.Replace || previous != cmd.Digest {
				return readOnly
			}
		}
	}

	return nil
}

func (g *Gate) checkRestoredRepository(ctx context.Context, caller propose.Caller, cmd fsm.RestoreRepository) error {
	if err := g.mirrors().CheckPush(ctx, cmd.As); err != nil {
		return err
	}

	if cmd.As != cmd.Repo {
		if err := g.checkKeepsSafeguards(caller, cmd.Repo, cmd.As); err != nil {
			return err
		}
		if err := g.mirrors().CheckRestoreElsewhere(caller, cmd.Repo); err != nil {
			return err
		}

		gates, err := g.state.ScanGates(cmd.As)
		if err != nil {
			return err
		}
		if len(gates) > 0 {
			return refuse(Forbidden, "the policy %s requires scanned tags in %s, and reports in the trash can't be read; "+
				"restore the repository under its old name, then rename it with `pier repo mv`", gates[0].Pattern, cmd.As)
		}
	}

	rule, isNew, err := g.signedTagsRule(cmd.Repo, cmd.As)
	if err != nil || !isNew {
		return err
	}

	return refuse(Forbidden, "the policy %s requires signed tags in %s, and signatures in the trash can't be verified; "+
		"restore the repository under another name, then rename it with `pier repo mv`", rule.Pattern, cmd.As)
}

func (g *Gate) checkRename(ctx context.Context, caller propose.Caller, cmd fsm.RenameRepository) error {
	if err := g.mirrors().CheckPush(ctx, cmd.To); err != nil {
		return err
	}
	if err := g.mirrors().CheckPull(cmd.Repo); err != nil {
		return err
	}
	if err := g.checkKeepsSafeguards(caller, cmd.Repo, cmd.To); err != nil {
		return err
	}
	return g.mirrors().CheckRename(caller, cmd.Repo)
}

// signedTagsRule returns the signature rule for a repository's new name. It reports whether that rule reserves tags for
// signed images, and differs from the rule for the old name.
func (g *Gate) signedTagsRule(oldName, newName oci.Repo) (rule fsm.SignerRule, isNew bool, err error) {
	old, err := g.state.SignerRule(oldName)
	if err != nil {
		return fsm.SignerRule{}, false, err
	}

	rule, err = g.state.SignerRule(newName)
	if err != nil {
		return fsm.SignerRule{}, false, err
	}

	isSame := slices.Equal(old.Signers, rule.Signers) && old.SignedTags.Equal(rule.SignedTags)
	return rule, len(rule.Signers) > 0 && len(rule.SignedTags) > 0 && !isSame, nil
}

// Content describes what a caller is about to read from a repository.
type Content struct {
	Repo oci.Repo
	// Manifest is the image that is being pulled. It is empty for a blob, a listing or a description of an image, to which
	// signature policies don't apply.
	Manifest digest.Digest
	// Blob is the blob that is being read, if any.
	Blob digest.Digest
	// Tag is the tag by which the caller has requested the manifest, if any.
	Tag oci.Tag
	// Upstream fetches missing signatures. If it is nil, only stored signatures count.
	Upstream Upstream
}

// CheckRead decides whether content may be sent to a caller that has the pull permission. It returns a warning if an
// image lacks a required signature, and may be sent only because the caller may push or is scanning.
//
// CheckRead returns an *UnsignedError if a required signature is missing, model.ErrUnavailable if a signature may exist
// but can't be read now, ErrBehind, and the errors of Mirrors.CheckRead and Mirrors.CheckBlocked.
func (g *Gate) CheckRead(
	ctx context.Context, caller propose.Caller, content Content,
) (warning *UnsignedError, err error) {
	if err := g.mirrors().CheckRead(ctx, content.Repo); err != nil {
		return nil, err
	}

	// A fetch can pass ProposeContent just before a purge, and be committed after it.
	if d := cmp.Or(content.Manifest, content.Blob); d != "" {
		if err := g.mirrors().CheckBlocked(caller, content.Repo, d); err != nil {
			return nil, err
		}
	}

	if content.Manifest == "" {
		return nil, nil
	}

	ref := Reference{Repo: content.Repo, Tag: content.Tag, Digest: content.Manifest}
	return g.signatures.admit(ctx, caller, ref, content.Upstream)
}
