package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Restored summarizes what RestoreRepositories restored into a running cluster.
type Restored struct {
	Repositories uint64 `json:"repositories"`
	Tags         uint64 `json:"tags"`
	// SentBlobs and SentBytes count the blobs that had to be uploaded because the cluster didn't have them.
	SentBlobs int64 `json:"sent_blobs"`
	SentBytes int64 `json:"sent_bytes"`
	// Lost lists the images that couldn't be restored, because they are incomplete or corrupt in the backup.
	Lost []string `json:"lost,omitempty"`
	// Omissions gives the reasons for the lost images, and lists everything else that was left out.
	transfer.Omissions
}

// RestoreRepositories pushes the backed-up repositories that match a pattern to a running cluster. It uploads only what
// the cluster doesn't have, so it can be run again after an interruption. If newName isn't empty, the pattern must
// match a single repository, which is restored under that name.
//
// RestoreRepositories fails without changing anything if one of the tags now points to a different image in the
// cluster. It returns a *client.Error if the node refuses a request.
func (t *Target) RestoreRepositories(
	ctx context.Context, p Point, patternText, newName string, to *client.Client, progress Progress,
) (_ Restored, err error) {
	if err := t.authenticate(p); err != nil {
		return Restored{}, err
	}

	state, closeState, err := t.openState(ctx, p)
	if err != nil {
		return Restored{}, err
	}
	defer func() { err = errors.Join(err, closeState()) }()

	names, err := repositories(state.State, patternText)
	if err != nil {
		return Restored{}, err
	}

	source := pointSource{target: t, state: state.State}
	var totalBytes int64
	for _, name := range names {
		info, err := state.RepoInfo(name)
		if err != nil {
			return Restored{}, err
		}
		totalBytes += info.Bytes

		if err := source.checkTags(ctx, name, cmp.Or(newName, string(name)), to); err != nil {
			return Restored{}, err
		}
	}

	result, copyErr := transfer.Copy(ctx, source, to, transfer.Options{
		Patterns: []string{patternText},
		As:       newName,
		Restore:  true,
		Thorough: true,
		Partial:  transfer.WithoutLayers, // A pull-through cache has only what clients have pulled.
		Holders:  source.holders,
		Approve:  t.Approve,
		Progress: func(r transfer.Result) { progress(int64(r.Fraction()*float64(totalBytes)), totalBytes) },
	})

	restored, imageErr := summarize(result, len(names))
	if copyErr != nil {
		return restored, copyErr
	}

	for _, name := range names {
		if err := source.restoreTexts(ctx, name, cmp.Or(newName, string(name)), to); err != nil {
			return restored, errors.Join(imageErr, fmt.Errorf("restore the description and README of %s: %w", name, err))
		}
	}

	return restored, imageErr
}

// summarize converts the result of a transfer. Images that are incomplete in the backup are reported as lost. If any
// image failed for another reason, summarize also returns the first such error.
func summarize(result transfer.Result, repositoryCount int) (Restored, error) {
	restored := Restored{
		Repositories: uint64(repositoryCount),
		Tags:         uint64(result.Added + result.Unchanged),
		SentBlobs:    result.Blobs,
		SentBytes:    result.Bytes,
		Omissions:    result.Omissions,
	}

	var firstErr error
	for _, failure := range result.Failures {
		lost := isLost(failure.Err)

		if lost {
			restored.Lost = append(restored.Lost, failure.Image)
		}
		if !lost && firstErr == nil {
			firstErr = fmt.Errorf("restore %s: %w", failure.Image, failure.Err)
		}
	}

	return restored, firstErr
}

// isLost reports whether err means that a part of an image is missing or corrupt in the backup.
func isLost(err error) bool {
	_, corruptManifest := errors.AsType[*fsm.DamagedManifestError](err)
	corruptBlob := errors.Is(err, ErrDamaged) || errors.Is(err, transfer.ErrWrongBytes)

	return corruptManifest || corruptBlob || errors.Is(err, fs.ErrNotExist)
}

