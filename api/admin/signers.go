package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
)

// signers serves the calls that manage signers and verify the signatures of images.
type signers struct {
	state  *fsm.State
	images *images.Images
}

func (ss signers) routes() []route {
	return []route{
		callRoute(client.ListSigners, latest(ss.list)),
		callRoute(client.AddSigner, latest(ss.put(true))),
		callRoute(client.SetSigner, latest(ss.put(false))),
		callRoute(client.RemoveSigner, latest(ss.remove)),
		callRoute(client.Verify, latest(ss.verify)),
	}
}

// list returns the signers that the caller manages. Owners also get the administrators' signers, because their policies
// may require those.
func (ss signers) list(_ context.Context, s *httpguard.Session, _ client.None) ([]client.Signer, error) {
	all, err := ss.images.Signers.List()
	if err != nil {
		return nil, err
	}

	isOnlyOwner := !s.IsAdmin() && len(s.Namespaces()) > 0
	isHidden := func(policy string) bool { return isOnlyOwner && !s.Manages(policy) }

	visible := []client.Signer{}
	for _, signer := range all {
		if isOnlyOwner && signer.Namespace() != "" && !s.Owns(signer.Namespace()) {
			continue
		}

		signer.Policies = slices.DeleteFunc(signer.Policies, isHidden)
		visible = append(visible, clientSigner(signer))
	}
	return visible, nil
}

func clientSigner(signer images.Signer) client.Signer {
	return client.Signer{
		Name:         signer.Name,
		Namespace:    string(signer.Namespace()),
		Keys:         toStrings(signer.Keys),
		Fingerprints: signer.Fingerprints,
		Policies:     signer.Policies,
	}
}

// actOnSigner returns the full name of the signer that a request means, and requires that the caller manages it. The
// name alone determines the namespace, so a concurrent change can't give the signer another owner.
func actOnSigner(s *httpguard.Session, requested, name string) (string, error) {
	named, _ := images.SplitSignerName(name)

	namespace, err := s.ChooseNamespace(cmp.Or(requested, string(named)))
	if err != nil {
		return "", err
	}
	if strings.Contains(name, "/") && (named == "" || named != namespace) {
		return "", model.Blame("name",
			invalidf("the signer's name doesn't match its namespace; give the name without a slash"))
	}

	return images.FullSignerName(namespace, name), nil
}

// put returns a handler that adds a signer if isNew is true, and replaces the keys of an existing signer otherwise.
func (ss signers) put(isNew bool) handler[client.Signer, client.Signer] {
	return func(ctx context.Context, s *httpguard.Session, in client.Signer) (client.Signer, error) {
		name, err := actOnSigner(s, in.Namespace, in.Name)
		if err != nil {
			return client.Signer{}, err
		}

		signer, err := images.ParseSigner(name, in.Keys)
		if err != nil {
			return client.Signer{}, err
		}
		s.Request.Object.Target += " " + strings.Join(signer.Fingerprints, ",")

		team, err := accounts.TeamOf(ctx, s, signer.Namespace())
		if err != nil {
			return client.Signer{}, err
		}

		var saved images.SavedSigner
		if isNew {
			saved, err = ss.images.Signers.Add(ctx, s.Who(), team, signer)
		} else {
			saved, err = ss.images.Signers.Replace(ctx, s.Who(), signer)
		}
		if err != nil {
			return client.Signer{}, err
		}

		for _, other := range saved.SharesKeyWith {
			s.Warn(other + " has the same key, so one signature counts for both signers")
		}
		if isNew && len(saved.Signer.Policies) == 0 {
			const step = "no policy requires this signer yet; add one with `pier policy set PATTERN --signers %s`"
			nameMissingStep(s, fmt.Sprintf(step, name))
		}
		return clientSigner(saved.Signer), nil
	}
}

func (ss signers) remove(ctx context.Context, s *httpguard.Session, in client.NameRequest) (client.None, error) {
	name, err := actOnSigner(s, "", in.Name)
	if err != nil {
		return client.None{}, err
	}
	return client.None{}, ss.images.Signers.Remove(ctx, s.Who(), name)
}

func (ss signers) verify(
	ctx context.Context, s *httpguard.Session, in client.ImageRequest,
) (client.Verification, error) {
	d, err := resolveImage(ss.images.Catalog, s, in)
	if err != nil {
		return client.Verification{}, err
	}

	repo := oci.Repo(in.Repository)
	rule, err := ss.state.SignerRule(repo)
	if err != nil {
		return client.Verification{}, err
	}

	verdict, err := ss.images.Signatures.Verify(ctx, repo, d)
	return clientVerification(d, verdict, rule), err
}

func clientVerification(d digest.Digest, verdict images.Verdict, rule fsm.SignerRule) client.Verification {
	return client.Verification{
		Digest:      d.String(),
		Signers:     toStrings(verdict.Signers),
		UnknownKey:  verdict.UnknownKey,
		NotVerified: verdict.NotVerified,
		Missing:     verdict.Missing(rule),
		Policy:      rule.Pattern,
	}
}
