package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/limits"
	"pier/internal/model"
)

// MaxTags is how many tags one request may set. All other changes wait while the tags are being set.
const MaxTags = 100

const (
	// tagCost is the cost of each tag of a push in the pool shared.changes, in bytes. Setting a tag takes about as long
	// as storing that many bytes.
	tagCost = 64 << 10
	// referenceCost is the same for a layer that a manifest references: each can be on another page of the state's file.
	referenceCost = 4 << 10
	// manifestWrites is how many bytes are written to the disk for each byte of a manifest: in the Raft log, in the state,
	// and in the copies of pages in both files.
	manifestWrites = 4
	// quorumCheckInterval is how often a push that waits for copies checks that there is still a quorum.
	quorumCheckInterval = 2 * time.Second
)

// Push is a manifest to store.
type Push struct {
	// MediaType may be empty or generic, see fsm.ParseManifest.
	MediaType string
	Body      []byte
	// Tags are set besides the tag of the reference.
	Tags []fsm.Tag
	// If is a condition, or nil. It gets the digest that the reference resolves to now, or "" if there is none.
	If func(current digest.Digest) bool
	// Pushed is the original time of the tags, or zero for now. See fsm.PutManifest.
	Pushed time.Time
}

// Put stores a manifest once enough nodes have synced the blobs that it references. That can take minutes.
//
// A bad manifest gets fsm.ErrManifestTooBig, an *fsm.ManifestError, a *DigestError, an *fsm.SizeError, or an
// *fsm.MissingError if the repository lacks something that it references, or no node has its bytes.
// Rules refuse with an *UnsignedError, fsm.ErrConditionFailed,
// fsm.ErrTagImmutable, fsm.ErrMediaType or fsm.ErrQuota. The caller can try again after ErrNoMajority, a
// *blobsync.ShortError, disk.ErrNoSpace or blobsync.ErrNodesFull.
func (m *Manifests) Put(ctx context.Context, caller Caller, ref Reference, push Push) (fsm.PutManifestAnswer, error) {
	if err := m.CheckMajority(caller); err != nil {
		return fsm.PutManifestAnswer{}, err
	}
	cmd, parsed, err := m.parse(ctx, caller, ref, push)
	if err == nil && push.If != nil {
		cmd.If, err = m.checkPrecondition(ctx, caller, ref, push.If)
	}
	if err == nil {
		err = m.signatures.CheckTags(ctx, caller, cmd.Repo, cmd.Digest, cmd.Tags)
	}
	if err != nil {
		return fsm.PutManifestAnswer{}, err
	}
	return m.replicateAndStore(ctx, caller, cmd, parsed)
}

// parse returns the command for a push, and the parsed manifest.
func (m *Manifests) parse(
	ctx context.Context, caller Caller, ref Reference, push Push,
) (cmd fsm.PutManifest, parsed fsm.Parsed, err error) {
	cmd = fsm.PutManifest{Repo: ref.Repo, Digest: ref.Digest, Tags: push.Tags, Body: push.Body}
	if !push.Pushed.IsZero() {
		cmd.Pushed = uint64(max(push.Pushed.UnixMilli(), 1))
	}
	if ref.Tag != "" {
		cmd.Digest, cmd.Tags = digest.FromBytes(push.Body), append([]fsm.Tag{ref.Tag}, push.Tags...)
	} else if _, err := fsm.ParseDigest(string(ref.Digest)); err != nil {
		return cmd, parsed, err
	} else if actual := ref.Digest.Algorithm().FromBytes(push.Body); actual != ref.Digest {
		return cmd, parsed, &DigestError{Actual: actual}
	}
	turn, err := m.parsing.Acquire(ctx, caller.Source, int64(len(push.Body)), nil)
	if err != nil {
		return cmd, parsed, err
	}
	defer turn.Release()
	parsed, err = fsm.ParseManifest(push.MediaType, push.Body)
	cmd.MediaType, parsed.Annotations = parsed.MediaType, nil // annotations may be large, and are not needed here
	return cmd, parsed, err
}

// checkPrecondition checks the condition of a push by the latest state. The state checks the result again when it
// applies the push.
func (m *Manifests) checkPrecondition(
	ctx context.Context, caller Caller, ref Reference, holds func(digest.Digest) bool,
) (fsm.Condition, error) {
	err := m.log.waitLatest(ctx, caller)
	if err != nil {
		return fsm.Condition{}, err
	}
	var current digest.Digest
	if ref.Tag != "" {
		current, err = m.state.ResolveTag(ref.Repo, ref.Tag)
	} else if _, err = m.state.StatManifest(ref.Repo, ref.Digest); err == nil {
		current = ref.Digest
	}
	switch {
	case err != nil && !IsUnknown(err):
		return fsm.Condition{}, err
	case !holds(current):
		return fsm.Condition{}, fsm.ErrConditionFailed
	case ref.Tag == "":
		return fsm.Condition{}, nil // content under a digest doesn't change
	}
	return fsm.Condition{Absent: current == "", Digest: current}, nil
}

