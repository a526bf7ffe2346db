package transfer

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// referrerCache finds referrers in a source that keeps no index of them. The zero value is ready to use.
type referrerCache struct {
	byRepository memo[foundReferrers] // The key is the digest of the repository's name.
}

type foundReferrers struct {
	bySubject map[digest.Digest][]digest.Digest
	err       error
}

// lookUp returns the referrers of a manifest. The first call for a repository reads all manifests that list returns,
// and ignores the unreadable ones.
func (c *referrerCache) lookUp(
	ctx context.Context, source Source, repo string, subject digest.Digest, list func() ([]digest.Digest, error),
) ([]digest.Digest, error) {
	found := c.byRepository.do(digest.FromString(repo), func() foundReferrers {
		manifests, err := list()

		bySubject := make(map[digest.Digest][]digest.Digest)
		filters := make(map[digest.Digest]oci.ReferrerFilter)

		for _, d := range slices.Sorted(slices.Values(manifests)) {
			target, artifactType := subjectOf(ctx, source, repo, d)
			filter := filters[target]
			if target != "" && filter.Passes(artifactType) {
				bySubject[target] = append(bySubject[target], d)
				filters[target] = filter
			}
		}
		return foundReferrers{bySubject: bySubject, err: err}
	})

	return found.bySubject[subject], found.err
}

// subjectOf returns the subject and the artifact type of a manifest. Both are empty if the manifest has no subject or
// can't be read.
func subjectOf(ctx context.Context, source Source, repo string, d digest.Digest) (digest.Digest, string) {
	if _, err := oci.ParseDigest(string(d)); err != nil || ctx.Err() != nil {
		return "", ""
	}

	_, body, err := source.Manifest(ctx, repo, string(d))
	if err != nil {
		return "", ""
	}

	subject, err := inspect.Subject(body)
	if err != nil || subject == "" {
		return "", ""
	}

	manifest, err := inspect.DecodeManifest(body)
	if err != nil {
		return subject, ""
	}
	return subject, manifest.ArtifactType
}
