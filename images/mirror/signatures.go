package mirror

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/remote"
	"pier/images/signature"
	"pier/internal/model"
	"pier/internal/oci"
)

// signatureSource implements images.Upstream, through which the signature check fetches signatures. It shares its
// requests and cached responses with pulls.
type signatureSource struct{ *Repository }

// FetchSignatures stores the signatures of a manifest, and those of its current indexes.
func (s signatureSource) FetchSignatures(ctx context.Context, d digest.Digest) error {
	err := s.fetchSignaturesOf(ctx, d)

	for _, index := range s.currentIndexes(d) {
		err = errors.Join(err, s.fetchSignaturesOf(ctx, index))
	}
	return err
}

// fetchSignaturesOf stores the manifest under an image's signature tag, and the signature bundles among its referrers.
// It continues after a failure, since any one signature may be enough.
func (s signatureSource) fetchSignaturesOf(ctx context.Context, d digest.Digest) error {
	var lastFailure error
	fetch := func(request resolveRequest, current digest.Digest) {
		if result := s.resolveInCluster(ctx, request, current); result.Failure != nil {
			lastFailure = result.Failure
		}
	}

	// An image with a SHA-512 digest has no signature tag, because the tag would be too long.
	if tag, err := oci.ParseTag(string(images.SignatureTag(d))); err == nil {
		current, _ := s.m.cfg.State.ResolveTag(s.name, tag)
		fetch(resolveRequest{Repo: s.name, Tag: tag, Fetch: true}, current)
		s.prefetchConfig(ctx, tag)
	}

	referrers, listErr := s.remoteReferrers(ctx, d, remote.LongTimeout, false)
	for _, bundle := range signatureBundles(referrers) {
		if _, err := s.m.cfg.State.StatManifest(s.name, bundle); err != nil {
			fetch(resolveRequest{Repo: s.name, Digest: bundle, Fetch: true}, "")
		}
	}

	return errors.Join(lastFailure, listErr)
}

// prefetchConfig stores the configuration of a tagged signature. The signature policy reads it before it serves the
// signature, which must also work during an outage of the upstream. Failures are ignored, because verifying the image
// doesn't need the configuration, and the first pull of the signature tries again.
func (s signatureSource) prefetchConfig(ctx context.Context, tag oci.Tag) {
	state := s.m.cfg.State
	d, err := state.ResolveTag(s.name, tag)
	if err != nil {
		return
	}

	manifest, err := state.Manifest(s.name, d)
	if err != nil {
		return
	}

	decoded, err := inspect.DecodeManifest(manifest.Body)
	if err != nil {
		return
	}

	config := decoded.Config.Digest
	if _, err := state.Blob(s.name, config); err != nil && config.Validate() == nil {
		_, _ = s.FetchBlob(ctx, config, signature.MaxSize)
	}
}

// signatureBundles returns the digests of up to images.MaxSignatures referrers that may be signatures. The stored
// manifests decide whether they are.
//
// Under a fallback tag, cosign long listed its bundles with the type of their configuration (sigstore/cosign issue
// 4641). Entries without a real type therefore count too, but come last, so that they can't displace the others.
func signatureBundles(referrers []oci.Descriptor) []digest.Digest {
	var typed, untyped []digest.Digest
	for _, referrer := range referrers {
		switch {
		case signature.IsAttestation(referrer.Annotations):
		case slices.Contains(signature.ArtifactTypes, referrer.ArtifactType):
			typed = append(typed, referrer.Digest)
		case referrer.ArtifactType == "" || referrer.ArtifactType == v1.MediaTypeEmptyJSON:
			untyped = append(untyped, referrer.Digest)
		}
	}

	bundles := slices.Concat(typed, untyped)
	return bundles[:min(len(bundles), images.MaxSignatures)]
}

// FetchBlob stores a blob of a signature. It returns fsm.ErrBlobUnknown if the upstream lacks the blob, or if the blob
// is larger than limit bytes.
func (s signatureSource) FetchBlob(ctx context.Context, d digest.Digest, limit int64) (model.Blob, error) {
	b, err := s.statRemote(ctx, d)
	switch {
	case errors.Is(err, remote.ErrNotFound):
		return b, fsm.ErrBlobUnknown
	case err != nil:
		return b, err
	case b.Size > limit:
		return b, fsm.ErrBlobUnknown
	}

	b, _, err = s.fetchBlob(ctx, d)
	return b, err
}
