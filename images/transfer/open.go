package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"strconv"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/remote"
	"pier/internal/egress"
	"pier/internal/oci"
)

// Opened is a Source that holds open files or connections, and must be closed after use.
type Opened interface {
	Source
	io.Closer
}

// OpenOptions say how to read a source.
type OpenOptions struct {
	// FullNames keeps the registry host in the image names of `docker save` archives and OCI layouts, as in
	// docker.io/library/alpine.
	FullNames bool
	// User and Password are the credentials for a registry, and CA holds additional PEM certificates to trust.
	User, Password, CA string
	// CredentialHelpers holds settings of the form HOST=PROGRAM. One of them must be for the registry's host.
	CredentialHelpers []string
	// Version is Pier's version, for the User-Agent header.
	Version string
	// Dial opens connections to a registry. If it is nil, the machine's network is used.
	Dial egress.DialFunc
	// FindListing, if it is set, returns a registry's Listing, or nil if the registry has none.
	FindListing func(*remote.Client) Listing
}

// IsRegistry reports whether Open treats a name as a registry. This is the case if the name is a URL or begins with a
// host and a port, and no file has that name.
func IsRegistry(name string) bool {
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	if strings.Contains(name, "://") {
		return true
	}

	address, _, _ := strings.Cut(name, "/")
	_, port, _ := net.SplitHostPort(address)
	_, err := strconv.ParseUint(port, 10, 16)
	return err == nil
}

// Open opens a registry, a directory or an archive, and detects its format. It fails if a registry is unreachable or
// refuses the credentials, or if files are unreadable or in an unknown format.
func Open(ctx context.Context, name string, o OpenOptions) (Opened, error) {
	if IsRegistry(name) {
		return openRegistry(ctx, name, o)
	}

	in, err := openFiles(ctx, name)
	if err != nil {
		return nil, err
	}

	source, err := detect(ctx, in, o)
	if err != nil {
		_ = in.Close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return source, nil
}

func openFiles(ctx context.Context, name string) (files, error) {
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		root, err := os.OpenRoot(name)
		return directory{root}, err
	}

	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}

	a, err := openArchive(ctx, f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return a, nil
}

// detect recognizes the format of a directory or an archive by its files, and returns the matching Source.
func detect(ctx context.Context, in files, o OpenOptions) (Opened, error) {
	switch {
	case exists(in, v1.ImageIndexFile) && exists(in, listFile):
		return openBundle(in)
	case exists(in, v1.ImageIndexFile):
		return openLayout(ctx, in, o.FullNames)
	case exists(in, dockerListFile):
		return openDockerArchive(ctx, in, o.FullNames)
	}

	if a, isArchive := in.(*archive); isArchive {
		return nil, a.explainFormat()
	}

	dir, _ := in.(directory)
	if source, ok := openDistribution(dir); ok {
		return source, nil
	}
	return openZot(dir)
}

// WithoutSource removes the name of the source registry from a reference or a pattern that begins with it. It returns
// any other text unchanged, and also every text if the source isn't a registry.
func WithoutSource(source, text string) string {
	if !IsRegistry(source) {
		return text
	}

	name, _ := remote.ParseName(source)
	ref := oci.SplitReference(text)
	if remote.CanonicalHost(ref.Host) != remote.CanonicalHost(name.Host()) {
		return text
	}

	repo, isBelow := name.Relative(ref.Path)
	if !isBelow {
		return text
	}
	return repo + strings.TrimPrefix(text, ref.Name())
}
