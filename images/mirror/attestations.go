package mirror

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/remote"
	"pier/internal/oci"
)

// Docker 29 pulls a platform together with the BuildKit attestation that the index lists for it, and with that
// attestation's signatures. It fails if one of them is unavailable, so they are cached whichever client came first.

const (
	// maxAttestations is how many attestations are fetched for one platform of an index. BuildKit creates one.
	maxAttestations = 4
	// maxAttestedPlatforms is how many platforms are checked when a client pulls an index.
	maxAttestedPlatforms = 64
)

// attestationsOf returns the entries of an index that attest the given platforms. If a platform has too many, the last
// ones are returned, because Docker uses the last.
func attestationsOf(entries []inspect.Entry, platforms []digest.Digest) []digest.Digest {
	remaining := make(map[digest.Digest]int)
	for _, platform := range platforms {
		remaining[platform] = maxAttestations
	}

	var attestations []digest.Digest
	for _, entry := range slices.Backward(entries) {
		if remaining[entry.Attests()] > 0 {
			remaining[entry.Attests()]--
			attestations = append(attestations, entry.Digest)
		}
	}
	return attestations
}

// prefetchAttestations starts to fetch the attestations that an index lists for its cached platforms, unless it has
// done so recently. A rebuilt index may list only cached platforms, so that no download of a layer starts a prefetch.
// This also makes up for a prefetch that has failed.
func (r *Repository) prefetchAttestations(index digest.Digest) {
	key := r.key("attestations", index)
	if _, _, isRecent := cached[struct{}](r.upstream.responses, key); isRecent || !r.hasManifest(index) {
		return
	}
	r.upstream.responses.put(key, struct{}{}, max(r.upstream.Fresh, remote.DefaultBackoff), 0)

	// An index that lacks nothing must not queue behind other prefetches, because the number of tasks is limited.
	if missing := r.missingAttestations(index); len(missing) > 0 {
		r.startPrefetch(key, index, func(ctx context.Context) error { return r.fetchAttestations(ctx, missing) })
	}
}

// missingAttestations returns the incomplete attestations that an index lists for its cached platforms.
func (r *Repository) missingAttestations(index digest.Digest) []digest.Digest {
	entries, err := r.allEntriesOf(index)
	if err != nil {
		return nil
	}

	var platforms []digest.Digest
	for _, entry := range entries {
		if entry.Attests() != "" && len(platforms) < maxAttestedPlatforms {
			platforms = append(platforms, entry.Attests())
		}
	}

	platforms = slices.DeleteFunc(platforms, func(d digest.Digest) bool { return !r.isComplete(d) })
	return slices.DeleteFunc(attestationsOf(entries, platforms), r.isComplete)
}

// fetchAttestations stores the manifests of attestations, and starts to fetch their layers and attachments.
func (r *Repository) fetchAttestations(ctx context.Context, attestations []digest.Digest) error {
	return untilOutage(attestations, func(d digest.Digest) error { return r.fetchAttestation(ctx, d) })
}

// fetchAttestation has the repository's owner download the manifest, so that it counts only once against a rate limit.
// It is not an error if the upstream lacks the attestation.
func (r *Repository) fetchAttestation(ctx context.Context, d digest.Digest) error {
	if r.isComplete(d) {
		return nil
	}

	result := r.resolveInCluster(ctx, resolveRequest{Repo: r.name, Digest: d, Fetch: true}, "")
	if result.NotFound {
		return nil
	}
	if err := result.err(); err != nil {
		return err
	}
	if err := r.m.cfg.Images.Log.WaitLatest(ctx, r.upstream.caller()); err != nil {
		return err
	}

	r.prefetchImage(d)
	return nil
}

// markAttestationReferrers adds the stored referrers of an index's attestations to a set. If there may be more, it adds
// those that it has found, and returns an error.
func (r *Repository) markAttestationReferrers(index digest.Digest, manifests map[digest.Digest]bool) error {
	mark := func(referrer oci.Descriptor) bool {
		manifests[referrer.Digest] = true
		return true
	}

	inspection := r.m.cfg.Images.Inspector.Inspect(context.Background(), r.name)
	entries, firstErr := r.allEntriesOf(index)

	for _, entry := range entries {
		if entry.IsAttestation() {
			firstErr = cmp.Or(firstErr, inspection.Referrers(entry.Digest, fsm.ReferrerQuery{}, mark))
		}
	}
	return firstErr
}

// listsCachedReferrers reports whether a tag is the fallback tag (sha256-…) of a stored manifest. Clients read that tag
// in place of the referrers API. If the upstream fails, both therefore make do with what is cached.
func (r *Repository) listsCachedReferrers(tag oci.Tag) bool {
	subject, isAttachment := fsm.SubjectOfTag(tag)
	hasSuffix := len(tag) > len(subject)
	return isAttachment && !hasSuffix && r.hasManifest(subject)
}
