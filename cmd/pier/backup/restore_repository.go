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
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images/transfer"
	"pier/internal/pattern"
)

// Restored counts what was restored into a running cluster.
type Restored struct {
	Repositories uint64   `json:"repositories"`
	Tags         uint64   `json:"tags"`
	SentBlobs    int64    `json:"sent_blobs"` // that the cluster lacked
	SentBytes    int64    `json:"sent_bytes"`
	Lost         []string `json:"lost,omitempty"` // images that are incomplete or damaged in the backup
}

// RestoreRepositories pushes the repositories that match a pattern to a running cluster. If the
// argument as isn't empty, it is the new name of the only matching repository. Only what the cluster lacks is added. If
// a tag points at another image there, RestoreRepositories fails and changes nothing. After an interruption, call it
// again. If the node refuses a call, the error is a *client.Error.
func (t *Target) RestoreRepositories(
	ctx context.Context, p Point, patternText, as string, to *client.Client, progress Progress,
) (out Restored, err error) {
	state, done, err := t.openState(ctx, p)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, done()) }()
	names, err := repositories(state, patternText)
	if err != nil {
		return out, err
	}
	source := pointSource{t, state}
	var total int64
	for _, name := range names {
		info, err := state.RepoInfo(name)
		if err == nil {
			err = source.checkTags(ctx, name, cmp.Or(as, string(name)), to)
		}
		if err != nil {
			return out, err
		}
		total += info.Bytes
	}
	r, err := transfer.Copy(ctx, source, to, transfer.Options{
		Selection: transfer.Selection{Patterns: []string{patternText}, As: as},
		Thorough:  true, Holders: source.holders,
		Progress: func(r transfer.Result) { progress(int64(r.Fraction()*float64(total)), total) },
	})
	out = Restored{
		Repositories: uint64(len(names)), Tags: uint64(r.Added + r.Unchanged), SentBlobs: r.Blobs, SentBytes: r.Bytes,
	}
	for _, f := range r.Failures {
		if !isLost(f.Err) {
			err = cmp.Or(err, fmt.Errorf("restore %s: %w", f.Image, f.Err))
		} else if !strings.Contains(f.Image, "@") {
			out.Lost = append(out.Lost, f.Image)
		}
	}
	return out, err
}

// isLost reports whether an error says that the backup lacks a part of an image.
func isLost(err error) bool {
	_, damaged := errors.AsType[*fsm.DamagedManifestError](err)
	return damaged || errors.Is(err, ErrDamaged) || errors.Is(err, transfer.ErrWrongBytes) || errors.Is(err, fs.ErrNotExist)
}

// openState opens a copy of a point's state. The caller must call done.
func (t *Target) openState(ctx context.Context, p Point) (state *fsm.State, done func() error, err error) {
	from, err := t.decrypted(ctx)
	if err != nil {
		return nil, nil, err
	}
	temp, err := os.MkdirTemp("", "pier-restore-")
	if err != nil {
		return nil, nil, err
	}
	if state, err = writeState(ctx, from, p, filepath.Join(temp, "state.db")); err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(temp))
	}
	return state, func() error { return errors.Join(state.Close(), os.RemoveAll(temp)) }, nil
}

// repositories lists the repositories of a state that match a pattern. It returns an error if there are none.
func repositories(state *fsm.State, patternText string) ([]fsm.Repo, error) {
	selected, err := pattern.Parse(patternText)
	if err != nil {
		return nil, err
	}

	var names []fsm.Repo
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

// pointSource is a point of a backup as a source for transfer.Copy.
type pointSource struct {
	target *Target
	state  *fsm.State
}

// checkTags returns an error if a tag of a repository points at another image in the cluster, where its name is as.
func (s pointSource) checkTags(ctx context.Context, name fsm.Repo, as string, to *client.Client) error {
	there, err := to.Tags(ctx, as)
	for _, t := range there {
		if d, err := s.state.ResolveTag(name, fsm.Tag(t.Name)); err == nil && d != t.Digest {
			return fmt.Errorf("%s:%s points at another image now, so nothing was changed; "+
				"restore under another name, such as --as %[1]s-restored", as, t.Name)
		}
	}
	return err
}

func (s pointSource) Repositories(context.Context) (all []string, err error) {
	names, err := repositories(s.state, "**")
	for _, name := range names {
		all = append(all, string(name))
	}
	return all, err
}

// Images returns the tags, and all manifests without a tag.
func (s pointSource) Images(_ context.Context, repo string) (all []transfer.Image, err error) {
	tagged := make(map[digest.Digest]bool)
	for t, err := range s.state.AllTagsByTime(fsm.Repo(repo)) {
		if err != nil {
			return nil, err
		}
		all = append(all, transfer.Image{Tag: string(t.Tag), Digest: t.Digest, Pushed: t.Pushed})
		tagged[t.Digest] = true
	}
	slices.Reverse(all)

	for d, err := range s.state.AllManifests(fsm.Repo(repo)) {
		if err != nil {
			return nil, err
		}
		if !tagged[d] {
			all = append(all, transfer.Image{Digest: d})
		}
	}

	return all, nil
}

func (s pointSource) Manifest(_ context.Context, repo, reference string) (string, []byte, error) {
	m, err := s.state.Manifest(fsm.Repo(repo), digest.Digest(reference))
	if errors.Is(err, fsm.ErrManifestUnknown) {
		err = fs.ErrNotExist
	}
	return m.MediaType, m.Body, err
}

func (s pointSource) CheckBlob(_ context.Context, repo string, d digest.Digest) error {
	_, err := s.state.Blob(fsm.Repo(repo), d)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return fs.ErrNotExist
	}
	return err
}

// Blob is called after CheckBlob, since the copy is thorough.
func (s pointSource) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	b, err := s.state.Blob(fsm.Repo(repo), d)
	if err != nil {
		return nil, 0, err
	}
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(s.target.ReadBlob(ctx, d, w)) }() // ends when r is closed
	return r, b.Size, nil
}

func (pointSource) Referrers(context.Context, string, digest.Digest) ([]digest.Digest, error) {
	return nil, nil
}

// holders returns the repositories that have a blob in the backup. The cluster may still have it there.
func (s pointSource) holders(d digest.Digest) (names []string) {
	reasons, _ := s.state.Why(d) // without them, the blob is sent
	for _, reason := range reasons {
		names = append(names, string(reason.Repo))
	}
	return slices.Compact(names)
}
