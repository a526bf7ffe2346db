package fsm

import (
	"strings"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// ImportManifest stores a manifest that comes from another registry or from an archive. It works like PutManifest, with
// the same result and errors, except for its options.
type ImportManifest struct {
	Put PutManifest
	// Sparse accepts an index if the repository has at least one of its manifests, whatever the policy says.
	Sparse bool
	// Keep pins the manifest: garbage collection keeps it even without a tag, because deployments may refer to its
	// digest. The manifest can still be deleted.
	Keep bool

	// Cause, unless it is 0, and FormerTag say how an image without tags became untagged at its source. They are ignored
	// if the repository already has the manifest, because a push must not end the protection of an image.
	Cause     Cause   `level:"5"`
	FormerTag oci.Tag `level:"5"`
}

func (cmd ImportManifest) apply(c *change) (Result, error) {
	if cmd.Cause > IndexRemoved {
		return nil, ErrCommandInvalid
	}
	if _, err := oci.ParseTag(string(cmd.FormerTag)); err != nil && cmd.FormerTag != "" {
		return nil, err
	}

	c.copying = true
	isNew := !exists(c.tx, manifestItem(findRepo(c.tx, cmd.Put.Repo), hashOf(cmd.Put.Digest)))

	result, err := cmd.Put.store(c, storeOptions{sparse: cmd.Sparse})
	if err != nil {
		return nil, err
	}

	it := manifestItem(findRepo(c.tx, cmd.Put.Repo), hashOf(cmd.Put.Digest))
	if cmd.Keep {
		c.pin(it)
	}
	if cmd.Cause != 0 && isNew && len(cmd.Put.Tags) == 0 {
		c.noteUntagged(it, cmd.Cause, cmd.FormerTag)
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
	return s.query(func(tx *bolt.Tx) (bool, error) {
		policy, err := policyOf(tx, name)
		if err != nil {
			return false, err
		}

		lease := leaseOf(tx, manifestItem(findRepo(tx, name), hashOf(d)))
		return lease != nil && expiryHour(lease) > readHour(tx)+max(policy.untagged(), cacheLease/2), nil
	})
}

// UntaggedImages examines up to limit manifests after the given digest, and returns those that have neither a tag of
// their own nor a subject. It leaves out those that an index lists or that have the tag of an attachment, unless the
// keep-untagged rule covers them by themselves. To continue, pass next as after, until next is empty. UntaggedImages
// fails only if the state can't be read.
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
			if it := manifestItem(repo, h); hasOwnTag(tx, it) || isRevoked(tx, it) {
				continue
			}

			rec, _, err := read[untaggedRecord](tx, tableUntagged, repo.key(string(h)))
			if err != nil {
				return err
			}
			if !rec.IsCovered && (hasParent(tx, repo, h) || hasTag(tx, repo, h)) {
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
