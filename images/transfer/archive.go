package transfer

import (
	"archive/tar"
	"bufio"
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

const gzipMagic = "\x1f\x8b"

// To stop decompression bombs, an archive may expand to at most maxExpansion times its compressed size, plus
// freeExpansion bytes. Real images expand about threefold.
const (
	maxExpansion  = 100
	freeExpansion = 256 << 20
)

var errTruncated = errors.New("the archive is truncated; copy it again")

// archive implements files for a tar archive. It reads the files in place, without unpacking them.
type archive struct {
	io.Closer
	content io.ReaderAt
	entries map[string]entry
}

// entry locates a regular file within an archive. For a link, target names the entry to read instead.
type entry struct {
	offset, size int64
	target       string
}

// readArchive indexes the headers of an uncompressed archive. It refuses paths and links that escape the archive.
func readArchive(content io.ReaderAt, size int64) (*archive, error) {
	a := &archive{Closer: io.NopCloser(nil), content: content, entries: make(map[string]entry)}
	section := io.NewSectionReader(content, 0, size)
	reader := tar.NewReader(section)

	for count := 0; ; count++ {
		header, err := reader.Next()
		switch {
		case err != nil && count == 0:
			return nil, errors.New("the file is not a tar archive")
		case err == io.EOF:
			return a, nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			return nil, errTruncated
		case err != nil:
			return nil, fmt.Errorf("the archive is damaged: %w", err)
		case count == maxEntries:
			return nil, fmt.Errorf("the archive has more than %d files", maxEntries)
		}

		offset, _ := section.Seek(0, io.SeekCurrent)
		if err := a.add(header, offset); err != nil {
			return nil, err
		}
	}
}

// add records a link, or a regular file whose content begins at offset. It ignores other kinds of entries.
func (a *archive) add(header *tar.Header, offset int64) error {
	name := path.Clean(header.Name)
	if !filepath.IsLocal(name) {
		return fmt.Errorf("the path %.200q leads outside the archive", header.Name)
	}

	var target string
	switch header.Typeflag {
	case tar.TypeReg:
	case tar.TypeSymlink: // `docker save` writes a repeated layer as a link.
		target = path.Join(path.Dir(name), header.Linkname)
	case tar.TypeLink:
		target = path.Clean(header.Linkname)
	default:
		return nil
	}

	if target != "" && (path.IsAbs(header.Linkname) || !filepath.IsLocal(target)) {
		return fmt.Errorf("the link %.200q leads outside the archive", header.Name)
	}
	if len(name) > maxName || len(target) > maxName {
		return nil // No supported format uses paths this long.
	}

	// Clone the strings, so that they don't keep a header of up to a megabyte in memory.
	a.entries[strings.Clone(name)] = entry{offset: offset, size: header.Size, target: strings.Clone(target)}
	return nil
}

// open opens a file, following at most one link.
func (a *archive) open(name string) (file, error) {
	e, ok := a.entries[path.Clean(name)]
	if ok && e.target != "" {
		e, ok = a.entries[e.target]
	}
	if !ok || e.target != "" {
		return file{}, fmt.Errorf("%.200s: %w", name, fs.ErrNotExist)
	}

	content := io.NewSectionReader(a.content, e.offset, e.size)
	return file{ReadCloser: io.NopCloser(content), size: e.size}, nil
}

// openArchive opens a tar archive that may be compressed with gzip. It takes ownership of f, even if it fails.
func openArchive(ctx context.Context, f *os.File) (*archive, error) {
	f, err := makeSeekable(ctx, f)
	if err != nil {
		return nil, err
	}

	info, err := f.Stat()
	if err != nil {
		_ = f.Close()
		return nil, err
	}

	a, err := readArchive(f, info.Size())
	if err != nil {
		_ = f.Close()
		return nil, err
	}

	a.Closer = f
	return a, nil
}

// makeSeekable returns f if it is an uncompressed regular file. Otherwise it closes f, and returns an uncompressed
// temporary copy.
func makeSeekable(ctx context.Context, f *os.File) (*os.File, error) {
	info, err := f.Stat()
	if err != nil {
		_ = f.Close()
		return nil, err
	}

	in := bufio.NewReader(f)
	magic, _ := in.Peek(len(gzipMagic))
	compressed := string(magic) == gzipMagic
	if info.Mode().IsRegular() && !compressed {
		return f, nil
	}

	defer func() { _ = f.Close() }()
	return spool(ctx, in, compressed)
}

// spool copies a stream to a temporary file. The file is unlinked at once, so that it disappears with the process.
func spool(ctx context.Context, in io.Reader, compressed bool) (*os.File, error) {
	raw := &countingReader{Reader: in}

	var content io.Reader = raw
	if compressed {
		decompressed, err := gzip.NewReader(raw)
		if err != nil {
			return nil, fmt.Errorf("the archive is damaged: %w", err)
		}
		content = decompressed
	}

	temp, err := os.CreateTemp("", "pier-import-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(temp.Name()); err != nil {
		_ = temp.Close()
		return nil, err
	}

	if err := copyExpanding(ctx, temp, content, raw); err != nil {
		_ = temp.Close()
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, errTruncated
		}
		return nil, fmt.Errorf("copy the archive to %s (TMPDIR): %w", os.TempDir(), err)
	}
	return temp, nil
}

// copyExpanding copies content to w. It fails if content grows far larger than the input that raw has counted.
func copyExpanding(ctx context.Context, w io.Writer, content io.Reader, raw *countingReader) error {
	const chunk = 1 << 20

	for written := int64(0); ; written += chunk {
		_, err := io.CopyN(w, content, chunk)

		switch {
		case written > maxExpansion*raw.n+freeExpansion:
			return fmt.Errorf("the archive expands to more than %d times its size; if that is expected, run gunzip first",
				maxExpansion)
		case ctx.Err() != nil:
			return ctx.Err()
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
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
