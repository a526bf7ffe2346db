package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
)

// maxMounts is how many repositories of the cluster are asked for a blob before the blob is sent.
const maxMounts = 5

// Restored counts what was restored into a running cluster.
type Restored struct {
	Repositories uint64   `json:"repositories"`
	Tags         uint64   `json:"tags"`
	SentBlobs    int64    `json:"sent_blobs"` // that the cluster lacked
	SentBytes    int64    `json:"sent_bytes"`
	Lost         []string `json:"lost,omitempty"` // images that are incomplete or damaged in the backup
}

// RestoreRepositories pushes the repositories that match a pattern (NAME, PREFIX/** or **) to a running cluster. If the
// argument as isn't empty, it is the new name of the only matching repository. Only what the cluster lacks is added. If
// a tag points at another image there, RestoreRepositories fails and changes nothing. After an interruption, call it
// again. If the node refuses a call, the error is a *client.Error.
func (t *Target) RestoreRepositories(
	ctx context.Context, p Point, pattern, as string, to *client.Client, progress Progress,
) (out Restored, err error) {
	state, done, err := t.openState(ctx, p)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, done()) }()
	names, err := repositories(state, pattern)
	if err != nil {
		return out, err
	}
	var all []*restoration
	var total int64
	for _, name := range names {
		info, err := state.RepoInfo(name)
		if err != nil {
			return out, err
		}
		total += info.Bytes
		r := &restoration{
			Target: t, state: state, name: name, as: cmp.Or(as, string(name)), to: to, out: &out,
			pushed: map[digest.Digest]bool{},
		}
		if err := r.readTags(ctx); err != nil {
			return out, err
		}
		all = append(all, r)
	}
	var sum atomic.Int64
	for _, r := range all {
		r.progress = func(n int64) { progress(min(sum.Add(n), total), total) }
		if err := r.run(ctx); err != nil {
			return out, fmt.Errorf("restore %s: %w", r.as, err)
		}
	}
	return out, nil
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

// repositories lists the repositories of a state that match a pattern.
func repositories(state *fsm.State, pattern string) ([]fsm.Repo, error) {
	prefix, several := strings.CutSuffix(pattern, "**")
	if !several {
		_, err := state.RepoInfo(fsm.Repo(pattern))
		if errors.Is(err, fsm.ErrNameUnknown) {
			err = fmt.Errorf("the backup has no repository %s", pattern)
		}
		return []fsm.Repo{fsm.Repo(pattern)}, err
	}
	var out []fsm.Repo
	for after, more := "", true; more; {
		page, next, err := state.Repositories(prefix, after, pageSize)
		if err != nil {
			return nil, err
		}
		for _, name := range page {
			after = strings.TrimPrefix(string(name), prefix)
		}
		out, more = append(out, page...), next
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("the backup has no repository %s", pattern)
	}
	return out, nil
}

// restoration restores one repository.
type restoration struct {
	*Target
	state    *fsm.State
	name     fsm.Repo
	as       string // its name in the cluster
	to       *client.Client
	progress func(n int64)
	tags     []fsm.TagInfo          // that the cluster lacks, the last pushed tag first
	pushed   map[digest.Digest]bool // handled manifests; false: the backup lacks a part
	mu       sync.Mutex             // guards out while blobs are pushed
	out      *Restored
}

// readTags lists the tags to restore. It fails if a tag points at another image in the cluster.
func (r *restoration) readTags(ctx context.Context) error {
	there := map[string]string{}
	for request := (client.ListRequest{Repository: r.as}); ; {
		page, err := client.ListTags.Do(ctx, r.to, request)
		if refused, ok := errors.AsType[*client.Error](err); ok && refused.Status == 404 {
			break
		}
		if err != nil {
			return err
		}
		for _, t := range page.Tags {
			there[t.Name] = t.Digest
		}
		if request.After = page.Next; page.Next == "" {
			break
		}
	}
	for next, more := "", true; more; more = next != "" {
		var page []fsm.TagInfo
		var err error
		if page, next, err = r.state.TagsByTime(r.name, next, pageSize); err != nil {
			return err
		}
		for _, t := range page {
			now, exists := there[string(t.Tag)]
			if exists && now != t.Digest.String() {
				return fmt.Errorf("%s:%s points at another image now, so nothing was changed; "+
					"restore under another name, such as --as %s-restored", r.as, t.Tag, r.as)
			}
			if exists {
				r.out.Tags++
			} else {
				r.tags = append(r.tags, t)
			}
		}
	}
	return nil
}

