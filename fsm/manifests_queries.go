package fsm

import (
	"bytes"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Manifest is a stored manifest. Body holds exactly the bytes that were pushed.
type Manifest struct {
	ManifestInfo
	Body []byte
}

// ManifestInfo is the metadata of a stored manifest.
type ManifestInfo struct {
	Digest    digest.Digest
	MediaType string
	Size      int64     // size of the manifest itself, in bytes
	ImageSize int64     // size of the manifest and everything that it references, in bytes
	Created   time.Time // when the manifest was stored in this repository
	By        string    // the user who first pushed the manifest; empty for anonymous callers
	Pulled    time.Time // time of the last pull, accurate to ten minutes; zero if it was never pulled
}

// Manifest returns a manifest with its body. It returns ErrManifestUnknown if the repository doesn't have the manifest,
// and a *DamagedManifestError if the stored body no longer matches the digest.
func (s *State) Manifest(name oci.Repo, d digest.Digest) (Manifest, error) {
	return s.query(func(tx *bolt.Tx) (Manifest, error) {
		info, err := manifestInfo(tx, name, d)
		if err != nil {
			return Manifest{}, err
		}

		body, err := manifestBody(tx, name, d)
		return Manifest{ManifestInfo: info, Body: bytes.Clone(body)}, err
	})
}

// Manifests lists the digests of up to limit manifests in a repository, in sorted order, and reports whether there are
// more. To get the next page, pass the last returned digest as after. Manifests fails only if the state can't be read.
func (s *State) Manifests(name oci.Repo, after digest.Digest, limit int) (list []digest.Digest, more bool, err error) {
	afterKey := ""
	if after != "" {
		afterKey = string(hashOf(after))
	}

	err = s.applier.view(func(tx *bolt.Tx) error {
		var hashes []hash
		hashes, more = page[hash](tx, tableManifests, findRepo(tx, name).key(), afterKey, limit)
		list = digests(hashes)
		return nil
	})

	return list, more, err
}

// StatManifest returns the metadata of a manifest without reading its body. It returns ErrManifestUnknown if the
// repository doesn't have the manifest.
func (s *State) StatManifest(name oci.Repo, d digest.Digest) (ManifestInfo, error) {
	return s.query(func(tx *bolt.Tx) (ManifestInfo, error) {
		return manifestInfo(tx, name, d)
	})
}

func manifestInfo(tx *bolt.Tx, name oci.Repo, d digest.Digest) (ManifestInfo, error) {
	k := findRepo(tx, name).key(string(hashOf(d)))

	manifest, found, err := read[manifestRecord](tx, tableManifests, k)
	if err != nil {
		return ManifestInfo{}, err
	}
	if !found {
		return ManifestInfo{}, fmt.Errorf("%w: %s in %s", ErrManifestUnknown, d, name)
	}

	info := ManifestInfo{
		Digest:    d,
		MediaType: manifest.MediaType,
		Size:      manifest.Size,
		ImageSize: manifest.ImageSize,
		Created:   FromMillis(manifest.Created),
		By:        manifest.By,
	}
	if lastPull := tx.Bucket(tablePulls).Get(k); lastPull != nil {
		info.Pulled = FromMillis(pullTime(lastPull))
	}

	return info, nil
}
