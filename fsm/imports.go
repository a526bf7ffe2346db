package fsm

import (
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// ImportManifest stores a manifest that comes from another registry or from an archive. It works like PutManifest, with
// the same result and errors, except for the two options.
type ImportManifest struct {
	Put PutManifest
	// Sparse accepts an index even if the repository lacks some of its manifests, whatever the policy says.
	Sparse bool
	// Keep protects the manifest from garbage collection for ten years even without a tag, because deployments may refer
	// to its digest. The manifest can still be deleted.
	Keep bool
}

// Level returns the command level that every node must support before this command can be used. See LevelOf.
func (ImportManifest) Level() int { return 2 }

func (cmd ImportManifest) apply(c *change) (Result, error) {
	result, err := cmd.Put.store(c, storeOptions{sparse: cmd.Sparse})
	if err != nil {
		return nil, err
	}

	if cmd.Keep {
		c.lease(manifestItem(findRepo(c.tx, cmd.Put.Repo), hashOf(cmd.Put.Digest)), cacheLease)
	}
	return result, nil
}

// IsKept reports whether a manifest is protected from garbage collection for longer than an ordinary push or pull would
// protect it, as after an ImportManifest with Keep. It fails only if the state can't be read.
func (s *State) IsKept(name Repo, d digest.Digest) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		policy, err := policyOf(tx, name)
		if err != nil {
			return false, err
		}

		lease := leaseOf(tx, manifestItem(findRepo(tx, name), hashOf(d)))
		return lease != nil && expiryHour(lease) > readHour(tx)+max(policy.untagged(), pullLease), nil
	})
}

// UntaggedImages examines up to limit manifests after the given digest, and returns those that have no tag, no subject
// and no index that lists them. To continue, pass next as after, until next is empty. UntaggedImages fails only if the
// state can't be read.
func (s *State) UntaggedImages(
	name Repo, after digest.Digest, limit int,
) (untagged []digest.Digest, next digest.Digest, err error) {
	all, more, err := s.Manifests(name, after, limit)
	if err != nil || len(all) == 0 {
		return nil, "", err
	}

	err = s.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)

		for _, d := range all {
			h := hashOf(d)
			if hasTag(tx, repo, h) || hasParent(tx, repo, h) || isRevoked(tx, manifestItem(repo, h)) {
				continue
			}

			manifest, found, err := read[manifestRecord](tx, bucketManifests, repo.key(string(h)))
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
