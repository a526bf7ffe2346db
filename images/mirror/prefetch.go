package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/internal/oci"
)

const (
	// maxExaminedIndexes is how many of the indexes that list a manifest are searched for those with a tag.
	maxExaminedIndexes = 1000
	// maxCurrentIndexes bounds the indexes for which the pull of one platform causes requests to the upstream.
	maxCurrentIndexes = 8
)

// prefetch starts to fetch the rest of the image that a blob belongs to. A client skips the layers that it already has,
// but the next client may need them while the upstream is down.
func (r *Repository) prefetch(blob digest.Digest) {
	if image, _ := r.m.cfg.State.NewestParent(r.name, blob); image != "" {
		r.prefetchImage(image)
	}
}

// prefetchImage starts to fetch the missing layers, the attestations and the attachments of a stored image.
func (r *Repository) prefetchImage(image digest.Digest) {
	r.startPrefetch(r.key("prefetch", image), image, func(ctx context.Context) error { return r.complete(ctx, image) })
}

// startPrefetch calls fetch in the background, unless a task with that key is running, and logs its failure.
func (r *Repository) startPrefetch(key string, image digest.Digest, fetch func(context.Context) error) {
	r.m.tasks.start(key, func(ctx context.Context) (any, error) {
		if err := r.m.prefetches.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		defer r.m.prefetches.Release(1)

		if err := fetch(remote.InBackground(ctx)); err != nil && ctx.Err() == nil {
			r.m.cfg.Logger.Warn("can't fetch the rest of an image", "repository", r.name, "digest", image, "err", err)
		}
		return nil, nil
	})
}

// fetchBlobsOf fetches the configuration and all layers of an image, and returns its manifest.
func (r *Repository) fetchBlobsOf(ctx context.Context, image digest.Digest) (parsedManifest, error) {
	m, err := r.load(ctx, image)
	if err != nil {
		return parsedManifest{}, err
	}

	var group errgroup.Group
	group.SetLimit(blobsAtOnce)
	for _, blob := range m.Blobs {
		group.Go(func() error {
			_, _, err := r.fetchBlob(ctx, blob.Digest)
			return err
		})
	}
	return m, group.Wait()
}

// complete fetches all layers of an image. It then fetches the image's attestations, and the attachments of the image
// and of its current indexes.
func (r *Repository) complete(ctx context.Context, image digest.Digest) error {
	m, err := r.fetchBlobsOf(ctx, image)
	if err != nil {
		return err
	}

	isAttachment := m.Subject != "" && m.ArtifactType != oci.TypeBuildAttestation
	if isAttachment {
		return nil
	}

	indexes := r.currentIndexes(image)
	err = untilOutage(indexes, func(index digest.Digest) error {
		return r.fetchAttestations(ctx, r.attestationsIn(index, []digest.Digest{image}))
	})
	if remote.IsOutage(err) {
		return err
	}

	subjects := append([]digest.Digest{image}, indexes...)
	return errors.Join(err, untilOutage(subjects, func(d digest.Digest) error { return r.fetchAttachments(ctx, d) }))
}

// untilOutage calls fetch for each manifest. It returns an outage at once, and otherwise the first error at the end.
func untilOutage(manifests []digest.Digest, fetch func(digest.Digest) error) error {
	var failure error
	for _, d := range manifests {
		err := fetch(d)
		if remote.IsOutage(err) {
			return err
		}
		failure = cmp.Or(failure, err)
	}
	return failure
}

// currentIndexes returns the indexes through which clients are likely to reach a manifest: the newest one, and the
// newest of those with a tag. Any other index gets its attestations and required signatures when it is pulled.
func (r *Repository) currentIndexes(d digest.Digest) []digest.Digest {
	var current []digest.Digest
	examined := 0

	for index, err := range r.m.cfg.State.AllIndexesOf(r.name, d) {
		if err != nil || examined == maxExaminedIndexes || len(current) == maxCurrentIndexes {
			break
		}

		if examined == 0 || index.IsTagged {
			current = append(current, index.Digest)
		}
		examined++
	}
	return current
}

// fetchAttachments fetches the referrers of a manifest, and the tags that cosign names after it. If some of them fail,
// it still fetches the others, and returns one of the errors. An outage of the upstream stops it at once.
func (r *Repository) fetchAttachments(ctx context.Context, subject digest.Digest) error {
	a := attachments{bridge: r.m.newBridge(r.upstream), repo: r.name, subject: subject}

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	result, err := transfer.Sync(ctx, a, a, transfer.SyncOptions{
		Platforms:   r.upstream.Platforms,
		Concurrency: 1,
		OneSubject:  true,
		Finished: func(outcome transfer.Outcome) {
			if remote.IsOutage(outcome.Err) {
				stop(outcome.Err)
			}
		},
	})
	if err != nil {
		return err
	}

	if result.Failed > 0 {
		return fmt.Errorf("%s: %w", result.Failures[0].Image, result.Failures[0].Err)
	}
	return nil
}

// attachments limits a transfer to the attachments of one manifest.
type attachments struct {
	*bridge
	repo    oci.Repo
	subject digest.Digest
}

func (a attachments) Repositories(context.Context) ([]string, error) {
	return []string{string(a.repo)}, nil
}

// Images returns the subject's referrers, and every attachment tag that it could have. Trying those few tags is cheaper
// than listing all tags of the repository.
func (a attachments) Images(ctx context.Context, repo string) ([]transfer.Image, error) {
	var images []transfer.Image

	referrers, err := a.Referrers(ctx, repo, a.subject)
	lacksAPI := errors.Is(err, remote.ErrReferrersUnsupported) || errors.Is(err, remote.ErrReferrersRefused)
	if err != nil && !lacksAPI {
		images = append(images, transfer.Image{Digest: a.subject, Err: err})
	}
	for _, d := range referrers {
		images = append(images, transfer.Image{Digest: d, Subject: a.subject})
	}

	for _, tag := range fsm.AttachedTags(a.subject) {
		images = append(images, transfer.Image{Tag: string(tag)})
	}
	return images, nil
}

// PlanTag skips the attachment tags that don't exist at the upstream.
func (a attachments) PlanTag(ctx context.Context, repo, tag string) (current, next digest.Digest, err error) {
	current, next, err = a.bridge.PlanTag(ctx, repo, tag)
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", transfer.ErrSkipTag
	}
	return current, next, err
}
