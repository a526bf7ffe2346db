package transfer

import (
	"context"
	"maps"
	"slices"
	"unique"

	"github.com/opencontainers/go-digest"
)

// ledger is the form in which an export holds pier-bundle.json, both its own and that of the earlier bundle. The lists
// of each repository are in the scratch file.
type ledger struct {
	scratch *scratchFile

	version      int
	latest       storedDelivery
	previous     *storedDelivery
	repositories map[string]entry // the location of each repository's delivered value
	blobs        originSet
}

// storedDelivery is a delivery whose lists of images are in the scratch file.
type storedDelivery struct {
	name    string
	changes map[string]entry
}

func newLedger(scratch *scratchFile, name string) *ledger {
	return &ledger{
		scratch:      scratch,
		latest:       storedDelivery{name: name, changes: make(map[string]entry)},
		repositories: make(map[string]entry),
		blobs:        make(originSet),
	}
}

// read fills the ledger from a bundle.
func (l *ledger) read(ctx context.Context, in files) error {
	err := readListFile(in, listFile, func(d *listDecoder) error {
		d.interrupted = ctx.Err
		return d.object(func(key string) error { return l.decodeMember(d, key) })
	})

	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case l.scratch.out.err != nil:
		return l.scratch.out.err // A full disk doesn't mean that the bundle is invalid.
	case err != nil:
		return err
	}
	return checkListVersion(l.version)
}

func (l *ledger) decodeMember(d *listDecoder, key string) error {
	switch key {
	case "version":
		return d.Decode(&l.version)
	case "previous":
		l.previous = &storedDelivery{}
		return d.object(func(key string) error { return l.decodeDelivery(l.previous, d, key) })
	case "borrowed":
		return skipMap[origin](d)
	case "repositories":
		return decodeMap(&l.repositories, d, l.storeDelivered)
	case "blobs":
		return eachMember(d, decodeValue[origin], func(blob string, from origin) {
			l.blobs.set(digest.Digest(blob), from)
		})
	}
	return l.decodeDelivery(&l.latest, d, key)
}

func (l *ledger) decodeDelivery(into *storedDelivery, d *listDecoder, key string) error {
	switch key {
	case "name":
		return d.Decode(&into.name)
	case "changes":
		return decodeMap(&into.changes, d, l.storeImages)
	}
	return d.skip()
}

func (l *ledger) storeImages(at *entry, d *listDecoder) (err error) {
	var images []Image
	if err := decodeSlice(&images, d); err != nil {
		return err
	}

	*at, err = l.scratch.add(func(e *listEncoder) { encodeSlice(e, images) })
	return err
}

func (l *ledger) storeDelivered(at *entry, d *listDecoder) (err error) {
	var content delivered
	if err := content.decode(d); err != nil {
		return err
	}

	*at, err = l.scratch.add(content.encode)
	return err
}

// deliveredTo returns what a repository has received, which is nothing if the ledger doesn't list the repository.
func (l *ledger) deliveredTo(repo string) (delivered, error) {
	at, found := l.repositories[repo]
	if !found {
		return delivered{}, nil
	}

	var content delivered
	err := l.scratch.decode(at, content.decode)
	return content, err
}

// lastChange returns the latest delivery that had any changes, or nil.
func (l *ledger) lastChange() *storedDelivery {
	if len(l.latest.changes) > 0 {
		return &l.latest
	}
	return l.previous
}

func (r *delivered) encode(e *listEncoder) {
	e.object(func() {
		e.key("tags").object(func() {
			for _, tag := range slices.Sorted(maps.Keys(r.Tags)) {
				e.key(tag).value(r.Tags[tag])
			}
		})

		encodeSlice(e.key("manifests"), r.Manifests)
		if len(r.Lacking) > 0 {
			encodeSlice(e.key("lacking"), r.Lacking)
		}
	})
}

// originSet holds the origin of each blob. Blobs that have the same origin share its memory.
type originSet map[fingerprint]unique.Handle[packedOrigin]

type packedOrigin struct {
	bundle       string
	repositories [maxMounts]string
	count        int
}

// set stores an origin with its first maxMounts repositories.
func (s originSet) set(d digest.Digest, from origin) {
	packed := packedOrigin{bundle: from.Bundle}
	packed.count = copy(packed.repositories[:], from.Repositories)
	s[fingerprintOf(d)] = unique.Make(packed)
}

func (s originSet) get(d digest.Digest) (origin, bool) {
	handle, found := s[fingerprintOf(d)]
	if !found {
		return origin{}, false
	}

	packed := handle.Value()
	return origin{Bundle: packed.bundle, Repositories: packed.repositories[:packed.count]}, true
}

// incrementalSource is the source of an export. It also lists untagged images, and doesn't ask again about the blobs
// that a repository has already received.
type incrementalSource struct {
	clusterSource
	earlier originSet
}

func (s incrementalSource) Untagged(ctx context.Context, repo string) ([]Image, error) {
	digests, err := s.UntaggedImages(ctx, repo)
	if isUnlisted(err) {
		return nil, err
	}
	return imagesOfDigests(digests), classifyPull(err)
}

func (s incrementalSource) CheckBlob(ctx context.Context, repo string, d digest.Digest) error {
	if from, _ := s.earlier.get(d); slices.Contains(from.Repositories, repo) {
		return nil
	}
	return s.clusterSource.CheckBlob(ctx, repo, d)
}
