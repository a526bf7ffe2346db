package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// tagCost is how many bytes a push reserves in the shared.changes pool for each tag. Setting a tag takes about as
	// long as storing that many bytes.
	tagCost = 64 << 10

	// referenceCost is how many bytes a push reserves for each layer that its manifest references, because each layer's
	// record can be on a different page of the state file.
	referenceCost = 4 << 10

	// costlyPush is the number of reserved bytes above which a push counts as a costly change.
	costlyPush = 512 << 10

	// manifestWrites is the write amplification of a manifest. Each byte is written to the Raft log, to the state, and
	// to the copied pages of both files.
	manifestWrites = 4

	// blobsPerCount is how many blobs' replicas are counted at a time. It keeps the requests between nodes small enough.
	blobsPerCount = 10_000

	// quorumCheckInterval is how often a push that is waiting for replicas checks that there is still a quorum.
	quorumCheckInterval = 2 * time.Second
)

// Push holds a manifest and the options for storing it.
type Push struct {
	// MediaType is the type that the client has declared. It may be empty or generic; see oci.ParseManifest.
	MediaType string
	Body      []byte
	// Tags lists tags to set in addition to the tag in the Reference.
	Tags []oci.Tag
	// If holds an optional precondition for the push. It is called with the digest that the reference currently
	// resolves to, or with "" if the reference doesn't exist yet. If a push by digest sets exactly one tag, the
	// precondition applies to that tag.
	If func(current digest.Digest) bool
	// Pushed overrides the push time of the tags, to preserve their original age. Zero means now. See fsm.PutManifest.
	Pushed time.Time
	// Restored says that the tags come from a backup. It has no effect until the upgrade to level 6 is finalized.
	Restored bool
	// Sparse and Keep are the options of fsm.ImportManifest. Check MayKeep before you set Keep.
	Sparse, Keep bool
	// Origin says how the manifest became untagged at its source. Check MayKeep before you set it.
	Origin model.Origin
	// Copy says that the caller isn't the author of the manifest.
	Copy bool
}

// MayKeep reports whether the caller may set Push.Keep and Push.Origin. That needs the admin permission, because the
// first overrides retention, and an index that counts as deleted takes its platforms with it. MayKeep fails if this
// node can't bring its state up to date, as without a quorum.
func (m *Manifests) MayKeep(ctx context.Context, caller propose.Caller, repo oci.Repo) (bool, error) {
	if err := m.log.WaitLatest(ctx, caller); err != nil {
		return false, err
	}

	return caller.Permissions.MayAdmin(repo), nil
}

// Put stores a manifest and sets its tags. It first waits until enough nodes have synced the referenced blobs to disk,
// which can take minutes for large layers. For an index, those are the blobs of its stored platforms. After an
// *UnsignedError or a *ScanGateError, the manifest stays untagged.
//
// Its errors fall into four groups:
//   - The manifest is invalid: oci.ErrManifestTooBig, *oci.ManifestError, *DigestError or *fsm.SizeError.
//   - Referenced content isn't in the repository, or no node holds it: *fsm.MissingError or *MissingLayersError.
//   - A rule forbids the push: *UnsignedError, *ScanGateError, fsm.ErrConditionFailed, fsm.ErrTagImmutable,
//     fsm.ErrMediaType, fsm.ErrQuota, or a *RequestError for Keep or Origin together with a tag, for an invalid
//     Origin, for a forbidden attachment or for an index that is too large or too deeply nested.
//   - A later retry may succeed: ErrNoMajority, *blobsync.TooFewReplicasError, disk.ErrNoSpace or
//     blobsync.ErrNodesFull. After ErrBlobStranded, the retry must include the blobs.
func (m *Manifests) Put(
	ctx context.Context, caller propose.Caller, ref Reference, push Push,
) (fsm.PutManifestResult, error) {
	if err := m.CheckMajority(caller); err != nil {
		return fsm.PutManifestResult{}, err
	}

	cmd, err := push.command(ref)
	if err != nil {
		return fsm.PutManifestResult{}, err
	}

	if err := push.checkOptions(cmd.Tags); err != nil {
		return fsm.PutManifestResult{}, err
	}

	parsed, err := m.parse(ctx, caller, push)
	if err != nil {
		return fsm.PutManifestResult{}, err
	}

	if parsed.Subject != "" || slices.ContainsFunc(cmd.Tags, inspect.IsAttachmentTag) {
		ctx = report.WithClient(ctx, report.Client{Name: caller.Source}) // The push of an attachment may read reports.
	}

	cmd.MediaType = parsed.MediaType
	cmd.Restored = push.Restored && !m.state.AwaitsFinalization(fsm.PutManifest{Restored: true})
	isCopy := push.Copy
	push.Copy = isCopy && parsed.Subject != "" // Only the authors of attachments matter.

	if push.If != nil {
		if len(cmd.Tags) == 1 {
			ref.Tag = cmd.Tags[0]
		}

		cmd.If, err = m.checkPrecondition(ctx, caller, ref, push.If)
		if err != nil {
			return fsm.PutManifestResult{}, err
		}
	}

	if m.gate.onlyAttaches(caller, cmd.Repo) {
		if parsed.Subject != "" && len(cmd.Tags) == 0 && !push.Keep {
			return m.attach(ctx, caller, cmd, parsed, isCopy)
		}

		// The Gate would refuse the manifest too, but only after its blobs have been looked up and replicated.
		if err := m.gate.checkOrdinaryPush(ctx, caller, cmd.Repo); err != nil {
			return fsm.PutManifestResult{}, err
		}
	}

	if push.Sparse {
		parsed.Optional = append(parsed.Optional, parsed.Manifests...)
		parsed.Manifests = nil
	}

	return m.replicateAndStore(ctx, caller, cmd, parsed, isCopy, push.withOptions)
}

