package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// maxLinkFile bounds the size in bytes of a link file, which holds one digest.
const maxLinkFile = 200

// distribution is a Source that reads the storage directory of distribution (registry:2), which Harbor and GitLab use
// too. All content is in one shared tree, and a repository owns the content for which it has a file named "link". The
// format is described in distribution's registry/storage/paths.go.
type distribution struct {
	directory
	top       string // the directory that contains blobs/ and repositories/
	referrers referrerCache
}

// openDistribution looks for distribution's storage in dir and in the usual subdirectories, and reports whether it
// found any.
func openDistribution(dir directory) (*distribution, bool) {
	has := func(name string) bool {
		_, err := dir.Lstat(name)
		return err == nil
	}

	for _, top := range []string{"docker/registry/v2", "registry/v2", "v2", "."} {
		if has(top+"/repositories") && has(top+"/blobs") {
			return &distribution{directory: dir, top: top}, true
		}
	}
	return nil, false
}

func (s *distribution) path(repo string, below ...string) string {
	return path.Join(s.top, "repositories", repo, path.Join(below...))
}

func (s *distribution) Repositories(context.Context) ([]string, error) {
	isRepository := func(name string) bool {
		_, err := s.Lstat(s.path(name, "_manifests"))
		return !errors.Is(err, fs.ErrNotExist)
	}
	isInternal := func(name string) bool {
		return strings.HasPrefix(path.Base(name), "_")
	}

	return s.findRepositories(s.path(""), isRepository, isInternal)
}

// Images returns a repository's tags. The modification time of a tag's link file serves as its push time.
func (s *distribution) Images(_ context.Context, repo string) ([]Image, error) {
	tags, err := s.list(s.path(repo, "_manifests/tags"))
	if err != nil {
		return nil, err
	}

	var images []Image
	for _, tag := range tags {
		d, pushed, err := s.readLink(s.path(repo, "_manifests/tags", tag.Name(), "current/link"))
		if errors.Is(err, fs.ErrNotExist) {
			continue // Distribution doesn't serve a tag without a link file either.
		}
		images = append(images, Image{Tag: tag.Name(), Digest: d, Pushed: pushed, Err: err})
	}

	sortByVersion(images)
	return images, nil
}

// readLink returns the digest in a link file, and the file's modification time.
func (s *distribution) readLink(name string) (digest.Digest, time.Time, error) {
	text, modTime, err := readFile(s, name, maxLinkFile)
	if err != nil {
		return "", modTime, err
	}

	d, err := oci.ParseDigest(strings.TrimSpace(string(text)))
	if err != nil {
		return "", modTime, fmt.Errorf("%s has no digest", name)
	}
	return d, modTime, nil
}

// dataPath returns the path of the file that holds the content of d. It fails unless the repository has a link to that
// content in its subdirectory linkDir.
func (s *distribution) dataPath(repo, linkDir string, d digest.Digest) (string, error) {
	// The target can differ from d, because content that was pushed by SHA-512 is stored under its SHA-256.
	target, _, err := s.readLink(s.path(repo, linkDir, string(d.Algorithm()), d.Encoded(), "link"))
	if err != nil {
		return "", err
	}

	hex := target.Encoded()
	return path.Join(s.top, "blobs", string(target.Algorithm()), hex[:2], hex, "data"), nil
}

func (s *distribution) Manifest(_ context.Context, repo, reference string) (string, []byte, error) {
	name, err := s.dataPath(repo, "_manifests/revisions", digest.Digest(reference))
	if err != nil {
		return "", nil, err
	}

	body, _, err := readFile(s, name, oci.MaxManifest)
	return "", body, err
}

func (s *distribution) Blob(_ context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	name, err := s.dataPath(repo, "_layers", d)
	if err != nil {
		return nil, 0, err
	}

	f, err := s.open(name)
	return f.ReadCloser, f.size, err
}

// Referrers reads all manifests of the repository once, because distribution keeps no index of referrers.
func (s *distribution) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	return s.referrers.lookUp(ctx, s, repo, d, func() ([]digest.Digest, error) { return s.revisions(repo) })
}

func (s *distribution) Untagged(_ context.Context, repo string) ([]Image, error) {
	manifests, err := s.revisions(repo)
	history := s.tagHistory(repo)

	images := imagesOfDigests(manifests)
	for i := range images {
		images[i].wasTagged = history[images[i].Digest]
	}
	return images, err
}

// tagHistory returns the manifests to which the repository's tags have ever pointed. It skips directories that it can't
// read, because the history only decides whether the user sees a note.
func (s *distribution) tagHistory(repo string) map[digest.Digest]bool {
	history := make(map[digest.Digest]bool)

	tags, _ := s.list(s.path(repo, "_manifests/tags"))
	for _, tag := range tags {
		entries, _ := s.list(s.path(repo, "_manifests/tags", tag.Name(), "index/sha256"))
		for _, entry := range entries {
			history[digest.NewDigestFromEncoded(digest.SHA256, entry.Name())] = true
		}
	}

	return history
}

// revisions returns the digests of all manifests that have been pushed to a repository.
func (s *distribution) revisions(repo string) ([]digest.Digest, error) {
	entries, err := s.list(s.path(repo, "_manifests/revisions/sha256"))
	if err != nil {
		return nil, err
	}

	var manifests []digest.Digest
	for _, entry := range entries {
		manifests = append(manifests, digest.NewDigestFromEncoded(digest.SHA256, entry.Name()))
	}
	return manifests, nil
}
