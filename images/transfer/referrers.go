package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// errUnreadableManifests causes a note and no failure, because those manifests may belong to no selected image.
var errUnreadableManifests = errors.New("referrers may be missing, because some manifests are damaged or can't be read")

// referrerCache finds referrers in a source that keeps no index of them. The zero value is ready to use.
type referrerCache struct {
	byRepository memo[foundReferrers] // The key is the digest of the repository's name.
}

type foundReferrers struct {
	bySubject map[digest.Digest][]digest.Digest
	err       error
}

// lookUp returns the referrers of a manifest. The first call for a repository reads all manifests that list returns,
// and if some of them are unreadable, every call returns errUnreadableManifests along with the other referrers.
func (c *referrerCache) lookUp(
	ctx context.Context, source Source, repo string, subject digest.Digest, list func() ([]digest.Digest, error),
) ([]digest.Digest, error) {
	found := c.byRepository.do(digest.FromString(repo), func() foundReferrers {
		manifests, err := list()

		bySubject := make(map[digest.Digest][]digest.Digest)
		filters := make(map[digest.Digest]oci.ReferrerFilter)
		var unreadable []string

		for _, d := range slices.Compact(slices.Sorted(slices.Values(manifests))) {
			target, artifactType, readErr := subjectOf(ctx, source, repo, d)
			if readErr != nil {
				unreadable = append(unreadable, fmt.Sprintf("%.135s", d))
			}

			filter := filters[target]
			if target != "" && filter.Passes(artifactType) {
				bySubject[target] = append(bySubject[target], d)
				filters[target] = filter
			}
		}

		if err == nil && len(unreadable) > 0 {
			err = fmt.Errorf("%w: %s", errUnreadableManifests, nameSome(unreadable, maxNamed))
		}
		return foundReferrers{bySubject: bySubject, err: err}
	})

	return found.bySubject[subject], found.err
}

// subjectOf returns the subject and the artifact type of a manifest. Both are empty if the manifest has no subject, or
// if the source has deleted it. subjectOf fails if the manifest is damaged or can't be read.
func subjectOf(ctx context.Context, source Source, repo string, d digest.Digest) (digest.Digest, string, error) {
	if _, err := oci.ParseDigest(string(d)); err != nil || ctx.Err() != nil {
		return "", "", cmp.Or(err, ctx.Err())
	}

	mediaType, body, err := source.Manifest(ctx, repo, string(d))
	if isMissing(err) {
		return "", "", nil
	}
	if err != nil {
		return "", "", err
	}
	if !oci.MatchesDigest(body, d) {
		return "", "", ErrWrongBytes
	}

	// Old registries hold formats that Pier refuses, but those predate referrers.
	parsed, err := oci.ParseManifest(mediaType, body)
	if err != nil && bytes.Contains(body, []byte(`"subject"`)) {
		return "", "", err
	}
	return parsed.Subject, parsed.ArtifactType, nil
}
