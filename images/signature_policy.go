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
)

// UnsignedError says that a policy demands signatures that an image lacks.
type UnsignedError struct {
	Image   Reference
	Missing []string // signers
	Policy  string   // its pattern
	// Tagging says that Image.Tag was to be pointed at the image. Otherwise the image was to be pulled.
	Tagging bool
}

func (e *UnsignedError) Error() string {
	name, signers := e.Image.String(), strings.Join(e.Missing, " and ")
	if e.Tagging {
		return fmt.Sprintf("%s may only point at an image that is signed by %s (policy %s); push the image by digest "+
			"or to another tag, sign it, then tag it", name, signers, e.Policy)
	}
	return fmt.Sprintf("%s is not signed by %s (policy %s); sign it with `cosign sign`", name, signers, e.Policy)
}

// Refused counts the requests for manifests that this node has refused with an *UnsignedError.
func (s *Signatures) Refused() int64 { return s.refused.Load() }

// admit decides about a pull of the manifest d, which the caller has named with ref. A caller that may push gets an
// unsigned image with a warning: cosign reads an image before it signs it.
func (s *Signatures) admit(
	ctx context.Context, caller Caller, ref Reference, d digest.Digest, upstream Upstream,
) (warning *UnsignedError, err error) {
	unsigned, err := s.newCheck(caller, ref.Repo, upstream).evaluatePull(ctx, ref, d)
	if unsigned == nil {
		return nil, err
	}
	var unasked error
	if upstream != nil {
		unasked = upstream.FetchSignatures(ctx, d)
	}
	mayPush := caller.Rights.MayPush(ref.Repo)
	if !mayPush { // the image may just have been signed through another node
		if _, err := s.log.Wait(ctx, caller, Latest); err != nil {
			return nil, err
		}
	}
	if !mayPush || upstream != nil {
		unsigned, err = s.newCheck(caller, ref.Repo, upstream).evaluatePull(ctx, ref, d)
	}
	switch {
	case unsigned == nil:
		return nil, err
	case mayPush:
		return unsigned, nil
	case err != nil || unasked != nil:
		return nil, cmp.Or(err, unasked)
	}
	s.refused.Add(1)
	return nil, unsigned
}

// evaluatePull returns why the local state doesn't allow a pull, or nil. If it returns an error too, it could not read
// all that might allow the pull.
func (c *check) evaluatePull(ctx context.Context, ref Reference, d digest.Digest) (*UnsignedError, error) {
	rule, err := c.state.SignerRule(ref.Repo)
	if err != nil || len(rule.Signers) == 0 {
		return nil, err
	}
	missing, err := c.missingSigners(ctx, d, rule)
	if len(missing) == 0 {
		return nil, nil
	}
	if inspect.IsAttachmentTag(ref.Tag) || ref.Tag == "" {
		attached, failed := c.isAttachment(ctx, d)
		if attached {
			return nil, nil
		}
		err = cmp.Or(err, failed)
	}
	return &UnsignedError{Image: ref, Missing: missing, Policy: rule.Pattern}, err
}

// missingSigners returns the signers of a rule that have not signed a manifest. A signer that doesn't exist is one of
// them.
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
	v, err := c.verify(ctx, d, signers, true)
	return v.Missing(rule), err
}

// CheckTags returns an *UnsignedError if a policy forbids pointing one of the tags at the manifest d. The repository
// need not have the manifest.
func (s *Signatures) CheckTags(ctx context.Context, caller Caller, repo fsm.Repo, d digest.Digest, tags []fsm.Tag) error {
	judge := func() error {
		rule, err := s.state.SignerRule(repo)
		i := slices.IndexFunc(tags, rule.Protects)
		if err != nil || i < 0 {
			return err
		}
		missing, err := s.newCheck(caller, repo, nil).missingSigners(ctx, d, rule)
		if len(missing) == 0 {
			return nil
		}
		ref := Reference{Repo: repo, Tag: tags[i], Digest: d}
		return cmp.Or[error](err, &UnsignedError{Image: ref, Missing: missing, Policy: rule.Pattern, Tagging: true})
	}
	if len(tags) == 0 || judge() == nil {
		return nil
	}
	if err := s.log.waitLatest(ctx, caller); err != nil {
		return err
	}
	return judge()
}