// replicateAndStore stores a manifest once enough nodes have what it references. If one of its blobs was deleted and
// uploaded again meanwhile, the copies that were counted may be gone, so they are counted once more.
func (m *Manifests) replicateAndStore(
	ctx context.Context, caller Caller, cmd fsm.PutManifest, parsed fsm.Parsed,
) (answer fsm.PutManifestAnswer, err error) {
	for range 2 {
		var blobs []model.Blob
		if blobs, cmd.Counted, err = m.referencedBlobs(ctx, caller, cmd.Repo, parsed); err == nil {
			err = m.waitForReplicas(ctx, caller, blobs)
		}
		if err != nil {
			return answer, err
		}
		answer, err = m.store(ctx, caller, cmd, len(parsed.Needs))
		if !errors.Is(err, fsm.ErrBlobReplaced) {
			break
		}
		if err := m.log.waitLatest(ctx, caller); err != nil {
			return answer, err
		}
	}
	if err != nil {
		err = fmt.Errorf("store the manifest: %w", err)
	}
	return answer, err
}

// referencedBlobs returns the blobs that a manifest references, as the state knew them at the log index at. It refuses
// early what the state would refuse.
func (m *Manifests) referencedBlobs(
	ctx context.Context, caller Caller, repo fsm.Repo, p fsm.Parsed,
) (blobs []model.Blob, at uint64, err error) {
	at = m.state.AppliedIndex()
	found, err := m.state.References(repo, p)
	// What is missing may have been pushed through another node.
	if err != nil || found.Partial {
		if err = m.log.waitLatest(ctx, caller); err == nil {
			at = m.state.AppliedIndex()
			found, err = m.state.References(repo, p)
		}
	}
	return found.Blobs, at, err
}

// waitForReplicas waits until enough nodes have the blobs. It stops when there is no quorum, without which the push
// would fail. Copies of large layers take minutes, so a limits.Pool can end a long wait when other requests need room.
func (m *Manifests) waitForReplicas(ctx context.Context, caller Caller, blobs []model.Blob) error {
	if len(blobs) == 0 {
		return nil
	}
	copying, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- m.sync.Ensure(copying, blobs) }()
	long := time.After(limits.QueueWait / 2) // other calls give up after limits.QueueWait
	tick := time.NewTicker(quorumCheckInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			if lost, ok := errors.AsType[*blobsync.LostError](err); ok {
				return &fsm.MissingError{Digests: lost.Digests}
			}
			return err
		case <-long:
			if caller.Request != nil {
				defer caller.Request.Yield(cancel)()
			}
		case <-tick.C:
			err := cmp.Or(m.log.current(ctx), caller.Rights.Recheck())
			if err != nil && !errors.Is(err, ErrBehind) {
				cancel()
				<-done
				return err
			}
		}
	}
}

// store proposes a manifest if the disk has space for it and for all others that are being stored now.
func (m *Manifests) store(
	ctx context.Context, caller Caller, cmd fsm.PutManifest, references int,
) (fsm.PutManifestAnswer, error) {
	size := int64(len(cmd.Body))
	cost := size + tagCost*int64(len(cmd.Tags)) + referenceCost*int64(references)
	got, err := m.proposeIfSpace(ctx, caller, cost, size, cmd)
	if err != nil {
		return fsm.PutManifestAnswer{}, err
	}
	answer, ok := got.(fsm.PutManifestAnswer)
	if !ok {
		return answer, fmt.Errorf("unexpected answer of the state: %T", got)
	}
	// A manifest that was there before may be damaged in this node's file.
	_, err = m.state.ManifestBody(cmd.Repo, cmd.Digest)
	if isDamaged(err) {
		return answer, m.state.RepairManifest(cmd.Repo, cmd.Digest, cmd.Body)
	}
	return answer, nil
}

// proposeIfSpace proposes a command that sets tags or stores a manifest of size bytes. It first checks that the disks
// have space for this manifest and all others in flight, so that the growing state can't use up the space that
// deletions need.
func (m *Manifests) proposeIfSpace(
	ctx context.Context, caller Caller, cost, size int64, cmd fsm.Command,
) (fsm.Answer, error) {
	turn, err := m.waitTurn(ctx, caller, cost)
	if err != nil {
		return nil, err
	}
	defer turn.Release()

	inFlight := m.storing.Add(size)
	defer m.storing.Add(-size)

	if err := m.sync.EnsureSpace(ctx, manifestWrites*inFlight); err != nil {
		return nil, err
	}
	return m.log.Propose(ctx, caller, cmd)
}
