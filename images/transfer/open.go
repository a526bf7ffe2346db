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

	"pier/internal/egress"
)

// Opened is a source that has to be closed.
type Opened interface {
	Source
	io.Closer
}

// OpenOptions say how to read a source.
type OpenOptions struct {
	// FullNames keeps the registry in the names of `docker save` files and layouts, as in docker.io/library/alpine.
	FullNames bool
	// User, Password and CA (PEM) are for a registry.
	User, Password, CA string
	// Version is Pier's, for the User-Agent.
	Version string
	// Dial connects to a registry; nil uses the machine's network.
	Dial egress.DialFunc
}

// IsRegistry reports whether a source's name is a URL, or a host with a port, and not the name of a file.
func IsRegistry(name string) bool {
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	address, _, _ := strings.Cut(name, "/")
	_, port, _ := net.SplitHostPort(address)
	_, err := strconv.ParseUint(port, 10, 16)
	return err == nil || strings.Contains(name, "://")
}

// Open opens a registry, a directory or an archive, and finds out its format.
func Open(ctx context.Context, name string, o OpenOptions) (source Opened, err error) {
	if IsRegistry(name) {
		return openRegistry(ctx, name, o)
	}
	in, err := openFiles(ctx, name)
	if err != nil {
		return nil, err
	}
	if source, err = detect(ctx, in, o); err != nil {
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

func detect(ctx context.Context, in files, o OpenOptions) (Opened, error) {
	dir, isDir := in.(directory)
	switch {
	case exists(in, v1.ImageIndexFile) && exists(in, listFile):
		return openBundle(in)
	case exists(in, v1.ImageIndexFile):
		return openLayout(in, o.FullNames)
	case exists(in, dockerListFile):
		return openDockerArchive(ctx, in, o.FullNames)
	case !isDir && exists(in, v1.ImageLayoutFile):
		return nil, errTruncated
	case !isDir:
		return nil, errors.New("the archive is no bundle, OCI layout or file of `docker save`, or it is cut short")
	}
	if d, ok := openDistribution(dir); ok {
		return d, nil
	}
	return openZot(dir)
}
