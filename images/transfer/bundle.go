package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/pattern"
)

const (
	listFile    = "pier-bundle.json"
	listVersion = 1
)

// bundleList is the file that makes an OCI layout a bundle.
type bundleList struct {
	Version int `json:"version"`
	// delivery is what this bundle changes. Previous is the last earlier bundle that changed something.
	delivery
	Previous *delivery `json:"previous,omitempty"`
	// Borrowed has the blobs that this bundle's images need, and that an earlier bundle has brought.
	Borrowed map[digest.Digest]origin `json:"borrowed,omitempty"`
	// Repositories and Blobs are what the receiver has after this bundle. The next bundle leaves that out.
	Repositories map[string]delivered     `json:"repositories"`
	Blobs        map[digest.Digest]origin `json:"blobs"`
}

// delivery has the changed tags and the new referrers of a bundle, by repository and in the order of their age.
type delivery struct {
	Name    string   `json:"name"`
	Changes imageSet `json:"changes"`
}

type delivered struct {
	Tags      map[string]digest.Digest `json:"tags"`
	Manifests []digest.Digest          `json:"manifests"` // sorted
	// Lacking has, sorted, what the manifests name and the repository doesn't have, such as foreign layers. The bundle
	// may have that for another repository.
	Lacking []digest.Digest `json:"lacking,omitempty"`
}

// origin names the bundle that has a blob, and up to maxMounts repositories that have it after the import.
type origin struct {
	Bundle       string   `json:"bundle"`
	Repositories []string `json:"repositories"`
}

func readList(in files) (list bundleList, err error) {
	if err = readJSON(in, listFile, &list); err == nil && list.Version != listVersion {
		err = fmt.Errorf("it is a bundle of version %d; upgrade this pier to read it", list.Version)
	}
	return list, err
}

// bundle is a file of Export. Its images are its changes.
type bundle struct {
	*ociLayout
	list bundleList
}

func openBundle(in files) (Opened, error) {
	l, _, err := readLayout(in)
	if err != nil {
		return nil, err
	}
	list, err := readList(in)
	l.imageSet = list.Changes
	for _, images := range l.imageSet {
		for n, i := range images {
			_, images[n].Err = fsm.ParseDigest(string(i.Digest))
		}
	}
	return &bundle{l, list}, err
}

// Images returns nothing for a repository without changes, so that the same patterns work for each bundle of a series.
func (b *bundle) Images(_ context.Context, repo string) ([]Image, error) {
	if _, known := b.list.Repositories[repo]; !known && b.imageSet[repo] == nil {
		return nil, fs.ErrNotExist
	}
	return b.imageSet[repo], nil
}

// Referrers returns nothing: a referrer belongs only to the repositories that list it as a change.
func (b *bundle) Referrers(context.Context, string, digest.Digest) ([]digest.Digest, error) {
	return nil, nil
}

func (b *bundle) lacks(repo string, d digest.Digest) bool {
	_, found := slices.BinarySearch(b.list.Repositories[repo].Lacking, d)
	return found
}

func (b *bundle) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	if b.lacks(repo, digest.Digest(reference)) {
		return "", nil, fs.ErrNotExist
	}
	return b.ociLayout.Manifest(ctx, repo, reference)
}

func (b *bundle) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	if b.lacks(repo, d) {
		return nil, 0, fs.ErrNotExist
	}
	content, size, err := b.ociLayout.Blob(ctx, repo, d)
	if from, borrowed := b.list.Borrowed[d]; borrowed && errors.Is(err, fs.ErrNotExist) {
		err = &borrowedBlobError{d, from.Bundle}
	}
	return content, size, err
}

// borrowedBlobError says that the destination lacks a blob of an earlier bundle.
type borrowedBlobError struct {
	blob   digest.Digest
	bundle string
}

func (e *borrowedBlobError) Error() string {
	return fmt.Sprintf("its layer %s came with %.200s, and isn't here; "+
		"import that bundle again, or export without --since", e.blob, e.bundle)
}

func (e *borrowedBlobError) Unwrap() error { return fs.ErrNotExist }

// OrderError refuses a bundle because its predecessor wasn't imported.
type OrderError struct{ Bundle, Needs string }

func (e *OrderError) Error() string {
	return fmt.Sprintf("%.200s has the changes since %.200s, and nothing of that bundle is here; import %.200[2]s first",
		e.Bundle, e.Needs)
}

// ImportOptions control an Import.
type ImportOptions struct {
	Options
	// AnyOrder imports a bundle also if its predecessor is missing.
	AnyOrder bool
	// Warn gets a sentence about a predecessor that is only partly there. It may be nil.
	Warn func(text string)
}

// Import is Copy for a source from Open. For a bundle that comes out of order it changes nothing, and returns an
// *OrderError.
func Import(ctx context.Context, from Source, to Destination, o ImportOptions) (Result, error) {
	b, isBundle := from.(*bundle)
	if !isBundle {
		return Copy(ctx, from, to, o.Options)
	}
	if err := b.checkOrder(ctx, to, o); err != nil {
		return Result{}, err
	}
	o.Holders = func(d digest.Digest) (names []string) {
		for _, repo := range b.list.Borrowed[d].Repositories {
			if name, err := o.rename(repo); err == nil {
				names = append(names, name)
			}
		}
		return names
	}
	return Copy(ctx, from, to, o.Options)
}

// checkOrder looks for the predecessor's changes at the destination. The destination keeps no record of bundles, and a
// policy may have deleted tags, so one change is enough. A bundle that was imported before may come again.
func (b *bundle) checkOrder(ctx context.Context, to Destination, o ImportOptions) error {
	previous := b.list.Previous
	if previous == nil || o.AnyOrder {
		return nil
	}
	found, total, err := previous.count(ctx, to, o.Selection)
	if err != nil || found == total {
		return err
	}
	own, all, err := b.list.count(ctx, to, o.Selection)
	switch {
	case err != nil || own > 0 && own == all:
		return err
	case found+own == 0:
		return &OrderError{Bundle: b.list.Name, Needs: previous.Name}
	case o.Warn != nil:
		o.Warn(fmt.Sprintf("only %d of the %d changes of %.200s are here; import it again, unless the others were "+
			"deleted or replaced here", found, total, previous.Name))
	}
	return nil
}

// count counts the selected changes, and those of them that the destination has.
func (d *delivery) count(ctx context.Context, to Destination, s Selection) (found, total int, err error) {
	for _, repo := range slices.Sorted(maps.Keys(d.Changes)) {
		patterns := s.tagPatterns(repo)
		name, err := s.rename(repo)
		if err != nil || len(patterns) == 0 {
			continue
		}
		tags, err := to.Tags(ctx, name)
		if err != nil {
			return 0, 0, err
		}
		there := make(map[string]digest.Digest)
		for _, t := range tags {
			there[t.Name] = t.Digest
		}
		for _, i := range d.Changes[repo] {
			if _, err := fsm.ParseDigest(string(i.Digest)); err != nil || !pattern.MatchTag(i.Tag, patterns...) {
				continue
			}
			has := there[i.Tag] == i.Digest
			if i.Tag == "" {
				if has, err = to.HasManifest(ctx, name, i.Digest); err != nil {
					return 0, 0, err
				}
			}
			if total++; has {
				found++
			}
		}
	}
	return found, total, nil
}
