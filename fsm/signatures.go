package fsm

import (
	"bytes"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// SignerRule is what the policies of a repository say about signatures. Without Signers they demand none.
type SignerRule struct {
	Pattern    string // of the policy that names the signers
	Signers    []string
	SignedTags []string
}

// SignerRuleOf returns the rule of the policies that PoliciesOf has returned.
func SignerRuleOf(applied []PolicyUse) (rule SignerRule) {
	for _, p := range applied {
		if len(p.Signers) > 0 {
			rule.Pattern, rule.Signers = p.Pattern, p.Signers
		}
		if len(p.SignedTags) > 0 {
			rule.SignedTags = p.SignedTags
		}
	}
	return rule
}

// SignerRule returns the rule for a repository.
func (s *State) SignerRule(r Repo) (SignerRule, error) {
	return query(s, func(tx *bolt.Tx) (SignerRule, error) {
		if !hasPrefix(tx, bucketPolicies, nil) { // every pull asks
			return SignerRule{}, nil
		}
		applied, err := policiesWith(tx, Policy{}, string(r))
		merge(applied)
		return SignerRuleOf(applied), err
	})
}

// Protects reports whether a tag may point only at signed images. That never holds for tags such as sha256-….sig, with
// which clients sign.
func (r SignerRule) Protects(t Tag) bool {
	_, attaches := SubjectOfTag(t)
	return len(r.Signers) > 0 && !attaches && matchesTag(r.SignedTags, t)
}

// IndexesOf returns the indexes that list a manifest, the newest first, and then the indexes that list those. It looks
// at n manifests at most. The repository need not have the manifest itself.
func (s *State) IndexesOf(name Repo, d digest.Digest, n int) ([]digest.Digest, error) {
	return query(s, func(tx *bolt.Tx) ([]digest.Digest, error) {
		r := findRepo(tx, name)
		direct, err := indexesListing(tx, r, hashOf(d), &n)
		all := slices.Clone(direct)
		for i := 0; i < len(direct) && err == nil; i++ {
			var outer []hash
			outer, err = indexesListing(tx, r, direct[i], &n)
			all = append(all, outer...)
		}
		return digests(all), err
	})
}

// indexesListing returns the indexes that list a manifest, the newest first. Each manifest that it reads lowers left.
func indexesListing(tx *bolt.Tx, r repoID, h hash, left *int) (out []hash, err error) {
	p := r.key(string(h))
	cur := tx.Bucket(bucketNeeds).Cursor()
	cur.Seek(append(bytes.Clone(p), 0xff)) // no time begins with this byte
	for k, _ := cur.Prev(); bytes.HasPrefix(k, p) && *left > 0; k, _ = cur.Prev() {
		*left--
		parent := hash(k[len(p)+createdBytes:])
		rec, err := decodeSummary(valueOf(tx, bucketManifests, r.key(string(parent))))
		if err != nil {
			return nil, err
		}
		if rec.MediaType == TypeOCIIndex || rec.MediaType == TypeDockerList {
			out = append(out, parent)
		}
	}
	return out, nil
}
