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

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/signature"
	"pier/internal/model"
)

const (
	// MaxSignatures is how many signatures of a manifest are read in each of the two formats.
	MaxSignatures = 100
	// maxReads bounds the layers that one check reads, for a manifest and for all its indexes.
	maxReads = 4 * MaxSignatures
	// maxBundles bounds the referrers among which signatures are looked for. Attestations have the same type.
	maxBundles = 1000
	// maxIndexes bounds the indexes that are searched for a manifest's signatures.
	maxIndexes = 100
	// maxCached is how many results a node remembers. Each takes about 300 bytes.
	maxCached = 32 << 10
)

// Signatures verifies the signatures of images, and enforces the policies that demand them. A signer is a document of
// the kind fsm.KindSigner. The body has its public keys in PEM format.
//
// No result is replicated. Each check lists the signatures and reads the signers again, so a deleted signature or key
// counts no more at the next pull.
type Signatures struct {
	*shared
	manifests *Manifests
	results   *lru.Cache[resultKey, bool]
	refused   atomic.Int64
}

// resultKey names a fact that never changes. With a subject and a signer's generation: the manifest has a signature of
// that signer for the subject. With only a subject: it has one of any key. With neither: the manifest can't run.
type resultKey struct {
	manifest, subject digest.Digest
	generation        uint64
}

// Upstream adds to a copy what a check needs.
type Upstream interface {
	// FetchSignatures stores the manifests of the signatures that the upstream has for a manifest.
	FetchSignatures(ctx context.Context, d digest.Digest) error
	// FetchBlob stores a blob. It returns fsm.ErrBlobUnknown if the upstream has none of at most limit bytes.
	FetchBlob(ctx context.Context, d digest.Digest, limit int64) (model.Blob, error)
}

// Verdict names the signers of a manifest, or of an index that lists it.
type Verdict struct {
	Signers []string
	// UnknownKey says that there is a signature that none of the signers has made.
	UnknownKey bool
}

// Missing returns the signers of a rule that have not signed.
func (v Verdict) Missing(rule fsm.SignerRule) []string {
	hasSigned := func(name string) bool { return slices.Contains(v.Signers, name) }
	return slices.DeleteFunc(slices.Clone(rule.Signers), hasSigned)
}

// Verify checks the signatures that are in the local state with the keys of all signers. If a signature can't be read
// now, it returns the result of the others, and an error.
func (s *Signatures) Verify(ctx context.Context, repo fsm.Repo, d digest.Digest) (Verdict, error) {
	signers, err := s.state.Documents(fsm.KindSigner)
	if err != nil {
		return Verdict{}, err
	}
	c := s.newCheck(Internal("a check of signatures"), repo, nil)
	return c.verify(ctx, d, signers, false)
}

// check is one look at the signatures in a repository.
type check struct {
	*Signatures
	caller   Caller
	repo     fsm.Repo
	upstream Upstream // nil unless the repository is a copy
	reads    int
}

func (s *Signatures) newCheck(caller Caller, repo fsm.Repo, upstream Upstream) *check {
	return &check{Signatures: s, caller: caller, repo: repo, upstream: upstream}
}

// verify finds the signers of a manifest. With untilAll it stops once all have signed, and ignores errors then.
func (c *check) verify(
	ctx context.Context, d digest.Digest, signers []fsm.Document, untilAll bool,
) (v Verdict, failed error) {
	subjects := []digest.Digest{d}
	for i := 0; i < len(subjects); i++ {
		attached, err := c.signaturesOf(subjects[i])
		failed = cmp.Or(failed, err)
		for _, manifest := range attached {
			names, signed, err := c.signersOf(ctx, manifest, subjects[i], signers)
			failed = cmp.Or(failed, err)
			v.Signers = slices.Compact(slices.Sorted(slices.Values(append(v.Signers, names...))))
			v.UnknownKey = v.UnknownKey || signed && len(names) == 0
			if untilAll && len(v.Signers) == len(signers) {
				return v, nil
			}
		}
		if i == 0 { // cosign signs only the index of an image with several platforms
			indexes, err := c.state.IndexesOf(c.repo, d, maxIndexes)
			subjects, failed = append(subjects, indexes...), cmp.Or(failed, err)
		}
	}
	return v, failed
}

// SignatureTag returns the tag under which cosign 2 stores the signatures of a manifest.
func SignatureTag(d digest.Digest) fsm.Tag {
	return fsm.Tag(strings.Replace(string(d), ":", "-", 1) + signature.TagSuffix)
}

// signaturesOf lists the manifests that may have signatures for a subject.
func (c *check) signaturesOf(subject digest.Digest) (out []digest.Digest, err error) {
	if d, err := c.state.ResolveTag(c.repo, SignatureTag(subject)); err == nil {
		out = append(out, d)
	} else if !IsUnknown(err) {
		return nil, err
	}
	seen, room := 0, len(out)+MaxSignatures
	query := fsm.ReferrerQuery{ArtifactType: signature.BundleType, Brief: true}
	err = c.state.Referrers(c.repo, subject, query, func(d fsm.Descriptor) bool {
		if seen++; !signature.IsAttestation(d.Annotations) {
			out = append(out, d.Digest)
		}
		return len(out) < room && seen < maxBundles
	})
	return out, err
}