// checkOptions returns a *RequestError if Keep or Origin is invalid for a push that sets the given tags.
func (p Push) checkOptions(tags []oci.Tag) error {
	if p.Keep && len(tags) > 0 {
		return refuse(Invalid, "%s pins only untagged images; push by digest, or leave out the header", model.HeaderKeep)
	}
	return checkOrigin(p.Origin, tags)
}

// withOptions returns the command that applies Sparse, Keep, Origin and Copy, or cmd itself if none is set.
func (p Push) withOptions(cmd fsm.PutManifest) fsm.Command {
	if p.Sparse || p.Keep || p.Copy || p.Origin.Cause != "" {
		return fsm.ImportManifest{
			Put:       cmd,
			Sparse:    p.Sparse,
			Keep:      p.Keep,
			Cause:     fsm.CauseOf(p.Origin),
			FormerTag: oci.Tag(p.Origin.FormerTag),
		}
	}
	return cmd
}

// command builds the command that stores the manifest under ref. It computes the digest for a push by tag, and verifies
// the digest for a push by digest.
func (p Push) command(ref Reference) (fsm.PutManifest, error) {
	cmd := fsm.PutManifest{Repo: ref.Repo, Digest: ref.Digest, Tags: p.Tags, Body: p.Body}
	if !p.Pushed.IsZero() {
		cmd.Pushed = uint64(max(p.Pushed.UnixMilli(), 1))
	}

	if ref.Tag != "" {
		cmd.Digest = digest.FromBytes(p.Body)
		cmd.Tags = append([]oci.Tag{ref.Tag}, p.Tags...)
		return cmd, nil
	}

	if _, err := oci.ParseDigest(string(ref.Digest)); err != nil {
		return fsm.PutManifest{}, err
	}

	actual := ref.Digest.Algorithm().FromBytes(p.Body)
	if actual != ref.Digest {
		return fsm.PutManifest{}, &DigestError{Actual: actual}
	}
	return cmd, nil
}

// parse parses and validates the pushed manifest, once the parsing pool has capacity for it.
func (m *Manifests) parse(ctx context.Context, caller propose.Caller, push Push) (oci.Parsed, error) {
	permit, err := m.parsing.Acquire(ctx, caller.Source, int64(len(push.Body)), nil)
	if err != nil {
		return oci.Parsed{}, err
	}
	defer permit.Release()

	parsed, err := oci.ParseManifest(push.MediaType, push.Body)
	if err != nil {
		return oci.Parsed{}, err
	}

	// A copy must arrive as complete as its source has it.
	if !push.Copy {
		parsed.RequireListedBlobs(push.Body)
	}

	parsed.Annotations = nil // Annotations can be large, and the rest of the push doesn't need them.
	return parsed, nil
}

// checkPrecondition evaluates the precondition of a push against the latest state. It returns a condition with which
// the state machine verifies that the tag hasn't moved by the time the push is applied.
func (m *Manifests) checkPrecondition(
	ctx context.Context, caller propose.Caller, ref Reference, holds func(digest.Digest) bool,
) (fsm.Condition, error) {
	if err := m.log.WaitLatest(ctx, caller); err != nil {
		return fsm.Condition{}, err
	}

	current, err := ref.digestIn(m.state)
	if IgnoreUnknown(err) != nil {
		return fsm.Condition{}, err
	}
	if !holds(current) {
		return fsm.Condition{}, fsm.ErrConditionFailed
	}

	if ref.Tag == "" {
		return fsm.Condition{}, nil // The content under a digest can't change, so there is nothing to verify later.
	}
	return fsm.Condition{Absent: current == "", Digest: current}, nil
}