// openState extracts the state of a backup to a temporary file and opens it. The caller must call closeState, which
// also deletes the file.
func (t *Target) openState(ctx context.Context, p Point) (state *fsm.Machine, closeState func() error, err error) {
	from, err := t.decrypted(ctx)
	if err != nil {
		return nil, nil, err
	}

	tempDir, err := os.MkdirTemp("", "pier-restore-")
	if err != nil {
		return nil, nil, err
	}

	state, err = t.extractState(ctx, from, p, filepath.Join(tempDir, "state.db"))
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(tempDir))
	}

	closeState = func() error { return errors.Join(state.Close(), os.RemoveAll(tempDir)) }
	return state, closeState, nil
}

// repositories lists the repositories of a state that match a pattern. It returns an error if there are none.
func repositories(state *fsm.State, patternText string) ([]oci.Repo, error) {
	if bucket, _ := state.Bucket(); bucket.Mode != model.NoBucket {
		return nil, errors.New("a bucket's snapshot can only be restored as a whole; " +
			"restore it into an empty data directory, start a node there, and copy the repository with `pier import`")
	}

	selected, err := pattern.Parse(patternText)
	if err != nil {
		return nil, err
	}

	var names []oci.Repo
	for name, err := range state.AllRepositories(selected.Prefix(), "") {
		if err != nil {
			return nil, err
		}
		if selected.Match(string(name)) {
			names = append(names, name)
		}
	}

	if len(names) == 0 {
		return nil, fmt.Errorf("the backup has no repository %s", selected)
	}

	return names, nil
}

// pointSource lets transfer.Copy read images from a backup. Tags and manifests come from the backup's state, and blobs
// from the target.
type pointSource struct {
	target *Target
	state  *fsm.State
}

// checkTags returns an error if restoring the repository to destination would move a tag that exists in the cluster.
func (s pointSource) checkTags(ctx context.Context, repo oci.Repo, destination string, to *client.Client) error {
	currentTags, err := to.Tags(ctx, destination)
	if err != nil {
		return err
	}

	for _, tag := range currentTags {
		backedUp, err := s.state.ResolveTag(repo, oci.Tag(tag.Name))
		if err == nil && backedUp != tag.Digest {
			return fmt.Errorf("%s:%s points at another image now, so nothing was changed; "+
				"restore under another name, such as --as %[1]s-restored", destination, tag.Name)
		}
	}

	return nil
}

// restoreTexts restores a repository's description and README, but keeps any that the destination has now.
func (s pointSource) restoreTexts(ctx context.Context, repo oci.Repo, destination string, to *client.Client) error {
	info, infoErr := s.state.RepoInfo(repo)
	readme, readmeErr := s.state.Readme(repo)
	if err := errors.Join(infoErr, readmeErr); err != nil {
		return err
	}
	if info.Description == "" && readme == "" {
		return nil
	}

	current, err := client.GetReadme.Do(ctx, to, client.RepositoryName{Repository: destination})
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Code == "NAME_UNKNOWN" {
		return nil // The repository had no image to restore.
	}
	if err != nil {
		return err
	}

	return client.SetRepository.Run(ctx, to, client.RepositoryChange{
		Repository:  destination,
		Description: new(cmp.Or(current.Description, info.Description)),
		Readme:      new(cmp.Or(current.Readme, readme)),
	})
}

// Repositories returns the names of all repositories in the backup. It fails if there are none.
func (s pointSource) Repositories(context.Context) ([]string, error) {
	repos, err := repositories(s.state, "**")
	if err != nil {
		return nil, err
	}

	var names []string
	for _, repo := range repos {
		names = append(names, string(repo))
	}

	return names, nil
}

// Images returns the tags of a repository, oldest first. It adds the replaced images that a tagged index lists, because
// their origins must be known when the index is restored.
func (s pointSource) Images(_ context.Context, repo string) (all []transfer.Image, err error) {
	for t, err := range s.state.AllTagsByTime(oci.Repo(repo)) {
		if err != nil {
			return nil, err
		}
		all = append(all, transfer.Image{Tag: string(t.Tag), Digest: t.Digest, Pushed: t.Pushed})
	}

	slices.Reverse(all)

	origins, err := s.state.Origins(oci.Repo(repo))
	if err != nil {
		return nil, err
	}

	origins = slices.DeleteFunc(origins, func(origin fsm.Untagged) bool {
		return origin.Cause != fsm.Replaced || !s.state.IsTagged(oci.Repo(repo), origin.Digest)
	})
	return s.appendUntagged(all, oci.Repo(repo), origins)
}

