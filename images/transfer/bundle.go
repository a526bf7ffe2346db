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

	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	listFile    = "pier-bundle.json"
	listVersion = 1
)

// bundleList is the content of pier-bundle.json, the file that turns an OCI layout into a bundle. Bundles can form a
// series, in which each one omits what its predecessors have delivered. A new field must also be added to the decode
// methods in list_decoder.go and bundle_ledger.go, and to bundleWriter.encodeList.
type bundleList struct {
	Version int `json:"version"`
	// The embedded delivery lists the changes in this bundle.
	delivery
	// Previous lists the changes in the latest earlier bundle that had any.
	Previous *delivery `json:"previous,omitempty"`
	// Borrowed lists the blobs that this bundle's images need, but that an earlier bundle delivered.
	Borrowed map[digest.Digest]origin `json:"borrowed,omitempty"`
	// Repositories and Blobs describe everything that the receiver has after this bundle, so that the next bundle can
	// omit that content. An import keeps only the repositories' names and what they lack.
	Repositories map[string]delivered     `json:"repositories"`
	Blobs        map[digest.Digest]origin `json:"blobs"`
}

// delivery names a bundle, and lists its changes for each repository: the changed tags, oldest first, and then the new
// referrers.
type delivery struct {
	Name    string   `json:"name"`
	Changes imageSet `json:"changes"`
}

// delivered describes what a series of bundles has delivered for one repository. Both lists of digests are sorted.
type delivered struct {
	Tags      map[string]digest.Digest `json:"tags"`
	Manifests []digest.Digest          `json:"manifests"`
	// Lacking lists content that the manifests reference but the repository doesn't have, such as foreign layers. An
	// import must not add it, even if the bundle contains it for another repository.
	Lacking []digest.Digest `json:"lacking,omitempty"`
}

func (r *delivered) hasManifest(d digest.Digest) bool {
	_, found := slices.BinarySearch(r.Manifests, d)
	return found
}

// origin names the bundle that contains a blob, and up to maxMounts repositories from which the receiver can mount it.
type origin struct {
	Bundle       string   `json:"bundle"`
	Repositories []string `json:"repositories"`
}

func readList(in files) (bundleList, error) {
	var list bundleList
	if err := readListFile(in, listFile, list.decode); err != nil {
		return bundleList{}, err
	}

	return list, checkListVersion(list.Version)
}

func checkListVersion(version int) error {
	if version != listVersion {
		return fmt.Errorf("the bundle has format version %d; upgrade Pier to read it", version)
	}
	return nil
}

// bundle is a Source that reads a file written by Export. It lists only the images that the bundle changes.
type bundle struct {
	*ociLayout
	list bundleList
}

func openBundle(in files) (Opened, error) {
	layout, _, err := readLayout(in)
	if err != nil {
		return nil, err
	}

	list, err := readList(in)
	if err != nil {
		return nil, err
	}

	for _, images := range list.Changes {
		for i, image := range images {
			_, images[i].Err = oci.ParseDigest(string(image.Digest))
		}
	}

	layout.imageSet = list.Changes
	return &bundle{ociLayout: layout, list: list}, nil
}

// Images returns an empty list rather than an error for a repository without changes, so that the same patterns work
// for every bundle in a series.
func (b *bundle) Images(_ context.Context, repo string) ([]Image, error) {
	if _, known := b.list.Repositories[repo]; !known && b.imageSet[repo] == nil {
		return nil, fs.ErrNotExist
	}
	return b.imageSet[repo], nil
}

// Referrers returns nothing, because Images already lists the new referrers of each repository.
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
		return nil, 0, &borrowedBlobError{blob: d, bundle: from.Bundle}
	}
	return content, size, err
}

// borrowedBlobError means that a bundle omits a blob because an earlier bundle delivered it. Users see this error only
// if the destination doesn't have the blob.
type borrowedBlobError struct {
	blob   digest.Digest
	bundle string
}

func (e *borrowedBlobError) Error() string {
	return fmt.Sprintf("the layer %s came with %.200s, but no selected repository has it here; "+
		"import that bundle again, export without --since, or select more repositories "+
		"(add --share-layers if you trust the bundle; without it, layers reach no new readers, "+
		"and cross namespaces only with a pattern)", e.blob, e.bundle)
}

func (e *borrowedBlobError) Unwrap() error { return fs.ErrNotExist }

// OrderError means that the incremental bundle named Bundle can't be imported before its predecessor, named Needs.
type OrderError struct{ Bundle, Needs string }

