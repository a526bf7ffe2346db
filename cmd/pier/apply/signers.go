package apply

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
	"pier/images"
	"pier/internal/pattern"
)

func signerName(s client.Signer) string {
	return images.FullSignerName(pattern.Namespace(s.Namespace), s.Name)
}

// signers plans the changes to signers. It refuses to prune a signer that a policy will still require.
func (p *planner) signers() changes {
	policies := remaining(p, p.file.Policies, p.current.Policies, policyPattern)

	return section[client.Signer]{
		kind:     "signer",
		want:     p.file.Signers,
		have:     p.current.Signers,
		limit:    images.MaxSigners,
		name:     signerName,
		isExempt: func(s client.Signer) bool { return strings.Contains(signerName(s), "/") },
		put:      p.putSigner,
		remove: func(c *Change, s client.Signer) error {
			for _, pattern := range s.Policies {
				if slices.Contains(policies[pattern].Signers, s.Name) {
					return fmt.Errorf("the signer can't be pruned, because the policy for %s uses it", pattern)
				}
				c.stage = stageCleanUp
			}

			queue(p, c, client.RemoveSigner, client.NameRequest{Name: s.Name})
			return nil
		},
	}.plan(p)
}

// putSigner plans the creation of a signer, or the replacement of its keys if old isn't nil.
func (p *planner) putSigner(c *Change, old *client.Signer, s client.Signer) error {
	signer, err := images.ParseSigner(signerName(s), s.Keys)
	if err != nil {
		return err
	}
	if s.Namespace != "" && s.Namespace != string(signer.Namespace()) {
		return fmt.Errorf("the name doesn't match the namespace %.80q; give the name without a slash", s.Namespace)
	}

	s.Name = signer.Name
	s.Namespace = string(signer.Namespace())
	s.Keys = signer.Keys

	// A new signer allows nothing by itself.
	if old == nil {
		queue(p, c, client.AddSigner, s)
		return nil
	}

	compare(c, old, s)
	queue(p, c, client.SetSigner, s)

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

	queue(p, c.addInterim(), client.SetSigner, client.Signer{Name: s.Name, Keys: kept})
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
