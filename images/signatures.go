package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/signature"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// MaxSignatures is how many signatures are read from one manifest of cosign 2, or are listed or mirrored at a time.
	MaxSignatures = 100
	// parsedWeight is how many times a blob is charged to the budget if a check parses it. Unlike a report, such a blob is
	// parsed again for each manifest that lists it.
	parsedWeight = 8
	// maxCached is how many verification results a node caches. Each takes about 300 bytes.
	maxCached = 64 << 10
	// maxRemembered is for how many platforms a node remembers the signed index, and of how many manifests and layers it
	// remembers whether they are documents.
	maxRemembered = 16 << 10
)

// Signatures verifies the signatures of images, and enforces the policies that require them. Each signer is stored as
// an fsm.KindSigner document whose body holds public keys in PEM format. Signatures is safe for concurrent use.
//
// Results aren't replicated. Every check lists the signatures and reads the signers again, so deleting a signature or a
// key takes effect at the next pull.
type Signatures struct {
	*shared
	manifests *Manifests
	results   cache.LRU[resultKey, bool]
	documents cache.LRU[documentKey, bool]
	formats   cache.LRU[digest.Digest, inspect.Format]
	refused   atomic.Int64
	// signedIndexes remembers where a search has found a signature for a platform, so that the next check looks there
	// first. That check verifies the index again, so an outdated entry does no harm.
	signedIndexes cache.LRU[signedPlatform, digest.Digest]
	// decoding limits the memory for manifests. It is separate from the pool of pushes, so that checks can't delay those.
	decoding limits.Pool
	// reading limits the uncached checks of each client, and those of all clients to what the node's memory allows.
	reading limits.Pool
}

// signedPlatform identifies a manifest that has a signer's signature through an index.
type signedPlatform struct {
	repo     oci.Repo
	manifest digest.Digest
	signer   string
}

// resultKey identifies a cached fact about a manifest. These facts never change, so the cache needs no invalidation.
// The generation field identifies one version of a signer's keys. The fields that are set determine the question:
//   - All three: does the manifest hold a signature for the subject by the signer with this generation?
//   - manifest and subject: does the manifest hold a signature for the subject by any key?
type resultKey struct {
	manifest, subject digest.Digest
	generation        uint64
}

// Upstream fetches the content that a signature check needs into a mirrored repository.
type Upstream interface {
	// FetchSignatures downloads and stores the signature manifests that the upstream has for the manifest d.
	FetchSignatures(ctx context.Context, d digest.Digest) error
	// FetchBlob downloads and stores a blob. It returns fsm.ErrBlobUnknown if the upstream doesn't have the blob, or if
	// the blob is larger than limit bytes.
	FetchBlob(ctx context.Context, d digest.Digest, limit int64) (model.Blob, error)
}

// Verdict is the result of verifying the signatures of a manifest.
type Verdict struct {
	// Signers holds the sorted names of the signers that have signed the manifest, or an index that contains it.
	Signers []string
	// UnknownKey reports that there is a signature whose key belongs to no known signer.
	UnknownKey bool
	// NotVerified reports that the only signatures are those of Notation, which Pier can't verify.
	NotVerified bool
}

// Missing returns the signers that the rule requires but that haven't signed the manifest.
func (v Verdict) Missing(rule fsm.SignerRule) []string {
	hasSigned := func(name string) bool { return slices.Contains(v.Signers, name) }
	return slices.DeleteFunc(slices.Clone(rule.Signers), hasSigned)
}

// Verify checks the signatures of the manifest d against the keys of all signers, using the local state. If a signature
// can't be read now, it returns an error together with the verdict from the remaining signatures.
func (s *Signatures) Verify(ctx context.Context, repo oci.Repo, d digest.Digest) (Verdict, error) {
	signers, err := s.signersFor(repo)
	if err != nil {
		return Verdict{}, err
	}

	c := s.newCheck(ctx, propose.Internal("a check of signatures"), repo, nil)
	return c.verify(ctx, d, signers, false)
}

// signersFor returns the signers that count in a repository. A namespace's signer vouches for nothing outside that
// namespace, and must not be revealed there.
func (s *Signatures) signersFor(repo oci.Repo) ([]fsm.Document, error) {
	signers, err := s.state.Documents(fsm.KindSigner)
	if err != nil {
		return nil, err
	}

	isForeign := func(signer fsm.Document) bool { return !signerNamespace(signer).Contains(string(repo)) }
	return slices.DeleteFunc(signers, isForeign), nil
}

