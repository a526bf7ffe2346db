package transfer

import (
	"bytes"
	"context"
	"encoding/json"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

// referrerCache finds the referrers in a source that has no list of them. The zero value is empty.
type referrerCache struct{ byRepository memo[foundReferrers] }

type foundReferrers struct {
	bySubject map[digest.Digest][]digest.Digest
	err       error
}

// lookUp returns the referrers of a manifest. The first call for a repository reads all manifests that list returns.
// It leaves out those that it can't read.
func (c *referrerCache) lookUp(
	ctx context.Context, s Source, repo string, subject digest.Digest, list func() ([]digest.Digest, error),
) ([]digest.Digest, error) {
	found := c.byRepository.do(digest.FromString(repo), func() foundReferrers {
		all, err := list()
		bySubject := make(map[digest.Digest][]digest.Digest)
		for _, d := range all {
			if of := subjectOf(ctx, s, repo, d); of != "" {
				bySubject[of] = append(bySubject[of], d)
			}
		}
		return foundReferrers{bySubject, err}
	})
	return found.bySubject[subject], found.err
}

// subjectOf returns the subject of a manifest, or "" if it has none or can't be read.
func subjectOf(ctx context.Context, s Source, repo string, d digest.Digest) digest.Digest {
	if _, err := fsm.ParseDigest(string(d)); err != nil || ctx.Err() != nil {
		return ""
	}
	var m struct{ Subject struct{ Digest string } }
	if _, body, _ := s.Manifest(ctx, repo, string(d)); bytes.Contains(body, []byte(`"subject"`)) {
		_ = json.Unmarshal(body, &m)
	}
	subject, _ := fsm.ParseDigest(m.Subject.Digest)
	return subject
}
