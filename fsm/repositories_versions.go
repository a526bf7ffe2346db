package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

const (
	// maxContentChanges is how many changed repositories are remembered. Beyond that, all of them get a new version.
	maxContentChanges = 200_000
	// maxStamped limits how many related manifests ImageStamp reads.
	maxStamped = 2000
)

// ContentVersion tells a cache whether the tags, manifests or blobs of a repository may have changed. Versions can be
// compared with ==, but only if they come from the same State. Pulls don't change the version.
type ContentVersion struct {
	repo            repoID
	installs, index uint64
}

// IsSameRepository reports whether two versions belong to one repository. They don't if its name was given to another.
func (v ContentVersion) IsSameRepository(other ContentVersion) bool { return v.repo == other.repo }

// changedRepos lists the repositories whose tags, manifests or blobs a transaction has written.
type changedRepos []repoID

func (c *changedRepos) noteWrite(table, k []byte) {
	switch string(table) {
	case string(tableTags), string(tableManifests), string(tableReferrers), string(tableLinks):
		repo := leadingRepo(k)
		if n := len(*c); !repo.isTrash() && (n == 0 || (*c)[n-1] != repo) {
			*c = append(*c, repo)
		}
	}
}

// contentChanges remembers the log index at which each repository last changed. It is safe for concurrent use.
type contentChanges struct {
	mu    sync.Mutex
	since uint64 // changes up to this log index have been forgotten
	last  map[repoID]uint64
}

// record adds the changes of a transaction that is about to be committed with the given log index.
func (c *contentChanges) record(index uint64, repos changedRepos) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.last) > maxContentChanges {
		c.since = index
		c.last = nil
	}
	if c.last == nil {
		c.last = make(map[repoID]uint64)
	}

	for _, repo := range repos {
		c.last[repo] = index
	}
}

func (c *contentChanges) lastIndex(repo repoID) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(c.since, c.last[repo])
}

// ContentVersion returns the version of a repository's content. Call it before you read the content. It returns
// ErrNameUnknown if the repository doesn't exist.
func (s *State) ContentVersion(name oci.Repo) (ContentVersion, error) {
	installs := s.Installs()

	return s.query(func(tx *bolt.Tx) (ContentVersion, error) {
		repo := findRepo(tx, name)
		if repo == 0 {
			return ContentVersion{}, nameUnknown(name)
		}

		// A change is recorded before queries can see it. Until they can, they must not get its version.
		index := min(s.applier.contents.lastIndex(repo), readNumber(tx, keyApplied))
		return ContentVersion{repo: repo, installs: installs, index: index}, nil
	})
}

// ImageStamp returns a checksum of the manifests that are related to the image d: its attachments, its platforms, the
// indexes that list it, and their attachments. As long as the stamp stays the same, so do the image's reports and
// signatures. The stamp is 0 if there is no related manifest. ImageStamp fails only if the state can't be read.
func (s *State) ImageStamp(name oci.Repo, d digest.Digest) (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) {
		checksum := sha256.New()
		walk := stampWalk{tx: tx, repo: findRepo(tx, name), out: checksum, seen: make(map[hash]bool)}
		if err := walk.addWithIndexes(hashOf(d)); err != nil {
			return 0, err
		}

		if len(walk.seen) == 1 {
			return 0, nil
		}
		if len(walk.seen) >= maxStamped {
			// Any command may have changed the manifests that weren't read.
			checksum.Write(number(readNumber(tx, keyApplied)))
		}
		return binary.BigEndian.Uint64(checksum.Sum(nil)), nil
	})
}

// stampWalk writes the records of related manifests to a checksum.
type stampWalk struct {
	tx   *bolt.Tx
	repo repoID
	out  io.Writer
	seen map[hash]bool
}

// addWithIndexes adds a manifest and the indexes that list it, directly or indirectly.
func (w stampWalk) addWithIndexes(h hash) error {
	budget := maxStamped

	for queue := []hash{h}; len(queue) > 0; queue = queue[1:] {
		if err := w.add(queue[0]); err != nil {
			return err
		}

		parents := newestParents(w.tx, w.repo, queue[0], pastNewest, budget)
		budget -= len(parents)

		indexes, err := indexesAmong(w.tx, w.repo, parents)
		if err != nil {
			return err
		}
		for _, index := range indexes {
			queue = append(queue, hashOf(index.Digest))
		}
	}
	return nil
}

// add adds a manifest, the entries of an index, and everything that is attached to them.
func (w stampWalk) add(h hash) error {
	if w.seen[h] || len(w.seen) >= maxStamped {
		return nil
	}
	w.seen[h] = true

	manifestKey := w.repo.key(string(h))
	record := valueOf(w.tx, tableManifests, manifestKey)
	w.write(manifestKey, record)

	// Tags decide which indexes an image inherits from, and which VEX statements name it.
	for _, tag := range keysBelow[string](w.tx, tableTagged, manifestKey, maxStamped) {
		w.write(prefix(tag))
	}

	related, err := w.addReferences(record)
	if err != nil {
		return err
	}
	related = append(related, w.referrersOf(h)...)

	tags, _ := scanTags(w.tx, w.repo, string(attachedTag(h, "*")), "", maxStamped)
	for _, tag := range tags {
		w.write([]byte(tag.name), []byte(tag.manifest))
		related = append(related, tag.manifest)
	}

	for _, other := range related {
		if err := w.add(other); err != nil {
			return err
		}
	}
	return nil
}

// referrersOf lists the referrers of a manifest. Of BuildKit's attestations, it includes only the first, which stands
// in if no index has one. Otherwise, each rebuild would change the stamps of all earlier builds.
func (w stampWalk) referrersOf(h hash) []hash {
	referrers := keysBelow[hash](w.tx, tableKinds, artifactTypeKey(w.repo, h, oci.TypeBuildAttestation, ""), 1)
	for referrer := range referrersWithoutBuilds(w.tx, w.repo, h) {
		if len(referrers) == maxStamped {
			break
		}
		referrers = append(referrers, referrer)
	}
	return referrers
}

func (w stampWalk) write(parts ...[]byte) {
	_, _ = w.out.Write(bytes.Join(parts, nil)) // Writing to a checksum never fails.
}

// addReferences adds which references of a manifest are present, given its encoded record. If the manifest is an index,
// addReferences returns its entries for the caller to add.
func (w stampWalk) addReferences(record []byte) ([]hash, error) {
	if record == nil {
		return nil, nil
	}

	var manifest manifestRecord
	if err := decode(record, &manifest); err != nil {
		return nil, err
	}
	if isIndex(manifest) {
		return manifest.Needs, nil
	}

	// The blobs of a mirrored manifest arrive later, and can be evicted.
	for _, blob := range manifest.Needs {
		if manifest.Partial && hasPrefix(w.tx, tableLinks, w.repo.key(string(blob))) {
			w.write([]byte(blob))
		}
	}
	return nil, nil
}
