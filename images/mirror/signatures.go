package mirror

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/images/signature"
	"pier/internal/model"
)

// signatureSource implements images.Upstream. It remembers the upstream's answers as pulls do, so refused clients that
// try again cause no further requests.
type signatureSource struct{ *Repository }

// FetchSignatures also fetches the signatures of the newest index that lists the manifest.
func (s signatureSource) FetchSignatures(ctx context.Context, d digest.Digest) error {
	err := s.fetchSignaturesOf(ctx, d)
	if index, _ := s.m.cfg.State.NewestParent(s.name, d); index != "" && err == nil {
		return s.fetchSignaturesOf(ctx, index)
	}
	return err
}

func (s signatureSource) fetchSignaturesOf(ctx context.Context, d digest.Digest) (failed error) {
	if tag, err := fsm.ParseTag(string(images.SignatureTag(d))); err == nil { // a sha512 is too long for a tag
		current, _ := s.m.cfg.State.ResolveTag(s.name, tag)
		if a := s.resolveInCluster(ctx, resolveRequest{Repo: s.name, Tag: tag, Fetch: true}, current); a.Failure != nil {
			failed = a.Failure
		}
	}
	all, err := s.Referrers(ctx, d)
	left := images.MaxSignatures
	for _, r := range all {
		if r.ArtifactType != signature.BundleType || signature.IsAttestation(r.Annotations) || left == 0 {
			continue
		}
		left--
		if _, err := s.m.cfg.State.StatManifest(s.name, r.Digest); err == nil {
			continue
		}
		if a := s.resolveInCluster(ctx, resolveRequest{Repo: s.name, Digest: r.Digest, Fetch: true}, ""); a.Failure != nil {
			failed = a.Failure
		}
	}
	return errors.Join(failed, err)
}

// FetchBlob is part of images.Upstream.
func (s signatureSource) FetchBlob(ctx context.Context, d digest.Digest, limit int64) (model.Blob, error) {
	b, err := s.statRemote(ctx, d)
	if err == remote.ErrNotFound || err == nil && b.Size > limit {
		return b, fsm.ErrBlobUnknown
	}
	if err == nil {
		b, _, err = s.fetchBlob(ctx, d)
	}
	return b, err
}
