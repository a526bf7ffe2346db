package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"time"

	"pier/internal/disk"
)

// archive is the backend that streams a backup into a tar archive. It is write-only, so it always appears to be empty.
// It isn't safe for concurrent use.
type archive struct{ tar *tar.Writer }

// lock begins the archive with Pier's marker file. The returned unlock function writes the end of the archive.
func (a archive) lock(ctx context.Context) (context.Context, func() error, error) {
	return ctx, a.tar.Close, write(ctx, a, string(disk.BackupMark), nil)
}

func (a archive) open(_ context.Context, name string) (io.ReadCloser, error) {
	return nil, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
}

func (a archive) scan(context.Context, string, func(string, int64)) error { return nil }

func (a archive) remove(context.Context, string) error { return nil }

func (a archive) write(_ context.Context, name string, size int64, fill func(io.Writer) error) error {
	header := &tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: modified()}
	if err := a.tar.WriteHeader(header); err != nil {
		return err
	}
	if err := fill(a.tar); err != nil {
		return finalError{err} // A stream can't take the entry back.
	}

	// Flush fails if fill wrote fewer bytes than the header announced.
	return a.tar.Flush()
}

// modified returns the modification time for a new archive entry. It rounds down to the second, because tar warns about
// files from the future.
func modified() time.Time { return time.Now().Truncate(time.Second) }

// layout adds an OCI layout with the given index.json to the archive. The layout's blobs folder links to the shared
// blobs.
func (a archive) layout(ctx context.Context, name string, index []byte) error {
	link := &tar.Header{
		Typeflag: tar.TypeSymlink,
		Name:     path.Join(name, "blobs"),
		Linkname: sharedBlobs,
		Mode:     0o777,
		ModTime:  modified(),
	}

	return errors.Join(
		write(ctx, a, path.Join(name, layoutMark), []byte(path.Base(name))),
		a.tar.WriteHeader(link),
		write(ctx, a, path.Join(name, "oci-layout"), []byte(layoutVersion)),
		write(ctx, a, path.Join(name, "index.json"), index),
	)
}
