package transfer

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
)

// LiveCluster is the registry from which a Replicator reads. *client.Client implements it. Its methods must fail rather
// than answer from an outdated state, which could move the destination's tags back.
type LiveCluster interface {
	Cluster
	// ReadManifest and ResolveTag don't count as pulls.
	ReadManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
	ResolveTag(ctx context.Context, repo, tag string) (digest.Digest, error)
	// LeadingTags may return errors.ErrUnsupported.
	LeadingTags(ctx context.Context, repo string, d digest.Digest) (model.LeadingTags, error)
}

// ReplicateOptions control a Replicator.
type ReplicateOptions struct {
	Selection
	// DryRun counts what would be copied, without changing the destination.
	DryRun bool
}

// Replicator copies the selected images from the cluster to another registry, with their platforms and attachments. It
// overwrites each tag that differs, and deletes nothing.
//
// A Replicator is safe for concurrent use, but two calls must not work on the same repository at once, or the slower
// one could set an older tag. Between calls, it remembers only from which repositories it can mount blobs.
type Replicator struct {
	options ReplicateOptions
	from    replicaSource
	to      registryDestination
	holders memo[string]
}

// NewReplicator returns a Replicator that pushes with the client's credentials. The selection must be valid.
func NewReplicator(from LiveCluster, to *remote.Client, o ReplicateOptions) *Replicator {
	return &Replicator{
		options: o,
		from:    replicaSource{cluster: from},
		to:      registryDestination{pusher: remote.NewPusher(to)},
	}
}

// Copy copies everything that is selected. progress may be nil, and is like Options.Progress. Images that fail are
// listed in the result. Copy returns an error if the selection matches nothing, or if either registry fails as a whole.
func (p *Replicator) Copy(ctx context.Context, progress func(Result)) (Result, error) {
	c := p.newCopier()
	c.onProgress = progress

	result, err := c.run(ctx)
	if err == nil && result.Repositories == 0 && result.Failed == 0 {
		return result, errNoMatch
	}
	return result, err
}

// Repositories returns the names of the selected repositories. Those that a pattern names literally may not exist.
func (p *Replicator) Repositories(ctx context.Context) ([]string, error) {
	if names := p.options.names(); names != nil {
		return names, nil
	}

	names, err := p.from.Repositories(ctx)
	return slices.DeleteFunc(names, func(repo string) bool { return !p.options.SelectsRepository(repo) }), err
}

// CopyRepository is like Copy for one repository, which may be missing. It calls finished with each Outcome, one at a
// time.
//
// Unless changed is empty, it lists the tags and digests that have changed, or have got new attachments. The
// destination then gets requests only for the selected images that those belong to.
func (p *Replicator) CopyRepository(
	ctx context.Context, repo string, changed []string, finished func(Outcome),
) (Result, error) {
	affected, err := p.scopeOf(ctx, repo, changed)
	if err != nil {
		return Result{}, err
	}

	c := p.newCopier()
	c.onFinished = finished
	c.scope = affected
	return c.run(ctx)
}

// scopeOf returns the changed tags and digests, and the selected images that those digests belong to.
func (p *Replicator) scopeOf(ctx context.Context, repo string, changed []string) (*scope, error) {
	if len(changed) == 0 {
		return &scope{repo: repo}, nil
	}

	isSelected := func(tag string) bool { return p.options.SelectsTag(repo, tag) }
	s := &scope{repo: repo, references: make(map[string]bool)}

	for _, reference := range changed {
		s.references[reference] = true

		attachedTo, _ := fsm.SubjectOfTag(oci.Tag(reference))
		named, _ := oci.ParseDigest(reference)
		d := cmp.Or(attachedTo, named)
		if d == "" {
			continue
		}
		s.references[d.String()] = true

		tags, err := p.from.cluster.LeadingTags(ctx, repo, d)
		if errors.Is(err, errors.ErrUnsupported) {
			return &scope{repo: repo}, nil
		}
		if err != nil {
			return nil, err
		}

		// A signature may release the image's own tags.
		for _, tag := range tags.Own {
			s.references[tag] = true
		}

		// Thousands of indexes can share a platform, and any one of their tags may move before its turn.
		if slices.ContainsFunc(tags.OfIndexes, isSelected) {
			s.platforms = append(s.platforms, tags.Image)
		}
	}
	return s, nil
}

func (p *Replicator) newCopier() *copier {
	options := Options{Selection: p.options.Selection, DryRun: p.options.DryRun, Partial: WithoutManifests}
	sender := newBlobSender(p.from, p.to, options)
	sender.holders = &p.holders

	return &copier{
		from:          p.from,
		to:            replication{blobSender: sender, source: p.from, destination: p.to},
		selection:     options.Selection,
		dryRun:        options.DryRun,
		partial:       options.Partial,
		isReplication: true,
		imageSlots:    semaphore.NewWeighted(imagesAtOnce),
	}
}

// scope narrows a transfer to a part of its selection. A nil scope includes everything.
type scope struct {
	repo string
	// references holds tags and digests. If it is nil, the scope includes the whole repository.
	references map[string]bool
	// platforms lists parts of selected images, which are copied with their attachments but without their indexes.
	platforms []digest.Digest
}

func (s *scope) includes(image Image) bool {
	return s == nil || s.references == nil || s.references[cmp.Or(image.Tag, image.Digest.String())]
}

// platformImages returns the scope's platforms as images that need no pin, and that the source may have deleted since.
func (s *scope) platformImages() []Image {
	if s == nil {
		return nil
	}

	images := imagesOfDigests(s.platforms)
	for i := range images {
		images[i].Expires = true
		images[i].discovered = true
	}
	return images
}