// Error tells the user which bundle to import first.
func (e *OrderError) Error() string {
	return fmt.Sprintf("%.200s has only the changes since %.200s, which hasn't been imported; import %.200[2]s first",
		e.Bundle, e.Needs)
}

// ImportOptions control an Import.
type ImportOptions struct {
	Options
	// AnyOrder imports an incremental bundle even if its predecessor hasn't been imported.
	AnyOrder bool
	// ShareLayers trusts a bundle to take the layers that it omits from any selected repository.
	ShareLayers bool
	// Warn receives a message if the destination has only some of the predecessor's changes. It may be nil.
	Warn func(text string)
}

// Import copies images from a source that Open returned. It works like Copy, but also handles incremental bundles. If a
// bundle's predecessor hasn't been imported, it changes nothing and returns an *OrderError.
func Import(ctx context.Context, from Source, to Destination, o ImportOptions) (Result, error) {
	if b, isBundle := from.(*bundle); isBundle {
		if err := b.checkOrder(ctx, to, o); err != nil {
			return Result{}, err
		}
		o.Holders = func(d digest.Digest) []string { return b.holders(d, o.Selection) }
		o.mayBorrow = (&borrowing{options: o, destination: to}).allows
	}

	o.Partial = partialImagesOf(from)
	return Copy(ctx, from, to, o.Options)
}

// holders returns the destination repositories to which earlier bundles delivered a blob. The bundle only claims that,
// so repositories outside the selection don't count: their layers may be private.
func (b *bundle) holders(d digest.Digest, s Selection) []string {
	var names []string
	for _, repo := range b.list.Borrowed[d].Repositories {
		if name, err := s.rename(repo); err == nil && len(s.tagPatterns(repo)) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// checkOrder returns an *OrderError if the bundle's predecessor hasn't been imported. The destination keeps no record
// of bundles, so checkOrder looks for the predecessor's changes. Finding one is enough, since a retention policy may
// have deleted the others.
func (b *bundle) checkOrder(ctx context.Context, to Destination, o ImportOptions) error {
	previous := b.list.Previous
	if previous == nil || o.AnyOrder {
		return nil
	}

	found, total, err := previous.count(ctx, to, o.Selection)
	if err != nil {
		return err
	}
	if found == total {
		return nil
	}

	// If this bundle was imported before, its changes may have replaced those of its predecessor.
	ownFound, ownTotal, err := b.list.count(ctx, to, o.Selection)
	if err != nil {
		return err
	}
	if ownFound > 0 && ownFound == ownTotal {
		return nil
	}

	if found == 0 && ownFound == 0 {
		return &OrderError{Bundle: b.list.Name, Needs: previous.Name}
	}

	if o.Warn != nil {
		o.Warn(fmt.Sprintf("this registry has only %d of the %d changes of %.200s; import that bundle again, "+
			"unless the other tags were deleted or moved on purpose", found, total, previous.Name))
	}
	return nil
}

// count returns how many of the selected changes the destination has, and how many are selected in total.
func (d *delivery) count(ctx context.Context, to Destination, s Selection) (found, total int, err error) {
	for _, repo := range slices.Sorted(maps.Keys(d.Changes)) {
		patterns := s.tagPatterns(repo)
		destName, err := s.rename(repo)
		if err != nil || len(patterns) == 0 {
			continue
		}

		selected := slices.DeleteFunc(slices.Clone(d.Changes[repo]), func(image Image) bool {
			_, err := oci.ParseDigest(string(image.Digest))
			return err != nil || !pattern.MatchTag(image.Tag, patterns...)
		})

		present, err := countPresent(ctx, to, destName, selected)
		if err != nil {
			return 0, 0, err
		}

		found += present
		total += len(selected)
	}

	return found, total, nil
}

// countPresent returns how many of the images a destination repository has. A tag must point at the same digest.
func countPresent(ctx context.Context, to Destination, repo string, images []Image) (int, error) {
	tags, err := to.Tags(ctx, repo)
	if err != nil {
		return 0, err
	}

	digests := make(map[string]digest.Digest)
	for _, tag := range tags {
		digests[tag.Name] = tag.Digest
	}

	count := 0
	for _, image := range images {
		present := digests[image.Tag] == image.Digest
		if image.Tag == "" {
			present, err = to.HasManifest(ctx, repo, image.Digest)
			if err != nil {
				return 0, err
			}
		}

		if present {
			count++
		}
	}
	return count, nil
}
