package remote

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/jsonlimit"
	"pier/internal/model"
	"pier/internal/oci"
)

// HasReferrersAPI reports whether a repository lists the referrers of a manifest by itself. If it doesn't, clients find
// only those that AddToFallbackIndex has added.
func (p *Pusher) HasReferrersAPI(ctx context.Context, repo string, subject digest.Digest) (bool, error) {
	if p.client.hasReferrersAPI(repo) {
		return true, nil
	}

	var isIndex bool
	err := p.do(ctx, repo, func(ctx context.Context) error {
		resp, err := p.client.send(ctx, http.MethodGet, repo, "/referrers/"+subject.String(), http.Header{})
		if meansUnsupported(err) || isDenial(statusOf(err)) {
			return nil
		}
		if err != nil {
			return err
		}

		discard(resp)
		isIndex = mediaTypeOf(resp) == oci.TypeOCIIndex
		return nil
	})

	if isIndex {
		p.client.listedReferrers.Add(repo, time.Now())
	}
	return isIndex, err
}

// fallbackIndex is the index under a subject's fallback tag. The entries of other clients keep all their fields.
type fallbackIndex struct {
	SchemaVersion int               `json:"schemaVersion"`
	MediaType     string            `json:"mediaType"`
	Manifests     []json.RawMessage `json:"manifests"`
	Annotations   map[string]string `json:"annotations,omitempty"`
}

func digestOfEntry(entry json.RawMessage) digest.Digest {
	var descriptor struct{ Digest string }
	_ = json.Unmarshal(entry, &descriptor) // An invalid entry has no digest.

	d, _ := oci.ParseDigest(descriptor.Digest)
	return d
}

// AddToFallbackIndex makes sure that the index under the subject's fallback tag (sha256-…) lists the referrers, which
// the repository must have. It calls describe for each referrer that the index lacks, and returns its errors. If the
// index lacks none, nothing is uploaded. Two calls for one subject must not overlap.
//
// The procedure is that of "Pushing Manifests with Subject" in the OCI distribution specification 1.1.
func (p *Pusher) AddToFallbackIndex(
	ctx context.Context, repo string, subject digest.Digest, referrers []digest.Digest,
	describe func(digest.Digest) (oci.Descriptor, error),
) error {
	index, err := p.readFallbackIndex(ctx, repo, subject)
	if err != nil {
		return err
	}

	isListed := make(map[digest.Digest]bool)
	for _, entry := range index.Manifests {
		isListed[digestOfEntry(entry)] = true
	}

	known := len(index.Manifests)
	for _, referrer := range referrers {
		if isListed[referrer] {
			continue
		}
		isListed[referrer] = true

		descriptor, err := describe(referrer)
		if err != nil {
			return err
		}

		entry, _ := json.Marshal(descriptor) // A descriptor has only strings and numbers.
		index.Manifests = append(index.Manifests, entry)
	}
	if len(index.Manifests) == known {
		return nil
	}

	err = p.writeFallbackIndex(ctx, repo, subject, index)
	if statusOfFailure(err) != http.StatusBadRequest {
		return err
	}

	// Someone may have deleted a referrer without updating the index, which the registry then refuses.
	index.Manifests = slices.DeleteFunc(index.Manifests, func(entry json.RawMessage) bool {
		return p.isDeleted(ctx, repo, digestOfEntry(entry))
	})
	return p.writeFallbackIndex(ctx, repo, subject, index)
}

// isDeleted reports whether the repository is known to lack a manifest.
func (p *Pusher) isDeleted(ctx context.Context, repo string, d digest.Digest) bool {
	if d == "" {
		return false
	}

	found, err := p.Resolve(ctx, repo, d.String())
	return err == nil && found == ""
}

// readFallbackIndex returns an empty index if the fallback tag doesn't exist. It fails if the tag holds anything but an
// index of referrers, which must not be overwritten.
func (p *Pusher) readFallbackIndex(ctx context.Context, repo string, subject digest.Digest) (fallbackIndex, error) {
	index := fallbackIndex{SchemaVersion: 2, MediaType: oci.TypeOCIIndex}
	tag := fallbackTag(subject)

	err := p.do(ctx, repo, func(ctx context.Context) error {
		m, err := p.client.downloadManifest(ctx, repo, tag)
		if statusOf(err) == http.StatusNotFound {
			return nil
		}
		if err != nil {
			return err
		}

		isIndex := m.MediaType == oci.TypeOCIIndex && m.Digest != subject
		if !isIndex || jsonlimit.Unmarshal(m.Body, &index, oci.MaxDecodedManifest) != nil {
			return invalidContent("the registry has no referrers API, and its tag " + tag + " isn't a list of referrers")
		}
		return nil
	})
	return index, err
}

func (p *Pusher) writeFallbackIndex(
	ctx context.Context, repo string, subject digest.Digest, index fallbackIndex,
) error {
	body, err := json.Marshal(index)
	if err != nil {
		return err
	}

	return p.PushManifest(ctx, repo, model.ManifestPush{
		MediaType: oci.TypeOCIIndex,
		Digest:    digest.FromBytes(body),
		Body:      body,
		Tag:       fallbackTag(subject),
	})
}
