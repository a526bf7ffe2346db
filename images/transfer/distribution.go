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

	"pier/fsm"
)

// distribution is the directory of distribution (registry:2), which Harbor and GitLab use too. The format is described
// in its registry/storage/paths.go. A repository has the content for which it has a file named link.
type distribution struct {
	directory
	top       string // has blobs and repositories
	referrers referrerCache
}

// openDistribution reports whether a directory is distribution's, or one of the levels above its blobs.
func openDistribution(dir directory) (*distribution, bool) {
	for _, top := range []string{"docker/registry/v2", "registry/v2", "v2", "."} {
		_, noRepositories := dir.Lstat(top + "/repositories")
		if _, noBlobs := dir.Lstat(top + "/blobs"); noRepositories == nil && noBlobs == nil {
			return &distribution{directory: dir, top: top}, true
		}
	}
	return nil, false
}

func (s *distribution) path(repo string, below ...string) string {
	return path.Join(s.top, "repositories", repo, path.Join(below...))
}

func (s *distribution) Repositories(context.Context) ([]string, error) {
	return s.findRepositories(s.path(""), func(name string) bool {
		_, err := s.Lstat(s.path(name, "_manifests"))
		return !errors.Is(err, fs.ErrNotExist)
	}, func(name string) bool { return strings.HasPrefix(path.Base(name), "_") })
}

// Images returns the tags with the times of their link files.
func (s *distribution) Images(_ context.Context, repo string) (all []Image, err error) {
	tags, err := s.list(s.path(repo, "_manifests/tags"))
	for _, tag := range tags {
		i := Image{Tag: tag.Name()}
		i.Digest, i.Pushed, i.Err = s.readLink(s.path(repo, "_manifests/tags", i.Tag, "current/link"))
		if !errors.Is(i.Err, fs.ErrNotExist) { // distribution doesn't serve such a tag either
			all = append(all, i)
		}
	}
	sortByVersion(all)
	return all, err
}

func (s *distribution) readLink(name string) (digest.Digest, time.Time, error) {
	text, changed, err := readFile(s, name, 200)
	if err != nil {
		return "", changed, err
	}
	d, err := fsm.ParseDigest(strings.TrimSpace(string(text)))
	if err != nil {
		err = fmt.Errorf("%s has no digest", name)
	}
	return d, changed, err
}

// data returns the file of a digest, if the repository has a link to it in the directory links.
func (s *distribution) data(repo, links string, d digest.Digest) (string, error) {
	algorithm := string(d.Algorithm())
	d, _, err := s.readLink(s.path(repo, links, algorithm, d.Encoded(), "link")) // a SHA-512 links to a SHA-256
	if err != nil {
		return "", err
	}
	return path.Join(s.top, "blobs", string(d.Algorithm()), d.Encoded()[:2], d.Encoded(), "data"), nil
}

func (s *distribution) Manifest(_ context.Context, repo, reference string) (string, []byte, error) {
	name, err := s.data(repo, "_manifests/revisions", digest.Digest(reference))
	if err != nil {
		return "", nil, err
	}
	body, _, err := readFile(s, name, fsm.MaxManifest)
	return "", body, err
}

func (s *distribution) Blob(_ context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	name, err := s.data(repo, "_layers", d)
	if err != nil {
		return nil, 0, err
	}
	f, err := s.open(name)
	return f.ReadCloser, f.size, err
}

// Referrers finds referrers by reading all manifests of the repository, since distribution keeps no list of them.
func (s *distribution) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	return s.referrers.lookUp(ctx, s, repo, d, func() (all []digest.Digest, err error) {
		revisions, err := s.list(s.path(repo, "_manifests/revisions/sha256"))
		for _, entry := range revisions {
			all = append(all, digest.NewDigestFromEncoded(digest.SHA256, entry.Name()))
		}
		return all, err
	})
}