// check holds the state of a single signature check in one repository.
type check struct {
	*Signatures
	caller     propose.Caller
	repo       oci.Repo
	upstream   Upstream // nil unless the repository is mirrored
	inspection *inspect.Inspection
	turn       *limits.Permit // see awaitTurn
}

func (s *Signatures) newCheck(ctx context.Context, caller propose.Caller, repo oci.Repo, upstream Upstream) *check {
	inspection := s.inspector.Inspect(ctx, repo)
	return &check{Signatures: s, caller: caller, repo: repo, upstream: upstream, inspection: inspection}
}

// awaitTurn lets a client make only a few uncached checks at a time, with a rest after each, because nothing else
// limits the CPU time of its pulls. Pages have their own limit, and a mirror's checks mostly wait for its upstream.
// The check keeps its turn until endTurn.
func (c *check) awaitTurn(ctx context.Context) error {
	if c.turn != nil || c.caller.Request == nil || c.upstream != nil {
		return nil
	}

	turn, err := c.caller.AwaitSlot(ctx, &c.reading)
	if err != nil {
		return err
	}

	c.turn = turn
	return nil
}

func (c *check) endTurn() {
	if c.turn != nil {
		c.caller.EndTurn(c.turn)
		c.turn = nil
	}
}

// ignoreBudget drops inspect.ErrBudget. A signature beyond the budget counts as missing, rather than as unavailable.
func ignoreBudget(err error) error {
	if errors.Is(err, inspect.ErrBudget) {
		return nil
	}
	return err
}

// add merges the result of signersOf for one signature manifest into the verdict.
func (v *Verdict) add(names []string, signed bool) {
	if signed && len(names) == 0 {
		v.UnknownKey = true
	}

	v.Signers = append(v.Signers, names...)
	slices.Sort(v.Signers)
	v.Signers = slices.Compact(v.Signers)
}

// SignatureTag returns the tag under which cosign 2 stores the signatures of a manifest.
func SignatureTag(d digest.Digest) oci.Tag {
	return oci.Tag(strings.Replace(string(d), ":", "-", 1) + signature.TagSuffix)
}

// signersOf returns the names of the signers whose signature for subject is in the given signature manifest. signed
// reports whether the manifest holds a signature for subject at all, even one by an unknown key.
func (c *check) signersOf(
	ctx context.Context, manifest, subject digest.Digest, signers []fsm.Document,
) (names []string, signed bool, err error) {
	// The signatures are read at most once, and only if a result is missing from the cache.
	var (
		signatures        []signature.Signature
		wasRead, complete bool
		firstErr          error
	)

	cached := func(generation uint64, compute func() (bool, error)) bool {
		key := resultKey{manifest: manifest, subject: subject, generation: generation}
		if result, ok := c.results.Get(key); ok {
			return result
		}

		if !wasRead {
			signatures, complete, firstErr = c.readSignatures(ctx, manifest, subject)
			wasRead = true
		}

		result, err := compute()
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			return false
		}

		// A negative result is final only if all signatures could be read.
		if result || complete {
			c.results.Add(key, result)
		}
		return result
	}

	const anySigner = 0
	if !cached(anySigner, func() (bool, error) { return len(signatures) > 0, nil }) {
		return nil, false, firstErr
	}

	for _, signer := range signers {
		hasSigned := cached(signer.Generation, func() (bool, error) { return c.isSignedBy(signer, signatures) })
		if hasSigned {
			names = append(names, signer.Name)
		}
	}
	return names, true, firstErr
}

// isSignedBy reports whether any of the signatures was made with one of the signer's keys. It fails only if the budget
// of the inspection doesn't pay for all verifications.
func (c *check) isSignedBy(signer fsm.Document, signatures []signature.Signature) (bool, error) {
	keys, err := signature.ParseKeys(string(signer.Body))
	if err != nil {
		return false, nil
	}

	for _, candidate := range signatures {
		for _, key := range keys {
			if key.IsCostly(candidate) {
				if err := c.inspection.ChargeRSA(); err != nil {
					return false, err
				}
			}

			if key.Verifies(candidate) {
				return true, nil
			}
		}
	}
	return false, nil
}

