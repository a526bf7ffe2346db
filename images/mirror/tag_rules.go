package mirror

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/internal/oci"
)

// verdict says which image a mirrored tag may have now.
type verdict struct {
	// image is the upstream's image, unless its update is being delayed. It is then the image that the tag had last, or ""
	// if that is unknown.
	image digest.Digest
	// delay is how much longer the upstream's image has to wait.
	delay time.Duration
}

// judge applies the rules for following an upstream's tag, which now points at latest. Pulls by HEAD and GET and sync
// runs all ask it before they name or fetch a new image. Unless dryRun is set, judge records a pending update. It
// returns fsm.ErrTagImmutable, an *images.RequestError if the image was purged, or model.ErrUnavailable.
func (r *Repository) judge(ctx context.Context, move tagMove, latest digest.Digest, dryRun bool) (verdict, error) {
	if latest != move.from {
		// The state machine knows nothing of gates, so it would accept a tag from a node that has missed a new policy.
		if err := r.m.cfg.Images.Log.WaitLatest(ctx, r.upstream.caller()); err != nil {
			return verdict{}, err
		}

		if move.from != "" && r.isImmutable(move.tag) {
			return verdict{}, fsm.ErrTagImmutable
		}
		if err := r.checkPurgedPart(latest); err != nil {
			return verdict{}, err
		}
	}

	if dryRun {
		return verdict{image: latest}, nil
	}
	return r.m.Updates.hold(ctx, r, move, latest)
}

// isImmutable reports whether a policy makes a tag immutable. To be safe, it also returns true if the policies can't be
// read.
func (r *Repository) isImmutable(tag oci.Tag) bool {
	_, rules, err := r.m.cfg.State.PoliciesOf(r.name)
	return err != nil || rules.IsImmutable(tag)
}

// fetchSignaturesFor fetches the signatures that a policy requires, before a tag moves to an image. It fails if they
// can't be fetched now, or if the image is unsigned and the tag is reserved for signed images.
func (r *Repository) fetchSignaturesFor(ctx context.Context, move tagMove, image digest.Digest) error {
	if inspect.IsAttachmentTag(move.tag) {
		return nil
	}

	ref := images.Reference{Repo: r.name, Tag: move.tag, Digest: image}
	err := r.m.cfg.Images.Signatures.Fetch(ctx, r.upstream.caller(), ref, signatureSource{r})

	unsigned, isUnsigned := errors.AsType[*images.UnsignedError](err)
	switch {
	case !isUnsigned:
		return err
	case r.needsSignedImage(move.tag):
		return forbid("the upstream's image for %s is not signed by %s (policy %s)",
			ref, strings.Join(unsigned.Missing, " and "), unsigned.Policy)
	}
	return nil
}

// needsSignedImage reports whether a policy reserves a tag for signed images.
func (r *Repository) needsSignedImage(tag oci.Tag) bool {
	rule, _ := r.m.cfg.State.SignerRule(r.name) // If the rule can't be read, images.Gate refuses the tag.
	return tag != "" && rule.Protects(tag)
}