// signersOf returns the signers that have a signature for the subject in a manifest. signed reports whether the
// manifest has such a signature of any key.
func (c *check) signersOf(
	ctx context.Context, manifest, subject digest.Digest, signers []fsm.Document,
) (names []string, signed bool, err error) {
	var found []signature.Signature
	read, whole := false, false
	result := func(generation uint64, compute func() bool) bool {
		key := resultKey{manifest, subject, generation}
		if value, ok := c.results.Get(key); ok {
			return value
		}
		if !read {
			found, whole, err = c.readSignatures(ctx, manifest, subject)
			read = true
		}
		value := compute()
		if value || whole {
			c.results.Add(key, value)
		}
		return value
	}
	if !result(0, func() bool { return len(found) > 0 }) {
		return nil, false, err
	}
	for _, signer := range signers {
		if result(signer.Generation, func() bool { return isSignedBy(signer, found) }) {
			names = append(names, signer.Name)
		}
	}
	return names, true, err
}

func isSignedBy(signer fsm.Document, found []signature.Signature) bool {
	keys, _ := signature.ParseKeys(string(signer.Body)) // a signer without valid keys has signed nothing
	return slices.ContainsFunc(keys, func(k signature.Key) bool { return slices.ContainsFunc(found, k.Verifies) })
}

// readManifest returns an empty manifest for one that is too large to be a signature or another attachment.
func (c *check) readManifest(ctx context.Context, d digest.Digest) (m inspect.Manifest, mediaType string, err error) {
	info, err := c.state.StatManifest(c.repo, d)
	known := []string{fsm.TypeOCIManifest, fsm.TypeDockerManifest, fsm.TypeOCIIndex}
	if err != nil || info.Size > signature.MaxSize || !slices.Contains(known, info.MediaType) {
		return m, "", err
	}
	body, err := c.manifests.Read(ctx, c.caller, c.repo, d)
	if err != nil {
		return m, "", err
	}
	turn, err := c.manifests.parsing.Acquire(ctx, c.caller.Source, info.Size, nil)
	if err != nil {
		return m, "", err
	}
	defer turn.Release()

	return inspect.DecodeManifest(body), info.MediaType, nil
}

// readSignatures returns the signatures for a subject in the last layers of a manifest, where cosign adds new ones.
// whole reports whether another check would find no more.
func (c *check) readSignatures(
	ctx context.Context, manifest, subject digest.Digest,
) (found []signature.Signature, whole bool, failed error) {
	if c.reads++; c.reads > maxReads {
		return nil, false, nil
	}
	m, _, err := c.readManifest(ctx, manifest)
	if err != nil {
		return nil, false, ignoreUnknown(err)
	}
	whole = true
	for i, l := range slices.Backward(m.Layers[max(len(m.Layers)-MaxSignatures, 0):]) {
		foreign := strings.Contains(l.MediaType, ".foreign.") || strings.Contains(l.MediaType, ".nondistributable.")
		if l.Size > signature.MaxSize || foreign || len(l.URLs) > 0 { // the repository need not have such a layer
			continue
		}
		if i > 0 { // the first layer was counted with its manifest
			c.reads++
		}
		if c.reads > maxReads {
			return found, false, failed
		}
		layer, err := c.readBlob(ctx, l.Digest)
		whole, failed = whole && err == nil, cmp.Or(failed, ignoreUnknown(err))
		found = append(found, signature.Read(subject, layer, l.Annotations)...)
	}
	return found, whole, failed
}

func ignoreUnknown(err error) error {
	if IsUnknown(err) {
		return nil
	}
	return err
}

// readBlob returns a blob of at most the size of a signature, or fsm.ErrBlobUnknown.
func (c *check) readBlob(ctx context.Context, d digest.Digest) ([]byte, error) {
	r, err := c.openBlob(ctx, d, signature.MaxSize)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	data, err := io.ReadAll(r)
	if err == nil && d.Algorithm().FromBytes(data) != d {
		err = errors.New("its file is damaged")
	}
	if err != nil {
		return nil, unreadable(d, err)
	}
	return data, nil
}

// openBlob opens a blob of at most limit bytes, or returns fsm.ErrBlobUnknown.
func (c *check) openBlob(ctx context.Context, d digest.Digest, limit int64) (*blobsync.Reader, error) {
	b, err := c.state.Blob(c.repo, d)
	if IsUnknown(err) && c.upstream != nil {
		b, err = c.upstream.FetchBlob(ctx, d, limit)
	}
	if err != nil {
		return nil, err
	}
	if b.Size > limit {
		return nil, fsm.ErrBlobUnknown
	}
	r, err := c.sync.Open(ctx, b, false)
	if err != nil {
		return nil, unreadable(d, err)
	}
	return r, nil
}

func unreadable(d digest.Digest, err error) error {
	reason := fmt.Sprintf("the check of signatures can't read the layer %s now; try again", d)
	return &model.UnavailableError{Reason: reason, Err: err}
}
