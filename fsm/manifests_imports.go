package fsm

import (
	"strings"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// ImportManifest stores a manifest that comes from another registry or from an archive. It works like PutManifest, with
// the same result and errors, except for the two options.
type ImportManifest struct {
	Put PutManifest
	// Sparse accepts an index if the repository has at least one of its manifests, whatever the policy says.
	Sparse bool
	// Keep pins the manifest: garbage collection keeps it even without a tag, because deployments may refer to its
	// digest. The manifest can still be deleted.
	Keep bool
}

func (cmd ImportManifest) apply(c *change) (Result, error) {
	c.copying = true

	result, err := cmd.Put.store(c, storeOptions{sparse: cmd.Sparse})
	if err != nil {
		return nil, err
	}

	if cmd.Keep {
		c.pin(manifestItem(findRepo(c.tx, cmd.Put.Repo), hashOf(cmd.Put.Digest)))
	}
	return result, nil
}

// The author of a mirrored manifest is ByUpstream followed by the upstream's name. From level 3 on, the author of an
// imported or restored attachment ends in byCopy. No account can have such a name.
const (
	ByUpstream = "upstream "
	byCopy     = " (copy)"
)

// IsCopy reports whether the recorded author of an attachment has only copied it.
func IsCopy(by string) bool {
	return strings.HasPrefix(by, ByUpstream) || strings.HasSuffix(by, byCopy)
}

// IsKept reports whether a manifest is kept for the sake of its digest, because an import has pinned it or a
// pull-through cache holds it. It fails only if the state can't be read.
func (s *State) IsKept(name oci.Repo, d digest.Digest) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		policy, err := policyOf(tx, name)
		if err != nil {
			return false, err
		}

		lease := leaseOf(tx, manifestItem(findRepo(tx, name), hashOf(d)))
		return lease != nil && expiryHour(lease) > readHour(tx)+max(policy.untagged(), cacheLease/2), nil
	})
}

// UntaggedImages examines up to limit manifests after the given digest, and returns those that have no tag, no subject
// and no index that lists them. To continue, pass next as after, until next is empty. UntaggedImages fails only if the
// state can't be read.
func (s *State) UntaggedImages(
	name oci.Repo, after digest.Digest, limit int,
) (untagged []digest.Digest, next digest.Digest, err error) {
	all, more, err := s.Manifests(name, after, limit)
	if err != nil || len(all) == 0 {
		return nil, "", err
	}

	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)

		for _, d := range all {
			h := hashOf(d)
			if hasTag(tx, repo, h) || hasParent(tx, repo, h) || isRevoked(tx, manifestItem(repo, h)) {
				continue
			}

			manifest, found, err := read[manifestRecord](tx, tableManifests, repo.key(string(h)))
			if err != nil {
				return err
			}
			if found && manifest.Subject == "" {
				untagged = append(untagged, d)
			}
		}
		return nil
	})

	return untagged, lastIfMore(all, more), err
}