// replicateAndStore waits until the manifest's blobs have enough replicas, and then stores the manifest. If a blob was
// deleted and uploaded again in between, the replicas that were counted may be gone. The state machine detects this,
// and both steps are repeated once. wrap turns cmd into the command to propose.
//
// isCopy accepts an index that is too large for a check of its layers. An import or a restore can't split its index,
// and has just pushed the platforms. The findings in a copied report aren't announced, because they are no news.
func (m *Manifests) replicateAndStore(
	ctx context.Context, caller propose.Caller, cmd fsm.PutManifest, parsed oci.Parsed, isCopy bool,
	wrap func(fsm.PutManifest) fsm.Command,
) (fsm.PutManifestResult, error) {
	const maxAttempts = 2

	// Earlier versions have accepted images of any shape, which clients can still tag.
	isNew := func() bool { return !m.inspector.Has(cmd.Repo, cmd.Digest) }

	for attempt := 1; ; attempt++ {
		found, err := m.references(ctx, caller, cmd.Repo, parsed)
		if err != nil {
			return fsm.PutManifestResult{}, err
		}
		cmd.Counted = found.Index

		ofPlatforms, err := m.platformBlobs(ctx, caller, cmd.Repo, parsed, found.Blobs, isNew)
		isTooLarge := errors.Is(err, fsm.ErrTooManyManifests)
		if isTooLarge && !isCopy {
			return fsm.PutManifestResult{}, refuse(TooLarge, "the manifests of this index have more than %d MiB in total, "+
				"so Pier can't check their layers; split the index", maxImageManifests>>20)
		}
		if err != nil && !isTooLarge {
			return fsm.PutManifestResult{}, err
		}

		for blobs := range slices.Chunk(m.blobsToCount(ctx, cmd, found.Blobs, ofPlatforms), blobsPerCount) {
			if err := m.waitForReplicas(ctx, caller, blobs); err != nil {
				return fsm.PutManifestResult{}, err
			}
		}

		if !isCopy {
			if err := m.scans.addFindings(ctx, caller, &cmd, parsed); err != nil {
				return fsm.PutManifestResult{}, err
			}
		}

		result, err := m.store(ctx, caller, cmd, wrap, len(parsed.Needs))
		if errors.Is(err, fsm.ErrBlobReplaced) {
			if err := m.log.WaitLatest(ctx, caller); err != nil {
				return fsm.PutManifestResult{}, err
			}
			if attempt < maxAttempts {
				continue
			}
		}
		if err != nil && !lacksEvidence(err) {
			return result, fmt.Errorf("store the manifest: %w", err)
		}

		return result, err
	}
}

// blobsToCount returns the blobs that need replicas, or an object that counts. During an outage of the bucket, it
// leaves out the cold blobs of the manifests that the repository already has, because a new tag or a new index puts no
// content at risk. own holds the blobs that the pushed manifest lists itself.
func (m *Manifests) blobsToCount(ctx context.Context, cmd fsm.PutManifest, own, ofPlatforms []model.Blob) []model.Blob {
	blobs := slices.Concat(own, ofPlatforms)
	if !slices.ContainsFunc(blobs, m.sync.IsInBucket) {
		return blobs
	}

	// The client may have just uploaded such a blob again, which makes its object unchecked. If this node can't catch up,
	// the push goes on, and the holders still fetch the blob.
	_ = m.log.Current(ctx)

	if !m.inspector.Has(cmd.Repo, cmd.Digest) {
		return slices.Concat(own, slices.DeleteFunc(ofPlatforms, m.sync.IsBehindOutage))
	}
	return slices.DeleteFunc(blobs, m.sync.IsBehindOutage)
}

// references looks up the content that a manifest references. It fails early on references that the state machine
// would reject.
func (m *Manifests) references(
	ctx context.Context, caller propose.Caller, repo oci.Repo, parsed oci.Parsed,
) (fsm.References, error) {
	found, err := m.state.References(repo, parsed)
	if err == nil && !found.Partial {
		return found, nil
	}

	// The missing content may have been pushed through another node, so catch up and look again.
	if err := m.log.WaitLatest(ctx, caller); err != nil {
		return fsm.References{}, err
	}

	return m.state.References(repo, parsed)
}

