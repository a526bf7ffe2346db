package transfer

import (
	"archive/tar"
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

const (
	gzipMagic = "\x1f\x8b"
	// A compressed archive may grow to maxExpansion times its size, plus freeExpansion bytes. Images grow about threefold.
	maxExpansion, freeExpansion = 100, 256 << 20
)

var errTruncated = errors.New("the archive is cut short; copy it again")

// archive is the files of a tar archive. They are read in place, so nothing is unpacked.
type archive struct {
	io.Closer
	content io.ReaderAt
	entries map[string]entry
}

// entry is a regular file, or a link to the entry target.
type entry struct {
	offset, size int64
	target       string
}

// readArchive reads the headers of an archive. It refuses names and links that lead outside.
func readArchive(content io.ReaderAt, size int64) (*archive, error) {
	a := &archive{content: content, entries: make(map[string]entry), Closer: io.NopCloser(nil)}
	section := io.NewSectionReader(content, 0, size)
	r := tar.NewReader(section)
	for n := 0; ; n++ {
		h, err := r.Next()
		switch {
		case err == io.EOF && n > 0:
			return a, nil
		case err != nil && n == 0:
			return nil, errors.New("it is not a tar archive")
		case errors.Is(err, io.ErrUnexpectedEOF):
			return nil, errTruncated
		case err != nil:
			return nil, fmt.Errorf("the archive is damaged: %w", err)
		case n == maxEntries:
			return nil, fmt.Errorf("the archive has more than %d files", maxEntries)
		}
		offset, _ := section.Seek(0, io.SeekCurrent)
		if err := a.add(h, offset); err != nil {
			return nil, err
		}
	}
}

func (a *archive) add(h *tar.Header, offset int64) error {
	name, e := path.Clean(h.Name), entry{offset: offset, size: h.Size}
	if !filepath.IsLocal(name) {
		return fmt.Errorf("the archive has the name %.200q, which leads outside", h.Name)
	}
	switch h.Typeflag {
	case tar.TypeReg:
	case tar.TypeSymlink: // docker save links layers that it has twice
		e.target = path.Join(path.Dir(name), h.Linkname)
	case tar.TypeLink:
		e.target = path.Clean(h.Linkname)
	default:
		return nil
	}
	if e.target != "" && (path.IsAbs(h.Linkname) || !filepath.IsLocal(e.target)) {
		return fmt.Errorf("the archive has the link %.200q, which leads outside", h.Name)
	}
	if len(name) <= maxName && len(e.target) <= maxName { // no layout has longer names
		e.target = strings.Clone(e.target) // a header can have a megabyte
		a.entries[strings.Clone(name)] = e
	}
	return nil
}

func (a *archive) open(name string) (file, error) {
	e, ok := a.entries[path.Clean(name)]
	if ok && e.target != "" {
		e, ok = a.entries[e.target]
	}
	if !ok || e.target != "" {
		return file{}, fmt.Errorf("%.200s: %w", name, fs.ErrNotExist)
	}
	return file{ReadCloser: io.NopCloser(io.NewSectionReader(a.content, e.offset, e.size)), size: e.size}, nil
}

// openArchive reads an archive, which may be compressed with gzip. A compressed archive or a pipe is first copied to a
// temporary file. The archive closes f, and so does an error.
func openArchive(ctx context.Context, f *os.File) (a *archive, err error) {
	in := bufio.NewReader(f)
	magic, _ := in.Peek(len(gzipMagic))
	info, err := f.Stat()
	if err == nil && (string(magic) == gzipMagic || !info.Mode().IsRegular()) {
		given := f
		defer func() { _ = given.Close() }()
		if f, err = spool(ctx, in, string(magic) == gzipMagic); err != nil {
			return nil, err
		}
		info, err = f.Stat()
	}
	if err == nil {
		a, err = readArchive(f, info.Size())
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	a.Closer = f
	return a, nil
}

// spool copies a stream to a temporary file without a name, which the system removes when the process ends.
func spool(ctx context.Context, in io.Reader, compressed bool) (*os.File, error) {
	counter := &countingReader{Reader: in}
	if in = counter; compressed {
		var err error
		if in, err = gzip.NewReader(counter); err != nil {
			return nil, fmt.Errorf("the archive is damaged: %w", err)
		}
	}
	temp, err := os.CreateTemp("", "pier-import-")
	if err != nil {
		return nil, err
	}
	err = os.Remove(temp.Name())
	for written := int64(0); err == nil; written += 1 << 20 {
		_, err = io.CopyN(temp, in, 1<<20)
		if err = cmp.Or(ctx.Err(), err); written > maxExpansion*counter.n+freeExpansion {
			err = fmt.Errorf("it grows to more than %d times its size; if that is right, run gunzip first", maxExpansion)
		}
	}
	if err == io.EOF {
		return temp, nil
	}
	_ = temp.Close()
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, errTruncated
	}
	return nil, fmt.Errorf("copy the archive to %s (TMPDIR): %w", os.TempDir(), err)
}

type countingReader struct {
	io.Reader
	n int64
}

func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.n += int64(n)
	return n, err
}