func (r *restoration) run(ctx context.Context) error {
	var last digest.Digest
	for more := true; more; {
		var page []digest.Digest
		var err error
		if page, more, err = r.state.Manifests(r.name, last, pageSize); err != nil {
			return err
		}
		for _, d := range page {
			if last = d; ctx.Err() != nil {
				return ctx.Err()
			}
			if err := r.pushImage(ctx, d); err != nil {
				return err
			}
		}
	}
	for _, t := range slices.Backward(r.tags) { // the oldest first, as in the backup
		if !r.pushed[t.Digest] {
			r.out.Lost = append(r.out.Lost, r.as+":"+string(t.Tag))
			continue
		}
		request := client.SetTagsRequest{
			Repository: r.as, Digest: t.Digest.String(), Tags: []string{string(t.Tag)}, Pushed: t.Pushed,
		}
		if err := client.SetTags.Run(ctx, r.to, request); err != nil {
			return fmt.Errorf("tag %s: %w", t.Tag, err)
		}
		r.out.Tags++
	}
	r.out.Repositories++
	return nil
}

// pushImage first pushes, recursively, the manifests that a manifest refers to, and then the manifest itself.
func (r *restoration) pushImage(ctx context.Context, d digest.Digest) error {
	isHandled := func(d digest.Digest) bool { _, handled := r.pushed[d]; return handled }
	for left := []digest.Digest{d}; len(left) > 0; {
		next := left[len(left)-1]
		if isHandled(next) {
			left = left[:len(left)-1]
			continue
		}
		m, err := r.state.Manifest(r.name, next)
		if _, damaged := errors.AsType[*fsm.DamagedManifestError](err); damaged {
			r.pushed[next] = false
			continue
		}
		if err != nil {
			return err
		}
		blobs, parts, err := r.parts(m)
		if err != nil {
			return err
		}
		if waiting := slices.DeleteFunc(slices.Clone(parts), isHandled); len(waiting) > 0 {
			left = append(left, waiting...)
			continue
		}
		whole := !slices.ContainsFunc(parts, func(part digest.Digest) bool { return !r.pushed[part] })
		if whole {
			if whole, err = r.pushManifest(ctx, m, blobs); err != nil {
				return fmt.Errorf("%s: %w", next, err)
			}
		}
		r.pushed[next] = whole
	}
	return nil
}

// parts returns the blobs and manifests that a manifest refers to, without those that the repository lacks.
func (r *restoration) parts(m fsm.Manifest) (blobs []model.Blob, manifests []digest.Digest, err error) {
	parsed, err := fsm.ParseManifest(m.MediaType, m.Body)
	for _, d := range parsed.Needs {
		if b, err := r.state.Blob(r.name, d); err == nil {
			blobs = append(blobs, b)
		}
		if _, err := r.state.StatManifest(r.name, d); err == nil {
			manifests = append(manifests, d)
		}
	}
	return blobs, manifests, err
}

// pushManifest pushes a manifest and its blobs. It returns false if the backup lacks a part that the cluster requires.
func (r *restoration) pushManifest(ctx context.Context, m fsm.Manifest, blobs []model.Blob) (whole bool, err error) {
	group, pushing := errgroup.WithContext(ctx)
	group.SetLimit(copies)
	for _, b := range blobs {
		group.Go(func() error { return r.pushBlob(pushing, b) })
	}
	err = group.Wait()
	if errors.Is(err, ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	err = r.to.PushManifest(ctx, r.as, m.MediaType, m.Digest, m.Body)
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Status == http.StatusBadRequest {
		return false, nil // for example, an index lists a deleted signature
	}
	return err == nil, err
}

func (r *restoration) pushBlob(ctx context.Context, b model.Blob) error {
	defer r.progress(b.Size)
	if has, err := r.to.HasBlob(ctx, r.as, b.Digest); has || err != nil {
		return err
	}
	if mounted, err := r.mountBlob(ctx, b.Digest); mounted || err != nil {
		return err
	}
	err := r.to.PushBlob(ctx, r.as, b.Digest, verified(b.Digest, func(w io.Writer) error {
		return r.ReadBlob(ctx, b.Digest, w)
	}))
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.out.SentBlobs++
		r.out.SentBytes += b.Size
	}
	return err
}

// mountBlob mounts a blob from another repository of the cluster. It tries the repositories that have the blob in the
// backup.
func (r *restoration) mountBlob(ctx context.Context, d digest.Digest) (bool, error) {
	reasons, err := r.state.Why(d)
	if err != nil {
		return false, err
	}
	tried := map[fsm.Repo]bool{fsm.Repo(r.as): true}
	for _, reason := range reasons {
		if tried[reason.Repo] || len(tried) > maxMounts {
			continue
		}
		tried[reason.Repo] = true
		from := string(reason.Repo)
		if has, err := r.to.HasBlob(ctx, from, d); err != nil || !has {
			continue // it was deleted there, or the user has no right to pull it
		}
		if mounted, err := r.to.MountBlob(ctx, r.as, from, d); mounted || err != nil {
			return mounted, err
		}
	}
	return false, ctx.Err()
}
