package transfer

import (
	"cmp"
	"context"
	"maps"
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
	// ScanManifest doesn't even renew the lease of an untagged image, or ask an upstream.
	ScanManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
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
		from:    replicaSource{clusterSource: clusterSource{from}, cluster: from},
		to:      registryDestination{pusher: remote.NewPusher(to)},
	}
}

// Copy copies everything that is selected. progress may be nil, and is like Options.Progress. Images that fail are
// listed in the result. Copy returns an error if the selection matches nothing, or if either registry fails as a whole.
func (p *Replicator) Copy(ctx context.Context, progress func(Result)) (Result, error) {
	c := p.newCopier()
	c.onProgress = progress

	if hasWildcard := p.options.names() == nil; hasWildcard {
		repos, unmatched, err := p.Repositories(ctx)
		if err != nil {
			return Result{}, err
		}
		c.scope = &scope{repos: repos, required: p.options.literalNames()}

		// A pattern without a wildcard causes a failure instead.
		c.result.Notes = slices.DeleteFunc(unmatched, func(note Note) bool {
			repos, _ := splitPattern(note.Image)
			return repos.IsLiteral()
		})
	}

	result, err := c.run(ctx)
	if err == nil && result.Repositories == 0 && result.Failed == 0 {
		return result, errNoMatch
	}
	return result, err
}

// Repositories returns the names of the selected repositories, including those that a pattern names literally but that
// the caller can't see. It also returns a note for each pattern that matches no repository.
func (p *Replicator) Repositories(ctx context.Context) (names []string, unmatched []Note, _ error) {
	visible, err := p.from.Repositories(ctx)
	if err != nil {
		return nil, nil, err
	}

	for _, text := range p.options.Patterns {
		if repos, _ := splitPattern(text); !slices.ContainsFunc(visible, repos.Match) {
			unmatched = append(unmatched, Note{Image: text, Text: "this matches no repository that the account may pull"})
		}
	}

	names = slices.DeleteFunc(visible, func(repo string) bool { return !p.options.SelectsRepository(repo) })
	names = slices.AppendSeq(append(names, p.options.literalNames()...), maps.Keys(p.options.pinned()))
	return names, unmatched, nil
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

// scopeOf returns the changed tags, and the selected images that the changed digests and attachments belong to. It
// returns the whole repository if the source can't tell which images those are.
func (p *Replicator) scopeOf(ctx context.Context, repo string, changed []string) (*scope, error) {
	whole := &scope{repos: []string{repo}}
	if len(changed) == 0 {
		return whole, nil
	}

	isSelected := func(tag string) bool { return p.options.SelectsTag(repo, tag) }
	s := &scope{repos: whole.repos, references: make(map[string]bool)}
	isVisited := make(map[digest.Digest]bool)

	for queue := slices.Clone(changed); len(queue) > 0; queue = queue[1:] {
		reference := queue[0]
		s.references[reference] = true

		d := manifestBehind(reference)
		if d == "" || isVisited[d] {
			continue
		}
		isVisited[d] = true

		tags, err := p.from.cluster.LeadingTags(ctx, repo, d)
		if err != nil {
			return nil, err
		}
		if tags.IsPartial && !slices.ContainsFunc(slices.Concat(tags.Own, tags.OfIndexes), isSelected) {
			return whole, nil
		}

		// A signature may release the image's own tags. An attachment's tag leads on to its subject.
		queue = append(queue, tags.Own...)
		for _, tag := range tags.OfIndexes {
			if manifestBehind(tag) != "" {
				queue = append(queue, tag)
			}
		}

		// Thousands of indexes can share a platform, and any one of their tags may move before its turn.
		if slices.ContainsFunc(tags.OfIndexes, isSelected) {
			s.platforms = append(s.platforms, tags.Image)
		}
	}

	// No tag says which attachments belong to the images that are selected by digest.
	if len(isVisited) > 0 {
		for _, pinned := range p.options.pinned()[repo] {
			s.references[pinned.String()] = true
		}
	}
	return s, nil
}

// manifestBehind returns a reference that is a digest, or the subject of an attachment's tag. It returns "" for other
// tags.
func manifestBehind(reference string) digest.Digest {
	subject, _ := fsm.SubjectOfTag(oci.Tag(reference))
	named, _ := oci.ParseDigest(reference)
	return cmp.Or(subject, named)
}

func (p *Replicator) newCopier() *copier {
	options := Options{Selection: p.options.Selection, DryRun: p.options.DryRun, Partial: WithoutManifests}
	sender := newBlobSender(p.from, p.to, options)
	sender.holders = &p.holders

	return &copier{
		from:       p.from,
		to:         replication{blobSender: sender, source: p.from, destination: p.to},
		selection:  options.Selection,
		dryRun:     options.DryRun,
		partial:    options.Partial,
		imageSlots: semaphore.NewWeighted(imagesAtOnce),
	}
}

// scope narrows a transfer to a part of its selection. A nil scope includes everything.
type scope struct {
	// repos lists the repositories. Those that are missing are ignored, unless they are required.
	repos, required []string
	// references holds tags and digests. If it is nil, the scope includes the whole of each repository.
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
