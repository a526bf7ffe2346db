package apply

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"

	"pier/api/client"
	"pier/images"
)

func (p *planner) signerName(s client.Signer) string {
	return images.FullSignerName(p.Namespace, s.Name)
}

// signers plans the changes to signers. It refuses to prune a signer that a policy will still require.
func (p *planner) signers() changes {
	policies := p.remaining(p.file.Policies, p.current.Policies, policyPattern)

	return section[client.Signer]{
		kind:  "signer",
		want:  p.file.Signers,
		have:  p.current.Signers,
		limit: p.limitFor(images.MaxSigners, images.MaxPerTeam),
		name:  p.signerName,
		put:   p.putSigner,
		remove: func(c *Change, s client.Signer) error {
			for _, policy := range p.current.others.Policies {
				if slices.Contains(policy.Signers, s.Name) {
					return fmt.Errorf("the signer can't be pruned, because the policy for %s uses it", policy.Label())
				}
			}

			for _, pattern := range s.Policies {
				if slices.Contains(policies[pattern].Signers, s.Name) {
					return fmt.Errorf("the signer can't be pruned, because the policy for %s uses it", pattern)
				}
				c.stage = stageCleanUp
			}

			p.queue(c, client.RemoveSigner, client.NameRequest{Name: s.Name})
			return nil
		},
	}.plan(p)
}

// resolveSigners replaces the short names of the namespace's signers in the file's policies with their full names, as
// the cluster does. A policy that already requires an administrators' signer with the same short name keeps that one.
func (p *planner) resolveSigners() {
	known := p.remaining(nil, slices.Concat(p.current.Signers, p.file.Signers), p.signerName)
	stored := p.remaining(nil, p.current.Policies, policyPattern)

	p.file.Policies = slices.Clone(p.file.Policies)
	for i := range p.file.Policies {
		policy := &p.file.Policies[i]
		policy.Signers = slices.Clone(policy.Signers)

		for j, name := range policy.Signers {
			fullName := images.FullSignerName(p.Namespace, name)
			if _, isOwn := known[fullName]; isOwn && !slices.Contains(stored[policy.Pattern].Signers, name) {
				policy.Signers[j] = fullName
			}
		}
	}
}

// usableSigners returns the signers that the file's policies can require once it is applied, keyed by full name.
func (p *planner) usableSigners() map[string]client.Signer {
	usable := p.remaining(p.file.Signers, p.current.Signers, p.signerName)
	for _, signer := range p.current.others.Signers {
		if signer.Namespace == "" {
			usable[signer.Name] = signer
		}
	}

	return usable
}

// putSigner plans the creation of a signer, or the replacement of its keys if old isn't nil.
func (p *planner) putSigner(c *Change, old *client.Signer, s client.Signer) error {
	signer, err := images.ParseSigner(p.signerName(s), s.Keys)
	if err != nil {
		return err
	}
	if signer.Namespace() != p.Namespace {
		return fmt.Errorf("the signer belongs in the file of the namespace %s; give a name without a slash",
			signer.Namespace())
	}

	s.Name = signer.Name
	s.Namespace = string(signer.Namespace())
	s.Keys = signer.Keys

	// A new signer allows nothing by itself.
	if old == nil {
		p.queue(c, client.AddSigner, s)
		return nil
	}

	c.compare(old, s)
	p.queue(c, client.SetSigner, s)

	c.dropsKeys = len(missing(old.Keys, s.Keys)) > 0
	c.stage = stageOf(c.dropsKeys, len(missing(s.Keys, old.Keys)) > 0)
	if c.stage != stageSwitch {
		return nil
	}

	kept := intersection(old.Keys, s.Keys)
	if len(kept) == 0 {
		key, err := unusableKey()
		if err != nil {
			return err
		}
		kept = []string{key}
	}

	p.queue(c.addInterim(), client.SetSigner, client.Signer{Name: s.Name, Namespace: s.Namespace, Keys: kept})
	return nil
}

// unusableKey returns a PEM public key whose private key is discarded. It stands in for an empty list of keys, which a
// signer can't have.
func unusableKey() (string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}

	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return "", err
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})), nil
}
