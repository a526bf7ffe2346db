package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

// annotationName is the annotation with the tag of an image in an OCI image layout.
const annotationName = "org.opencontainers.image.ref.name"

// layouts is a target that can have OCI image layouts. They share the blobs of the backup.
type layouts interface {
	layout(ctx context.Context, name string, index []byte) error
}

const (
	layoutVersion = `{"imageLayoutVersion":"1.0.0"}`
	sharedBlobs   = "../../blobs" // relative to a layout's folder
	// layoutMark distinguishes a backup's layouts from those of other programs. It has the name of its folder, so a copy
	// under another name belongs to the user.
	layoutMark = "pier-layout.mark"
)

// writeLayouts writes an image layout of each repository, so that other programs can read the images.
func (r *run) writeLayouts(ctx context.Context, state *fsm.State, to layouts) error {
	old, err := r.to.list(ctx, "images")
	if err != nil {
		return err
	}
	now := make(map[string]bool)
	for after, more := "", true; more; {
		var repos []fsm.Repo
		if repos, more, err = state.Repositories("", after, pageSize); err != nil {
			return err
		}
		for _, name := range repos {
			after = string(name)
			folder := strings.ReplaceAll(after, "/", "+") // no repository name has a +
			now[folder] = true
			index, err := r.index(ctx, state, name)
			if err != nil {
				return err
			}
			if err := to.layout(ctx, path.Join("images", folder), index); err != nil {
				return err
			}
		}
	}
	for name := range old {
		if !now[name] {
			err = errors.Join(err, r.removeLayout(ctx, path.Join("images", name)))
		}
	}
	return err
}

// ownsLayout reports whether a backup wrote the layout in a folder. A power cut may have emptied the mark.
func ownsLayout(ctx context.Context, in files, folder string) bool {
	mark, err := read(ctx, in, path.Join(folder, layoutMark))
	return err == nil && (len(mark) == 0 || string(mark) == path.Base(folder))
}

// removeLayout removes the files of a layout that a backup wrote, and its folder if that is then empty.
func (r *run) removeLayout(ctx context.Context, folder string) error {
	if !ownsLayout(ctx, r.to, folder) {
		return nil
	}
	return removeFolder(ctx, r.to, folder, "index.json", "oci-layout", "blobs", layoutMark)
}

// index returns the index of a repository's layout, and stores its manifests.
func (r *run) index(ctx context.Context, state *fsm.State, name fsm.Repo) ([]byte, error) {
	index := struct {
		SchemaVersion int              `json:"schemaVersion"`
		MediaType     string           `json:"mediaType"`
		Manifests     []fsm.Descriptor `json:"manifests"`
	}{2, fsm.TypeOCIIndex, []fsm.Descriptor{}}
	r.manifests = make(map[digest.Digest]bool) // new for each repository, since others may lack parts of the same image
	for after, more := "", true; more; {
		var tags []fsm.Tag
		var err error
		if tags, more, err = state.Tags(name, after, pageSize); err != nil {
			return nil, err
		}
		for _, t := range tags {
			after = string(t)
			d, err := state.ResolveTag(name, t)
			if err != nil {
				return nil, err
			}
			m, err := r.storeManifest(ctx, state, name, d)
			if err != nil {
				return nil, err
			}
			m.Annotations = map[string]string{annotationName: string(t)}
			index.Manifests = append(index.Manifests, m)
		}
	}
	return json.Marshal(index)
}

// storeManifest stores a manifest and, recursively, the manifests that it lists.
func (r *run) storeManifest(
	ctx context.Context, state *fsm.State, name fsm.Repo, d digest.Digest,
) (fsm.Descriptor, error) {
	top, err := state.StatManifest(name, d)
	for left := map[digest.Digest]bool{d: true}; len(left) > 0 && err == nil; {
		for next := range left {
			delete(left, next)
			listed, failed := r.storeOne(ctx, state, name, next)
			_, damaged := errors.AsType[*fsm.DamagedManifestError](failed) // the point lists it as missing
			if !damaged && !errors.Is(failed, fsm.ErrManifestUnknown) {
				err = errors.Join(err, failed)
			}
			for _, m := range listed {
				left[m.Digest] = true
			}
		}
	}
	return fsm.Descriptor{MediaType: top.MediaType, Digest: d, Size: top.Size}, err
}

// storeOne stores a manifest and returns the manifests that it lists. It does nothing if the layout has the manifest.
func (r *run) storeOne(
	ctx context.Context, state *fsm.State, name fsm.Repo, d digest.Digest,
) ([]fsm.Descriptor, error) {
	if r.manifests[d] {
		return nil, nil
	}
	m, err := state.Manifest(name, d)
	if err != nil {
		return nil, err
	}
	r.manifests[d] = true
	err = r.store(ctx, d, m.Size, func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil })
	if err != nil {
		return nil, err
	}
	parsed, err := fsm.ParseManifest(m.MediaType, m.Body)
	return parsed.Manifests, err
}