// waitForReplicas waits until enough nodes hold each blob. It gives up if the quorum is lost or the caller's permission
// is revoked, because the push would fail anyway.
func (m *Manifests) waitForReplicas(ctx context.Context, caller propose.Caller, blobs []model.Blob) error {
	copying, cancel := context.WithCancel(ctx)
	defer cancel()

	done := make(chan error, 1)
	go func() { done <- m.sync.Ensure(copying, blobs) }()

	// Replicating large layers takes minutes, but requests that are queued behind this one time out after
	// limits.QueueWait. Well before that timeout, allow this request to be canceled if the queued requests need its
	// resources.
	timeToYield := time.After(limits.QueueWait / 2)

	quorumCheck := time.NewTicker(quorumCheckInterval)
	defer quorumCheck.Stop()

	for {
		select {
		case err := <-done:
			return m.explainMissing(copying, blobs, err)

		case <-timeToYield:
			if caller.Request != nil {
				stopYielding := caller.Request.Yield(cancel)
				defer stopYielding()
			}

		case <-quorumCheck.C:
			if err := m.checkPushCanFinish(ctx, caller); err != nil {
				cancel()
				<-done
				return err
			}
		}
	}
}

// explainMissing turns an error of Sync.Ensure into a *MissingLayersError or ErrBlobStranded if the client has to
// upload a blob again, and returns any other result unchanged. Clients would otherwise repeat only the manifest, for
// minutes.
func (m *Manifests) explainMissing(ctx context.Context, blobs []model.Blob, err error) error {
	if lost, ok := errors.AsType[*blobsync.LostError](err); ok {
		return &MissingLayersError{Lost: lost.Digests}
	}

	short, ok := errors.AsType[*blobsync.TooFewReplicasError](err)
	if !ok {
		return err
	}

	for _, blob := range blobs {
		isStranded := slices.Contains(short.Digests, blob.Digest) && !m.sync.Reachable(ctx, blob)
		if isStranded && ctx.Err() == nil {
			return ErrBlobStranded
		}
	}

	return err
}

// checkPushCanFinish returns an error if the quorum is lost or the caller is no longer authorized. A node that merely
// lags behind, or awaits the end of an election, can still finish the push.
func (m *Manifests) checkPushCanFinish(ctx context.Context, caller propose.Caller) error {
	quorumErr := m.log.Current(ctx)
	permissionErr := caller.Permissions.Recheck()

	switch {
	case errors.Is(quorumErr, ErrBehind), m.log.MayBeElecting(quorumErr):
		return nil
	case quorumErr != nil:
		return quorumErr
	default:
		return permissionErr
	}
}

// store commits the command that wrap makes of cmd. references is the number of items that the manifest refers to.
func (m *Manifests) store(
	ctx context.Context, caller propose.Caller, cmd fsm.PutManifest,
	wrap func(fsm.PutManifest) fsm.Command, references int,
) (fsm.PutManifestResult, error) {
	size := int64(len(cmd.Body))
	cost := size + tagCost*int64(len(cmd.Tags)) + referenceCost*int64(references)

	ctx = inspect.WithBudget(ctx)
	result, err := m.gate.proposeInTurn(ctx, caller, wrap(cmd), cost)
	if lacksEvidence(err) && !m.inspector.Has(cmd.Repo, cmd.Digest) {
		untagged := cmd
		untagged.Tags = nil
		untagged.If = fsm.Condition{}
		if _, err := m.gate.proposeInTurn(ctx, caller, wrap(untagged), cost); err != nil {
			return fsm.PutManifestResult{}, err
		}

		// A chart passes now, and so does a new index of scanned images.
		result, err = m.gate.proposeInTurn(ctx, caller, wrap(cmd), cost)
	}
	if err != nil {
		return fsm.PutManifestResult{}, err
	}

	stored, ok := result.(fsm.PutManifestResult)
	if !ok {
		return fsm.PutManifestResult{}, fmt.Errorf("unexpected result type %T from the state machine", result)
	}

	// If the manifest already existed and this node's copy is damaged, the pushed content can repair it.
	if _, err := m.state.ManifestBody(cmd.Repo, cmd.Digest); isDamaged(err) {
		return stored, m.state.RepairManifest(cmd.Digest, cmd.Body)
	}
	return stored, nil
}

// checkOrigin returns a *RequestError unless a push that sets the given tags may have the origin.
func checkOrigin(origin model.Origin, tags []oci.Tag) error {
	_, tagErr := oci.ParseTag(origin.FormerTag)

	switch {
	case origin == model.Origin{}:
		return nil
	case len(tags) > 0:
		return refuse(Invalid, "%s describes only untagged images; push by digest, or leave out the header",
			model.HeaderCause)
	case fsm.CauseOf(origin) == 0:
		return refuse(Invalid, "%s %.40q: want replaced, pushed-by-digest, tag-deleted or index-removed",
			model.HeaderCause, origin.Cause)
	case origin.FormerTag != "" && tagErr != nil:
		return refuse(Invalid, "%s %.40q: want a valid tag", model.HeaderFormerTag, origin.FormerTag)
	}
	return nil
}
