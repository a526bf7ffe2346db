package images

import (
	"cmp"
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

	stored    oci.Repo // where the image is now, which differs from Image.Repo during a rename
	imposed   bool     // whether the administrators require one of the missing signatures
	tooCostly bool     // whether the check has exceeded its budget
	// isAttached reports that the manifest claims to be an attachment, but isn't proven to be a document.
	isAttached bool
}

func (e *UnsignedError) Error() string {
	signers := strings.Join(e.Missing, " and ")

	advice := fmt.Sprintf("sign it with `cosign sign REGISTRY/%s@%s`", e.stored, e.Image.Digest)
	if e.tooCostly {
		advice = "its attachments are too large to inspect, so delete those that it doesn't need, and " + advice
	}
	if e.isAttached {
		advice = "only JSON, plain text and COSE signatures may be attached without a signature of their own, so " +
			"archives, SOCI v1 indexes and other binary attachments need one; " + advice
	}

	if e.Tagging {
		return fmt.Sprintf("%s may only point at an image that is signed by %s (policy %s); %s, then try again",
			e.Image, signers, e.Policy, advice)
	}
	return fmt.Sprintf("%s is not signed by %s (policy %s); %s", e.Image, signers, e.Policy, advice)
}

// unsigned returns the error for an image that lacks some of the signatures that a rule requires.
func (c *check) unsigned(image Reference, missing []string, rule fsm.SignerRule) *UnsignedError {
	return &UnsignedError{
		Image:     image,
		Missing:   missing,
		Policy:    rule.Pattern,
		stored:    c.repo,
		imposed:   slices.ContainsFunc(missing, func(signer string) bool { return slices.Contains(rule.Imposed, signer) }),
		tooCostly: c.inspection.IsExceeded(),
	}
}

// Refused returns how many manifest pulls this node has rejected with an *UnsignedError since it started.
func (s *Signatures) Refused() int64 { return s.refused.Load() }

// admit enforces the signature policy on a pull of ref.Digest, which may have been requested by ref.Tag. A caller that
// may push, or that is scanning, gets a warning instead of an error, unless it is a container runtime.
func (s *Signatures) admit(
	ctx context.Context, caller propose.Caller, ref Reference, upstream Upstream,
) (warning *UnsignedError, err error) {
	c := s.newCheck(ctx, caller, ref.Repo, upstream)
	unsigned, err := c.evaluatePull(ctx, ref)
	if unsigned == nil {
		return nil, err
	}

	// The upstream may have signatures that haven't been mirrored yet.
	var upstreamErr error
	if upstream != nil {
		upstreamErr = upstream.FetchSignatures(ctx, ref.Digest)
	}

	// Catch up before rejecting the pull, because the image may have just been signed through another node.
	isExempt := caller.Permissions.MayReadUnsigned(ref.Repo, caller.Scans(ref.Repo), unsigned.imposed)
	onlyWarns := isExempt && !caller.IsRuntime
	if !onlyWarns {
		if _, err := s.log.Wait(ctx, caller, propose.Latest); err != nil {
			return nil, err
		}
	}

	mayHaveNewSignatures := upstream != nil || !onlyWarns
	if mayHaveNewSignatures {
		unsigned, err = c.evaluatePull(ctx, ref)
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
	c := s.newCheck(ctx, propose.Internal("a check of signatures"), image.Repo, nil)

	unsigned, err := c.evaluatePull(ctx, image)
	if err != nil || unsigned == nil {
		return nil, err
	}
	return unsigned.Missing, nil
}

// evaluatePull checks a pull against the local state, and returns an *UnsignedError if the policy forbids it. If an
// error is returned as well, the result is uncertain, because content that might allow the pull couldn't be read.
func (c *check) evaluatePull(ctx context.Context, ref Reference) (*UnsignedError, error) {
	rule, err := c.state.SignerRule(ref.Repo)
	if err != nil {
		return nil, err
	}
	if len(rule.Signers) == 0 {
		return nil, nil
	}

	missing, readErr := c.missingSigners(ctx, ref.Digest, rule)
	if len(missing) == 0 {
		return nil, nil
	}

	if ref.Tag != "" && !inspect.IsDigestTag(ref.Tag) {
		return c.unsigned(ref, missing, rule), readErr
	}

	exemption, err := c.exemptionOf(ctx, ref.Digest)
	if exemption == attachedDocument {
		return nil, nil
	}

	refusal := c.unsigned(ref, missing, rule)
	refusal.isAttached = exemption == notADocument
	return refusal, cmp.Or(readErr, ignoreBudget(err))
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

// checkTags returns an *UnsignedError if an image lacks a signature that the rule requires for one of its new tags. It
// returns model.ErrUnavailable if a signature may exist but can't be read now.
func (s *Signatures) checkTags(
	ctx context.Context, caller propose.Caller, change fsm.RestoreManifest, rule fsm.SignerRule,
) error {
	c := s.newCheck(ctx, caller, change.Repo, nil)
	image := Reference{Repo: change.Repo, Digest: change.Digest}

	if i := slices.IndexFunc(change.Tags, rule.Protects); i >= 0 {
		image.Tag = change.Tags[i]
		return c.requireSigned(ctx, image, rule)
	}
	if !change.Replace || len(rule.Signers) == 0 {
		return nil
	}

	// A rollback must not block a tag. A push may, because pipelines sign an image only after they have pushed it.
	for _, image.Tag = range change.Tags {
		err := c.requireSigned(ctx, image, rule)
		if err == nil || c.mayBePulled(ctx, image.Tag) {
			return err
		}
	}
	return nil
}

// mayBePulled reports whether a tag has an image that isn't known to be blocked.
func (c *check) mayBePulled(ctx context.Context, tag oci.Tag) bool {
	d, err := c.state.ResolveTag(c.repo, tag)
	if IsUnknown(err) || inspect.IsDigestTag(tag) {
		return false
	}

	unsigned, err := c.evaluatePull(ctx, Reference{Repo: c.repo, Tag: tag, Digest: d})
	return unsigned == nil || unsigned.tooCostly || err != nil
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

	refusal := c.unsigned(image, missing, rule)
	refusal.Tagging = true
	return refusal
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
		if err := s.newCheck(ctx, caller, repo, nil).requireSigned(ctx, image, rule); err != nil {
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

	verify := func() error { return s.newCheck(ctx, caller, image.Repo, upstream).requireSigned(ctx, image, rule) }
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
