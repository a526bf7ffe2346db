package transfer

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
)

const hiddenTagNote = "the destination refuses to show this tag, so it is pushed each time, and may overwrite an image"

// replication is the strategy of a Replicator. The destination is known only through the OCI API, so it is asked about
// one tag at a time.
type replication struct {
	*blobSender
	source      replicaSource
	destination registryDestination
}

func (replication) begin(context.Context, *repository) error { return nil }

func (p replication) HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	found, err := p.destination.resolve(ctx, repo, d.String())
	if errors.Is(err, remote.ErrHidden) {
		return false, nil
	}
	return found != "", err
}

func (p replication) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	if m.Keep {
		return nil // The image has been copied, and the OCI API has no way to pin it.
	}

	m.Copy = true
	m.Sparse = m.Sparse || m.Tag != "" // The destination has already accepted the manifest of a tag.
	return convertPushError(p.destination.pusher.PushManifest(ctx, repo, m))
}

// copyTagged stores the image by its digest. Its referrers then find their subject, and the tag can come last.
func (p replication) copyTagged(ctx context.Context, w *walk, image Image) (tagChange, error) {
	current, err := p.destination.resolve(ctx, w.destName, image.Tag)

	switch {
	case errors.Is(err, remote.ErrHidden):
		w.note(image.nameIn(w.displayName()), hiddenTagNote)
	case errors.Is(err, remote.ErrPushAgain):
		// The image doesn't count as found, so copyManifest asks for each of its parts.
	case err != nil:
		return tagChange{}, err
	case current != "":
		w.foundAtDest.offer(current, struct{}{})
	}

	if current == "" || current != image.Digest {
		image, err = p.source.refresh(ctx, w.name, image)
		if err != nil {
			return tagChange{}, err
		}
	}

	if err := w.copyManifest(ctx, image.Digest, 0); err != nil {
		return tagChange{}, err
	}
	if err := p.mergeFallbackTag(ctx, w, image); err != nil {
		return tagChange{}, err
	}

	push := model.ManifestPush{Tag: image.Tag, Digest: image.Digest, Replaces: current, Pushed: image.Pushed}
	return tagChange{ManifestPush: push}, nil
}

// mergeFallbackTag returns ErrSkipTag if a tag is the source's list of referrers, and the destination depends on such
// lists. The destination's own list gets the entries instead, because replacing that list would hide other referrers.
func (p replication) mergeFallbackTag(ctx context.Context, w *walk, image Image) error {
	subject := image.subject()
	if subject == "" || image.Tag != string(fsm.AttachedTags(subject)[0]) {
		return nil
	}

	list, err := w.load(ctx, image)
	if err != nil {
		return err
	}

	// Some tools give such a tag to an ordinary image.
	isImage := func(entry oci.Descriptor) bool { return !w.attached.has(entry.Digest) }
	if list.MediaType != oci.TypeOCIIndex || len(list.Others) > 0 || slices.ContainsFunc(list.Manifests, isImage) {
		return nil
	}

	hasAPI, err := p.destination.pusher.HasReferrersAPI(ctx, w.destName, subject)
	if hasAPI || err != nil {
		return convertPushError(err)
	}
	if w.complete.has(subject) {
		return ErrSkipTag // The source has listed the entries as referrers of the subject.
	}

	var entries []digest.Digest
	for _, entry := range list.Manifests {
		entries = append(entries, entry.Digest)
	}

	if err := p.indexReferrers(ctx, w.repository, subject, entries); err != nil {
		return err
	}
	return ErrSkipTag
}

// indexReferrers lets clients find the referrers at a destination without the referrers API. It also runs for referrers
// that the destination already had, because an earlier transfer may have ended just before this step.
func (p replication) indexReferrers(
	ctx context.Context, r *repository, subject digest.Digest, referrers []digest.Digest,
) error {
	if len(referrers) == 0 || r.dryRun {
		return nil
	}

	hasAPI, err := p.destination.pusher.HasReferrersAPI(ctx, r.destName, subject)
	if hasAPI || err != nil {
		return convertPushError(err)
	}

	describe := func(d digest.Digest) (oci.Descriptor, error) {
		m, err := r.load(ctx, Image{Digest: d})
		return oci.Descriptor{
			MediaType:    m.MediaType,
			Digest:       d,
			Size:         int64(len(m.body)),
			ArtifactType: m.ArtifactType,
			Annotations:  m.Annotations,
		}, err
	}
	return convertPushError(p.destination.pusher.AddToFallbackIndex(ctx, r.destName, subject, referrers, describe))
}

// addBlobs doesn't ask for the layers of a manifest that the destination has, because a registry checks them before it
// accepts the manifest. That keeps a run without changes at one request for each manifest.
func (p replication) addBlobs(
	ctx context.Context, r *repository, m manifest, required, optional []oci.Descriptor,
) (map[digest.Digest]error, error) {
	mayListManifests := len(m.Others) > 0 || len(optional) > 0
	if m.atDest && !mayListManifests {
		return nil, nil
	}
	return p.blobSender.addBlobs(ctx, r, m, required, optional)
}
