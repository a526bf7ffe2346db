package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/oci"
)

// layouts is implemented by the targets that can hold OCI image layouts. All layouts share the blobs of the backup.
type layouts interface {
	layout(ctx context.Context, name string, index []byte) error
}

const (
	layoutVersion = `{"imageLayoutVersion":"1.0.0"}`
	// sharedBlobs is the path from a layout's folder to the blobs of the backup.
	sharedBlobs = "../../blobs"
	// layoutMark is the file that distinguishes a backup's layouts from those of other programs. It contains the name of
	// its folder, so a backup leaves a layout alone once the user has copied it to another name.
	layoutMark = "pier-layout.mark"
)

// writeLayouts writes an OCI image layout for each repository, so that other programs can read the images. It removes
// the layouts of repositories that no longer exist.
func (r *run) writeLayouts(ctx context.Context, state *fsm.State, to layouts) error {
	obsolete, err := listFolder(ctx, r.to, "images")
	if err != nil {
		return err
	}

	counts, err := state.Counts()
	if err != nil {
		return err
	}

	var done int64
	for name, err := range state.AllRepositories("", "") {
		if err != nil {
			return err
		}

		if err := ctx.Err(); err != nil {
			return err
		}

		r.onStep.report(done, int64(counts.Repositories), "writing the OCI layouts")
		done++

		folder := strings.ReplaceAll(string(name), "/", "+") // A repository name can't contain a plus sign.
		if err := r.writeLayout(ctx, state, name, to, path.Join("images", folder)); err != nil {
			return err
		}
		delete(obsolete, folder)
	}

	var errs []error
	for folder := range obsolete {
		errs = append(errs, r.removeLayout(ctx, path.Join("images", folder)))
	}
	return errors.Join(errs...)
}

// ownsLayout reports whether a backup wrote the layout in a folder. An empty layoutMark file is accepted too, because a
// power failure can leave the file empty.
func ownsLayout(ctx context.Context, in files, folder string) bool {
	mark, err := read(ctx, in, path.Join(folder, layoutMark))
	return err == nil && (len(mark) == 0 || string(mark) == path.Base(folder))
}

// removeLayout removes the files of a layout that a backup wrote, and then its folder if that is empty.
func (r *run) removeLayout(ctx context.Context, folder string) error {
	if !ownsLayout(ctx, r.to, folder) {
		return nil
	}
	return removeFolder(ctx, r.to, folder, "index.json", "oci-layout", "blobs", layoutCache, layoutMark)
}

// buildLayout stores the manifests of a repository's tagged images and of their referrers, and returns the content of
// the layout's index.json and the list of those manifests.
func (r *run) buildLayout(ctx context.Context, state *fsm.State, name oci.Repo) (layoutContent, error) {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)

	b := &layoutBuilder{run: r, state: state, repo: name, abort: abort, entries: make(map[string]v1.Descriptor)}
	options := transfer.SyncOptions{Concurrency: 1, Unlimited: true, Finished: b.checkOutcome}
	result, err := transfer.Sync(ctx, b, b, options)
	if err != nil {
		return layoutContent{}, err
	}

	for _, failure := range result.Failures {
		r.notInLayouts = append(r.notInLayouts, failure.Image)
	}

	index := v1.Index{
		SchemaVersion: 2,
		MediaType:     v1.MediaTypeImageIndex,
		Manifests:     []v1.Descriptor{},
	}
	for _, reference := range slices.Sorted(maps.Keys(b.entries)) {
		index.Manifests = append(index.Manifests, b.entries[reference])
	}

	encoded, err := json.Marshal(index)
	return layoutContent{index: encoded, manifests: b.manifests, complete: len(result.Failures) == 0}, err
}

// layoutBuilder is both the source and the destination of a transfer.Sync: it reads one repository from the state, and
// writes the manifests to the backup.
type layoutBuilder struct {
	run   *run
	state *fsm.State
	repo  oci.Repo
	abort context.CancelCauseFunc

	mu        sync.Mutex               // A tag may be set while the next image is being copied.
	entries   map[string]v1.Descriptor // the entries of index.json, by tag or by the digest of a referrer
	manifests []byte                   // a "DIGEST SIZE" line for each stored manifest
}

