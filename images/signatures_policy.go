package images

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/oci"
)

// UnsignedError means that an image lacks signatures that a policy requires.
type UnsignedError struct {
	Image   Reference
	Missing []string // the names of the signers whose signatures are missing
	Policy  string   // the repository pattern of the policy
	// Tagging is true if the request tried to point Image.Tag at the image, and false if it tried to pull the image.
	Tagging bool

	imposed bool // whether the administrators require one of the missing signatures
}

func (e *UnsignedError) Error() string {
	name := e.Image.String()
	signers := strings.Join(e.Missing, " and ")

	if e.Tagging {
		return fmt.Sprintf("%s may only point at an image that is signed by %s (policy %s); push the image by digest "+
			"or to another tag, sign it, then tag it", name, signers, e.Policy)
	}
	return fmt.Sprintf("%s is not signed by %s (policy %s); sign it with `cosign sign`", name, signers, e.Policy)
}

// Refused returns how many manifest pulls this node has rejected with an *UnsignedError since it started.
func (s *Signatures) Refused() int64 { return s.refused.Load() }

// admit enforces the signature policy on a pull of the manifest d, which the caller has requested as ref. A caller that
// may push, or that is scanning, gets a warning instead of an error.
func (s *Signatures) admit(
	ctx context.Context, caller propose.Caller, ref Reference, d digest.Digest, upstream Upstream,
) (warning *UnsignedError, err error) {
	unsigned, err := s.newCheck(caller, ref.Repo, upstream).evaluatePull(ctx, ref, d)
	if unsigned == nil {
		return nil, err
	}

	// The upstream may have signatures that haven't been mirrored yet.
	var upstreamErr error
	if upstream != nil {
		upstreamErr = upstream.FetchSignatures(ctx, d)
	}

	// Catch up before rejecting the pull, because the image may have just been signed through another node.
	onlyWarns := caller.Permissions.MayReadUnsigned(ref.Repo, caller.Scans(ref.Repo), unsigned.imposed)
	if !onlyWarns {
		if _, err := s.log.Wait(ctx, caller, propose.Latest); err != nil {
			return nil, err
		}
	}

	mayHaveNewSignatures := upstream != nil || !onlyWarns
	if mayHaveNewSignatures {
		unsigned, err = s.newCheck(caller, ref.Repo, upstream).evaluatePull(ctx, ref, d)
	}

	switch {
	case unsigned == nil:
		return nil, err
	case onlyWarns:
		return unsigned, nil
	case err != nil:
		return nil, err
	case upstreamErr != nil:
		return nil, upstreamErr
	}

	s.refused.Add(1)
	return nil, unsigned
}

// MissingForPull returns the signers whose missing signatures make a policy block the pull of image.Digest, or nil if
// the image isn't blocked. image.Tag is empty for a pull by digest. MissingForPull uses only the local state, and fails
// if content that might allow the pull can't be read now.
func (s *Signatures) MissingForPull(ctx context.Context, image Reference) ([]string, error) {
	c := s.newCheck(propose.Internal("a check of signatures"), image.Repo, nil)

	unsigned, err := c.evaluatePull(ctx, image, image.Digest)
	if err != nil || unsigned == nil {
		return nil, err
	}
	return unsigned.Missing, nil
}

// evaluatePull checks a pull against the local state, and returns an *UnsignedError if the policy forbids it. If an
// error is returned as well, the result is uncertain, because content that might allow the pull couldn't be read.
func (c *check) evaluatePull(ctx context.Context, ref Reference, d digest.Digest) (*UnsignedError, error) {
	rule, err := c.state.SignerRule(ref.Repo)
	if err != nil {
		return nil, err
	}
	if len(rule.Signers) == 0 {
		return nil, nil
	}

	missing, readErr := c.missingSigners(ctx, d, rule)
	if len(missing) == 0 {
		return nil, nil
	}

	mayBeAttachment := ref.Tag == "" || inspect.IsAttachmentTag(ref.Tag)
	if mayBeAttachment {
		isExempt, err := c.isAttachment(ctx, d)
		if isExempt {
			return nil, nil
		}
		if readErr == nil {
			readErr = err
		}
	}

	imposed := slices.ContainsFunc(missing, func(signer string) bool { return slices.Contains(rule.Imposed, signer) })
	return &UnsignedError{Image: ref, Missing: missing, Policy: rule.Pattern, imposed: imposed}, readErr
}

