package mirror

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/oci"
)

// bridge connects transfer.Sync to an upstream and its mirrored repositories. It implements transfer.SyncDestination,
// and the methods of transfer.ManifestSource that don't choose what to copy. Both sides use the local repository names.
//
// The bridge fetches and stores content with the same functions as pulls do, so a sync and a pull share their
// downloads.
type bridge struct {
	m        *Mirror
	upstream *client
	start    uint64 // the log index at which the bridge was created
	began    time.Time

	dryRun     bool
	previous   syncRecord       // the record of the previous sync run, which is needed to date new tags
	onDownload func(model.Blob) // called for each blob that is downloaded, or that a dry run would download
}

func (m *Mirror) newBridge(upstream *client) *bridge {
	return &bridge{
		m:          m,
		upstream:   upstream,
		began:      time.Now(),
		start:      m.cfg.State.AppliedIndex(),
		onDownload: func(model.Blob) {},
	}
}

func (b *bridge) repository(name string) *Repository {
	return &Repository{m: b.m, upstream: b.upstream, name: oci.Repo(name), syncStart: b.start}
}

// Manifest downloads a manifest only if the mirrored repository lacks it, to use as little of the upstream's rate limit
// as possible.
func (b *bridge) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	m, _, err := b.repository(repo).readManifest(ctx, digest.Digest(reference))
	if errors.Is(err, remote.ErrNotFound) {
		return "", nil, fs.ErrNotExist
	}
	return m.MediaType, m.Body, err
}

var _ transfer.ManifestParser = (*bridge)(nil)

// ParseManifest parses a manifest within the node's memory budget for parsing.
func (b *bridge) ParseManifest(ctx context.Context, repo, mediaType string, body []byte) (oci.Parsed, error) {
	m, err := b.repository(repo).parse(ctx, "", mediaType, body)
	return m.Parsed, err
}

// SelectPlatforms finds the entries of an index that are for other platforms, within the node's memory budget.
func (b *bridge) SelectPlatforms(
	ctx context.Context, index []byte, platforms []string,
) (map[digest.Digest]bool, []string, error) {
	permit, err := b.m.cfg.Images.Parsing.Acquire(ctx, b.upstream.caller().Source, int64(len(index)), nil)
	if err != nil {
		return nil, nil, err
	}
	defer permit.Release()

	excluded, matched := transfer.SelectPlatforms(index, platforms)
	return excluded, matched, nil
}

func (b *bridge) Referrers(ctx context.Context, repo string, subject digest.Digest) ([]digest.Digest, error) {
	r := b.repository(repo)
	referrers, err := r.viewer().FindReferrers(ctx, r.remoteName(), subject)

	wasPurged := func(d digest.Digest) bool { return b.m.CheckPurged(oci.Repo(repo), d) != nil }
	return slices.DeleteFunc(referrers, wasPurged), err
}

// PlanTag looks up a tag at the upstream. It returns transfer.ErrSkipTag for a tag that was deleted locally, whose
// image was purged, or whose update is being delayed.
func (b *bridge) PlanTag(ctx context.Context, repo, name string) (current, next digest.Digest, err error) {
	r := b.repository(repo)
	tag := oci.Tag(name)

	// Read the local tag first. If a pull moves it afterwards, PushManifest won't overwrite it with an older image.
	current, _ = b.m.cfg.State.ResolveTag(r.name, tag)

	latest, err := r.statManifest(ctx, name)
	if errors.Is(err, remote.ErrNotFound) {
		return "", "", fs.ErrNotExist
	}
	if err != nil {
		return "", "", err
	}

	// A tag that a user or a retention policy has deleted must not come back with every sync run.
	deleted, err := b.m.cfg.State.WasDeleted(r.name, tag, latest.Digest)
	if err != nil {
		return "", "", err
	}
	if deleted {
		return "", "", transfer.ErrSkipTag
	}

	allowed, err := r.judge(ctx, tagMove{tag: tag, from: current}, latest.Digest, b.dryRun)
	if _, wasPurged := errors.AsType[*images.RequestError](err); wasPurged {
		return "", "", transfer.ErrSkipTag
	}
	if err != nil {
		return "", "", err
	}
	if allowed.delay > 0 {
		return "", "", transfer.ErrSkipTag
	}

	return current, latest.Digest, nil
}

// entriesInUse implements transfer.SyncOptions.InUse, with the same rule that applies when a pull moves a tag.
func (b *bridge) entriesInUse(
	ctx context.Context, repo, tag string, current, next digest.Digest,
) ([]digest.Digest, error) {
	r := b.repository(repo)
	index, _, err := r.readManifest(ctx, next) // A dry run hasn't stored the index.
	if err != nil {
		return nil, err
	}

	permit, err := b.m.cfg.Images.Parsing.Acquire(ctx, b.upstream.caller().Source, int64(len(index.Body)), nil)
	if err != nil {
		return nil, err
	}
	decoded, err := inspect.DecodeManifest(index.Body)
	entries := slices.Collect(b.m.cfg.Images.Inspector.Inspect(ctx, r.name).Entries(decoded, inspect.MaxListed))
	permit.Release()

	if err != nil {
		parsed, err := b.ParseManifest(ctx, repo, index.MediaType, index.Body)
		return parsed.Needs, err // Any entry may be in use.
	}

	update := tagUpdate{Repository: r, move: tagMove{tag: oci.Tag(tag), from: current}, image: next}
	platforms := update.selectInUse(ctx, entries)
	return append(platforms, attestationsOf(entries, platforms)...), nil
}