// readManifest returns a decoded manifest and its media type. It returns inspect.ErrUnreadable if the manifest doesn't
// decode, or if its size or type rules out a signature or another attachment.
func (c *check) readManifest(ctx context.Context, d digest.Digest) (inspect.Manifest, string, error) {
	info, err := c.inspection.Stat(d)
	if err != nil {
		return inspect.Manifest{}, "", err
	}

	attachmentTypes := []string{oci.TypeOCIManifest, oci.TypeDockerManifest, oci.TypeOCIIndex}
	if info.Size > signature.MaxSize || !slices.Contains(attachmentTypes, info.MediaType) {
		return inspect.Manifest{}, "", inspect.ErrUnreadable
	}

	if err := c.inspection.ChargeManifest(info.Size); err != nil {
		return inspect.Manifest{}, "", err
	}

	permit, err := c.decoding.Acquire(ctx, c.caller.Source, info.Size, nil)
	if err != nil {
		return inspect.Manifest{}, "", err
	}
	defer permit.Release()

	body, err := c.manifests.Read(ctx, c.caller, c.repo, d)
	if err != nil {
		return inspect.Manifest{}, "", err
	}

	manifest, err := inspect.DecodeManifest(body)
	return manifest, info.MediaType, err
}

// readSignatures returns the signatures for subject in the manifest d. It reads the last MaxSignatures layers, because
// cosign appends new signatures. complete is false if a later check might find more, because a layer couldn't be read.
func (c *check) readSignatures(
	ctx context.Context, d, subject digest.Digest,
) (found []signature.Signature, complete bool, firstErr error) {
	if err := c.awaitTurn(ctx); err != nil {
		return nil, false, err
	}

	manifest, _, err := c.readManifest(ctx, d)
	if errors.Is(err, inspect.ErrUnreadable) {
		return nil, true, nil // No later check will accept a signature from it either.
	}
	if err != nil {
		return nil, false, IgnoreUnknown(err)
	}

	complete = true
	lastLayers := manifest.Layers[max(len(manifest.Layers)-MaxSignatures, 0):]

	for _, layer := range slices.Backward(lastLayers) {
		if layer.Size > signature.MaxSize || isForeign(layer) {
			continue
		}

		content, err := c.readBlob(ctx, layer.Digest)
		if err != nil {
			complete = false
			firstErr = cmp.Or(firstErr, IgnoreUnknown(err))
			continue
		}
		found = append(found, signature.Read(subject, content, layer.Annotations)...)
	}
	return found, complete, firstErr
}

// isForeign reports whether a layer may be stored outside the registry, so that the repository need not contain it.
func isForeign(layer oci.Descriptor) bool {
	return len(layer.URLs) > 0 ||
		strings.Contains(layer.MediaType, ".foreign.") ||
		strings.Contains(layer.MediaType, ".nondistributable.")
}

// readBlob reads a blob and verifies its digest. It returns fsm.ErrBlobUnknown if the blob is missing or larger than
// signature.MaxSize.
func (c *check) readBlob(ctx context.Context, d digest.Digest) ([]byte, error) {
	content, err := c.openBlob(ctx, d, signature.MaxSize, parsedWeight)
	if err != nil {
		return nil, err
	}
	defer func() { _ = content.Close() }()

	data, err := io.ReadAll(content)
	if err != nil {
		return nil, unreadable(d, err)
	}

	if d.Algorithm().FromBytes(data) != d {
		return nil, unreadable(d, errors.New("the layer's content doesn't match its digest"))
	}
	return data, nil
}

// openBlob opens a blob, fetching it from the upstream if necessary. It returns fsm.ErrBlobUnknown if the blob is
// missing or larger than limit bytes. Each byte is charged to the budget weight times.
func (c *check) openBlob(ctx context.Context, d digest.Digest, limit, weight int64) (*blobsync.Reader, error) {
	blob, err := c.state.Blob(c.repo, d)
	if IsUnknown(err) && c.upstream != nil {
		if err := c.inspection.ChargeBlob(0); err != nil {
			return nil, err
		}
		blob, err = c.upstream.FetchBlob(ctx, d, limit)
	}
	if err != nil {
		return nil, err
	}
	if blob.Size > limit {
		return nil, fsm.ErrBlobUnknown
	}
	if err := c.inspection.ChargeBlob(weight * blob.Size); err != nil {
		return nil, err
	}

	content, err := c.sync.Open(ctx, blob, blobsync.WantWhole(blob))
	if err != nil {
		return nil, unreadable(d, err)
	}
	return content, nil
}

func unreadable(d digest.Digest, err error) error {
	reason := fmt.Sprintf("can't verify signatures because layer %s is unreadable right now; try again", d)
	return &model.UnavailableError{Reason: reason, Err: err}
}