// missingSigners returns the signers that the rule requires but that haven't signed the manifest d. A signer counts as
// missing if it doesn't exist, or if an error prevents its signature from being verified.
func (c *check) missingSigners(ctx context.Context, d digest.Digest, rule fsm.SignerRule) ([]string, error) {
	var signers []fsm.Document
	for _, name := range rule.Signers {
		signer, found, err := c.state.Document(fsm.KindSigner, name)
		if err != nil {
			return rule.Signers, err
		}
		if found {
			signers = append(signers, signer)
		}
	}

	verdict, err := c.verify(ctx, d, signers, true)
	return verdict.Missing(rule), err
}

// CheckTags returns an *UnsignedError if a policy reserves one of the tags for signed images, and the manifest d lacks
// a required signature. The manifest need not be stored yet. CheckTags returns model.ErrUnavailable if a signature may
// exist but can't be read now.
func (s *Signatures) CheckTags(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest, tags []oci.Tag,
) error {
	if len(tags) == 0 {
		return nil
	}
	if err := s.evaluateTags(ctx, caller, repo, d, tags); err == nil {
		return nil
	}

	// Catch up before rejecting the tags, because the image may have just been signed through another node.
	if err := s.log.WaitLatest(ctx, caller); err != nil {
		return err
	}
	return s.evaluateTags(ctx, caller, repo, d, tags)
}

// evaluateTags is like CheckTags, but uses the local state without catching up.
func (s *Signatures) evaluateTags(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest, tags []oci.Tag,
) error {
	rule, err := s.state.SignerRule(repo)
	if err != nil {
		return err
	}

	protected := slices.IndexFunc(tags, rule.Protects)
	if protected < 0 {
		return nil
	}

	image := Reference{Repo: repo, Tag: tags[protected], Digest: d}
	return s.newCheck(caller, repo, nil).requireSigned(ctx, image, rule)
}

// requireSigned returns the *UnsignedError for setting image.Tag, unless all signers of the rule have signed
// image.Digest.
func (c *check) requireSigned(ctx context.Context, image Reference, rule fsm.SignerRule) error {
	missing, err := c.missingSigners(ctx, image.Digest, rule)
	if len(missing) == 0 {
		return nil
	}
	if err != nil {
		return err
	}

	return &UnsignedError{Image: image, Missing: missing, Policy: rule.Pattern, Tagging: true}
}

// checkAllTags checks the tags of a repository against the rule that applies to its new name.
func (s *Signatures) checkAllTags(
	ctx context.Context, caller propose.Caller, repo, newName oci.Repo, rule fsm.SignerRule,
) error {
	var protected []fsm.TagAt
	err := s.state.EachTag(repo, func(tag fsm.TagAt) {
		if rule.Protects(tag.Tag) {
			protected = append(protected, tag)
		}
	})
	if err != nil {
		return err
	}

	for _, tag := range protected {
		image := Reference{Repo: newName, Tag: tag.Tag, Digest: tag.Digest}
		if err := s.newCheck(caller, repo, nil).requireSigned(ctx, image, rule); err != nil {
			return err
		}
	}
	return nil
}

// Fetch gets the signatures that a policy requires for image.Digest from an upstream, so that the image can later be
// verified without the upstream. It returns an *UnsignedError if the upstream lacks them, and the upstream's error if
// they may exist but can't be fetched now.
func (s *Signatures) Fetch(ctx context.Context, caller propose.Caller, image Reference, upstream Upstream) error {
	rule, err := s.state.SignerRule(image.Repo)
	if err != nil || len(rule.Signers) == 0 {
		return err
	}

	verify := func() error { return s.newCheck(caller, image.Repo, upstream).requireSigned(ctx, image, rule) }
	if verify() == nil {
		return nil
	}

	upstreamErr := upstream.FetchSignatures(ctx, image.Digest)

	// Another node may have stored the signatures on behalf of this one.
	if err := s.log.WaitLatest(ctx, caller); err != nil {
		return err
	}

	err = verify()
	if err != nil && upstreamErr != nil {
		return upstreamErr
	}
	return err
}