// AcceptsSparseIndexes reports whether the repository's policy allows indexes that lack some platforms. The state
// machine checks this policy for a push, but can't do so for mirrored repositories, where a pull stores an index before
// any of its platforms.
func (b *bridge) AcceptsSparseIndexes(repo string) bool {
	_, rules, err := b.m.cfg.State.PoliciesOf(oci.Repo(repo))
	return err == nil && rules.SparseIndexes
}

func (b *bridge) HasManifest(_ context.Context, repo string, d digest.Digest) (bool, error) {
	_, err := b.m.cfg.State.Manifest(oci.Repo(repo), d)
	return err == nil, nil
}

// PushManifest stores a manifest and sets its tag, unless a pull has changed the tag since PlanTag.
func (b *bridge) PushManifest(ctx context.Context, repo string, push model.ManifestPush) error {
	r := b.repository(repo)
	m, err := r.parse(ctx, push.Digest, push.MediaType, push.Body)
	if err != nil {
		return err
	}

	move := tagMove{tag: oci.Tag(push.Tag), from: push.Replaces}
	var pushed time.Time
	if move.addsTag() {
		// The undated tags of a run share one time, so that retention doesn't rank them by the order of the copy.
		pushed = cmp.Or(r.timeOfNewTag(ctx, m, b.previous.notBefore(r, move.tag)), b.began)
	}

	err = r.store(ctx, m, move, pushed, false)
	if errors.Is(err, fsm.ErrConditionFailed) {
		return nil
	}
	return err
}

// FetchBlobs downloads the blobs of a manifest. Like a push, it then waits until enough nodes have replicas.
func (b *bridge) FetchBlobs(
	ctx context.Context, repo string, manifest digest.Digest, required, optional []oci.Descriptor,
) ([]digest.Digest, error) {
	r := b.repository(repo)
	if b.dryRun {
		b.countDownloads(r, required)
		return nil, b.countOptionalDownloads(ctx, r, optional)
	}

	// For an image that is already stored, only the blobs that were never pulled or were evicted need any work.
	state := b.m.cfg.State
	if _, err := state.StatManifest(r.name, manifest); err == nil {
		isLinked := func(d oci.Descriptor) bool {
			_, err := state.Blob(r.name, d.Digest)
			return err == nil
		}
		required = slices.DeleteFunc(slices.Clone(required), isLinked)
		optional = slices.DeleteFunc(slices.Clone(optional), isLinked)
	}

	linked, missing, err := b.fetchAll(ctx, r, required, optional)
	if err != nil || len(linked) == 0 {
		return missing, err
	}
	return missing, b.m.cfg.Blobs.Ensure(ctx, linked)
}

// countDownloads reports the blobs that the cluster doesn't have from this upstream yet.
func (b *bridge) countDownloads(r *Repository, blobs []oci.Descriptor) {
	for _, d := range blobs {
		if _, ok := r.delivered(d.Digest); !ok {
			b.onDownload(model.Blob{Digest: d.Digest, Size: max(d.Size, 0)})
		}
	}
}

// countOptionalDownloads is like countDownloads, but reports only the blobs that the upstream serves.
func (b *bridge) countOptionalDownloads(ctx context.Context, r *Repository, blobs []oci.Descriptor) error {
	for _, d := range blobs {
		if _, ok := r.delivered(d.Digest); ok {
			continue
		}

		// A dry run may use settings that aren't stored yet, so it doesn't share its requests with pulls.
		size, err := r.viewer().StatBlob(ctx, r.remoteName(), d.Digest)
		if errors.Is(err, remote.ErrNotFound) || remote.IsRefusal(err) {
			continue
		}
		if err != nil {
			return err
		}

		b.onDownload(model.Blob{Digest: d.Digest, Size: size})
	}
	return nil
}

// fetchAll fetches blobs concurrently. It returns those that the repository now has, and those that the upstream lacks.
func (b *bridge) fetchAll(
	ctx context.Context, r *Repository, required, optional []oci.Descriptor,
) (linked []model.Blob, missing []digest.Digest, err error) {
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(blobsAtOnce)

	for i, d := range slices.Concat(required, optional) {
		isOptional := i >= len(required)
		group.Go(func() error {
			blob, downloaded, err := r.fetchBlob(ctx, d.Digest)
			failure, _ := errors.AsType[*remote.Error](err)

			mu.Lock()
			defer mu.Unlock()

			switch {
			case failure != nil && failure.Status == http.StatusNotFound, isOptional && remote.IsRefusal(err):
				missing = append(missing, d.Digest)
				return nil
			case err != nil:
				return err
			case d.Size >= 0 && d.Size != blob.Size:
				return r.failure("the manifest gives a wrong size for the layer " + d.Digest.String())
			}

			linked = append(linked, blob)
			if downloaded {
				b.onDownload(blob)
			}
			return nil
		})
	}

	err = group.Wait()
	return linked, missing, err
}