// Untagged returns all manifests of a repository, in the order in which they became untagged. Only those that were
// pinned or cached are pinned again. The others are left to the rules of the destination, which goes by their origins.
func (s pointSource) Untagged(_ context.Context, repo string) ([]transfer.Image, error) {
	origins, err := s.state.Origins(oci.Repo(repo))
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(origins, func(a, b fsm.Untagged) int { return a.Since.Compare(b.Since) })

	hasOrigin := make(map[digest.Digest]bool, len(origins))
	for _, origin := range origins {
		hasOrigin[origin.Digest] = true
	}

	for d, err := range s.state.AllManifests(oci.Repo(repo)) {
		if err != nil {
			return nil, err
		}
		if !hasOrigin[d] {
			origins = append(origins, fsm.Untagged{Digest: d})
		}
	}

	return s.appendUntagged(nil, oci.Repo(repo), origins)
}

// appendUntagged appends an image without a tag to all for each of the origins.
func (s pointSource) appendUntagged(
	all []transfer.Image, repo oci.Repo, origins []fsm.Untagged,
) ([]transfer.Image, error) {
	for _, origin := range origins {
		kept, err := s.state.IsKept(repo, origin.Digest)
		if err != nil {
			return nil, err
		}

		image := transfer.Image{Digest: origin.Digest, Expires: !kept, Origin: origin.Origin()}
		if s.isUncached(repo, origin.Digest) {
			image.Err = transfer.ErrNotCached
		}
		all = append(all, image)
	}

	return all, nil
}

// isUncached reports whether a mirrored repository had an intact manifest without its layers. That is normal for a
// pull-through cache, and doesn't mean that the backup has lost anything.
func (s pointSource) isUncached(repo oci.Repo, d digest.Digest) bool {
	info, err := s.state.RepoInfo(repo)
	if err != nil || info.Upstream == "" {
		return false
	}

	_, err = s.state.Manifest(repo, d)
	return err == nil && !s.state.IsComplete(repo, d)
}

// Manifest returns the media type and body of the manifest with the given digest, or fs.ErrNotExist.
func (s pointSource) Manifest(_ context.Context, repo, reference string) (string, []byte, error) {
	m, err := s.state.Manifest(oci.Repo(repo), digest.Digest(reference))
	if errors.Is(err, fsm.ErrManifestUnknown) {
		err = fs.ErrNotExist
	}
	return m.MediaType, m.Body, err
}

// CheckBlob returns fs.ErrNotExist if the blob wasn't part of the repository when the backup was made.
func (s pointSource) CheckBlob(_ context.Context, repo string, d digest.Digest) error {
	_, err := s.state.Blob(oci.Repo(repo), d)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return fs.ErrNotExist
	}
	return err
}

// Blob returns the contents of a blob and its size in bytes. It doesn't have to convert unknown blobs to
// fs.ErrNotExist, because a transfer with the Thorough option calls CheckBlob first.
func (s pointSource) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	b, err := s.state.Blob(oci.Repo(repo), d)
	if err != nil {
		return nil, 0, err
	}

	// If the caller closes the reader early, the next write fails and the goroutine exits.
	r, w := io.Pipe()
	go func() {
		err := s.target.ReadBlob(ctx, d, w)
		_ = w.CloseWithError(err)
	}()

	return r, b.Size, nil
}

// Referrers lists the referrers of a manifest, so that signatures are restored before the tags that need them.
// It leaves uncached referrers to Untagged.
func (s pointSource) Referrers(_ context.Context, repo string, subject digest.Digest) ([]digest.Digest, error) {
	referrers, err := referrersIn(s.state, oci.Repo(repo), subject)
	return slices.DeleteFunc(referrers, func(d digest.Digest) bool { return s.isUncached(oci.Repo(repo), d) }), err
}

// holders returns the repositories that contained a blob when the backup was made. If the cluster still has the blob in
// one of them, the transfer can mount it instead of uploading it.
func (s pointSource) holders(d digest.Digest) (names []string) {
	reasons, _ := s.state.Why(d) // If the lookup fails, the blob is simply uploaded.
	for _, reason := range reasons {
		names = append(names, string(reason.Repo))
	}
	return slices.Compact(names)
}
