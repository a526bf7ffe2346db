package admin

import (
	"context"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
)

// signers serves the calls that manage signers and verify the signatures of images.
type signers struct {
	state  *fsm.State
	images *images.Images
}

func (ss signers) routes() []route {
	return []route{
		callRoute(client.ListSigners, latest(get(ss.list))),
		callRoute(client.AddSigner, latest(saveSigner(ss.images.Signers.Add))),
		callRoute(client.SetSigner, latest(saveSigner(ss.images.Signers.Replace))),
		callRoute(client.RemoveSigner, latest(ss.remove)),
		callRoute(client.Verify, latest(ss.verify)),
	}
}

func (ss signers) list(context.Context) ([]client.Signer, error) {
	all, err := ss.images.Signers.List()
	return convertAll(all, clientSigner), err
}

func clientSigner(signer images.Signer) client.Signer {
	return client.Signer{
		Name:         signer.Name,
		Keys:         toStrings(signer.Keys),
		Fingerprints: signer.Fingerprints,
		Policies:     signer.Policies,
	}
}

// saveSigner returns a handler that validates a signer, and passes it to save.
func saveSigner(
	save func(context.Context, images.Caller, images.Signer) (images.SavedSigner, error),
) handler[client.Signer, client.Signer] {
	return func(ctx context.Context, s *access.Session, in client.Signer) (client.Signer, error) {
		signer, err := images.ParseSigner(in.Name, in.Keys)
		if err != nil {
			return client.Signer{}, err
		}
		s.Request.Object.Target += " " + strings.Join(signer.Fingerprints, ",")

		saved, err := save(ctx, s.Who(), signer)
		if err != nil {
			return client.Signer{}, err
		}

		for _, other := range saved.SharesKeyWith {
			s.Request.Warn(other + " has the same key, so one signature counts for both signers")
		}
		return clientSigner(saved.Signer), nil
	}
}

func (ss signers) remove(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	return client.None{}, ss.images.Signers.Remove(ctx, s.Who(), in.Name)
}

func (ss signers) verify(ctx context.Context, s *access.Session, in client.ImageRequest) (client.Verification, error) {
	d, err := ss.resolve(s, in)
	if err != nil {
		return client.Verification{}, err
	}

	repo := fsm.Repo(in.Repository)
	rule, err := ss.state.SignerRule(repo)
	if err != nil {
		return client.Verification{}, err
	}

	verdict, err := ss.images.Signatures.Verify(ctx, repo, d)
	return clientVerification(d, verdict, rule), err
}

// resolve returns the digest of the manifest that a request names.
func (ss signers) resolve(s *access.Session, in client.ImageRequest) (digest.Digest, error) {
	catalog := ss.images.Catalog
	repo := fsm.Repo(in.Repository)
	if in.Digest == "" {
		return catalog.Lookup(images.Reference{Repo: repo, Tag: fsm.Tag(in.Tag)})
	}

	d, err := expandDigest(catalog, s, repo, in.Digest)
	if err != nil {
		return "", err
	}
	return catalog.Lookup(images.Reference{Repo: repo, Digest: d})
}

func clientVerification(d digest.Digest, verdict images.Verdict, rule fsm.SignerRule) client.Verification {
	return client.Verification{
		Digest:     d.String(),
		Signers:    toStrings(verdict.Signers),
		UnknownKey: verdict.UnknownKey,
		Missing:    verdict.Missing(rule),
		Policy:     rule.Pattern,
	}
}