// checkOutcome aborts the backup if an image couldn't be added to the layout, unless the image itself is unusable. An
// unusable image is simply left out of the layout. That is safe because restores read manifests from the saved state,
// and the backup reports damaged manifests separately.
func (b *layoutBuilder) checkOutcome(outcome transfer.Outcome) {
	isUnusable := errors.Is(outcome.Err, fs.ErrNotExist) || errors.Is(outcome.Err, transfer.ErrTooManyManifests)
	if outcome.Err != nil && !isUnusable {
		b.abort(fmt.Errorf("add %s to its OCI layout: %w", outcome.Name, outcome.Err))
	}
}

func (b *layoutBuilder) Repositories(context.Context) ([]string, error) {
	return []string{string(b.repo)}, nil
}

func (b *layoutBuilder) Images(context.Context, string) ([]transfer.Image, error) {
	var images []transfer.Image
	for tag, err := range b.state.AllTags(b.repo, "") {
		if err != nil {
			return nil, err
		}
		images = append(images, transfer.Image{Tag: string(tag)})
	}
	return images, nil
}

func (b *layoutBuilder) Manifest(_ context.Context, _, reference string) (string, []byte, error) {
	m, err := b.state.Manifest(b.repo, digest.Digest(reference))
	return m.MediaType, m.Body, unreadableAsMissing(err)
}

func (b *layoutBuilder) Referrers(_ context.Context, _ string, subject digest.Digest) ([]digest.Digest, error) {
	return referrersIn(b.state, b.repo, subject)
}

// referrersIn implements transfer.ManifestSource.Referrers for a state.
func referrersIn(state *fsm.State, repo oci.Repo, subject digest.Digest) ([]digest.Digest, error) {
	var referrers []digest.Digest
	add := func(d oci.Descriptor) bool {
		referrers = append(referrers, d.Digest)
		return d.ArtifactType != oci.TypeBuildAttestation
	}

	err := errors.Join(
		state.Referrers(repo, subject, fsm.ReferrerQuery{Brief: true, SkipBuilds: true}, add),
		state.Referrers(repo, subject, fsm.ReferrerQuery{Brief: true, ArtifactType: oci.TypeBuildAttestation}, add),
	)
	return referrers, unreadableAsMissing(err)
}

// unreadableAsMissing converts the errors for unknown and damaged manifests to fs.ErrNotExist.
func unreadableAsMissing(err error) error {
	_, damaged := errors.AsType[*fsm.DamagedManifestError](err)
	if damaged || errors.Is(err, fsm.ErrManifestUnknown) {
		return fs.ErrNotExist
	}
	return err
}

// PlanTag treats every tag as new, because buildLayout writes the layout's index from scratch.
func (b *layoutBuilder) PlanTag(_ context.Context, _, tag string) (current, next digest.Digest, err error) {
	next, err = b.state.ResolveTag(b.repo, oci.Tag(tag))
	return "", next, err
}

// FetchBlobs copies nothing, because the backup already has all blobs. If a blob reference actually points to a
// manifest, FetchBlobs reports it as missing, so that the transfer copies it as a manifest.
func (b *layoutBuilder) FetchBlobs(
	_ context.Context, _ string, _ digest.Digest, required, optional []oci.Descriptor,
) ([]digest.Digest, error) {
	var manifests []digest.Digest
	for _, d := range slices.Concat(required, optional) {
		if _, err := b.state.Blob(b.repo, d.Digest); err == nil {
			continue
		}
		if _, err := b.state.StatManifest(b.repo, d.Digest); err == nil {
			manifests = append(manifests, d.Digest)
		}
	}
	return manifests, nil
}

func (b *layoutBuilder) AcceptsSparseIndexes(string) bool { return true }

// HasManifest always reports false, because the new backup has to list a manifest even if its file already exists.
func (b *layoutBuilder) HasManifest(context.Context, string, digest.Digest) (bool, error) {
	return false, nil
}

// PushManifest stores a manifest. Tags and referrers also get an entry in index.json, where other programs find them.
func (b *layoutBuilder) PushManifest(ctx context.Context, _ string, m model.ManifestPush) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	entry := v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: int64(len(m.Body))}

	err := b.run.store(ctx, m.Digest, entry.Size, func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(m.Body)), nil
	})
	if err != nil {
		b.abort(err) // checkOutcome would mistake a missing target directory for a missing manifest.
		return err
	}

	b.manifests = appendListLine(b.manifests, m.Digest, entry.Size)

	if m.Tag != "" {
		entry.Annotations = map[string]string{v1.AnnotationRefName: m.Tag}
		b.entries[m.Tag] = entry
	} else if subject, err := inspect.Subject(m.Body); subject != "" || err != nil {
		b.entries[m.Digest.String()] = entry
	}
	return nil
}
