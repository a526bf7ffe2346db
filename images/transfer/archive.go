package transfer

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// maxArchiveFiles bounds the number of files and links in an archive, for exports as well as imports. Each of them
// takes about 60 bytes of memory.
const maxArchiveFiles = 5_000_000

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
	size    int64
	entries map[fingerprint]entry
	links   map[fingerprint]fingerprint

	// root is the folder that paths are relative to. It is empty for the top of the archive.
	root string
	// layouts holds up to two folders that have the list of an OCI layout or a `docker save` archive.
	layouts []string
}

func keyOf(name string) fingerprint {
	return fingerprintOf(path.Clean(name))
}

// entry locates a regular file within an archive, or a value within a scratchFile.
type entry struct{ offset, size int64 }

// readArchive indexes the headers of an uncompressed archive. It refuses paths and links that escape the archive.
func readArchive(content io.ReaderAt, size int64) (*archive, error) {
	a := &archive{
		Closer:  io.NopCloser(nil),
		content: content,
		size:    size,
		entries: make(map[fingerprint]entry),
		links:   make(map[fingerprint]fingerprint),
	}

	if err := a.eachHeader(a.add); err != nil {
		return nil, err
	}

	// `tar cf web.tar web/` puts everything into a folder.
	if len(a.layouts) == 1 && !exists(a, v1.ImageIndexFile) && !exists(a, dockerListFile) {
		a.root = a.layouts[0]
	}
	return a, nil
}

// noteLayout records the folder of a file that lists images.
func (a *archive) noteLayout(name string) {
	isList := path.Base(name) == v1.ImageIndexFile || path.Base(name) == dockerListFile
	if isList && len(a.layouts) < 2 && !slices.Contains(a.layouts, path.Dir(name)) {
		a.layouts = append(a.layouts, path.Dir(name))
	}
}

// explainFormat says why the archive has no list of images that could be read.
func (a *archive) explainFormat() error {
	switch {
	case len(a.layouts) > 1:
		return fmt.Errorf("the archive has images in several folders, such as %.200q and %.200q; "+
			"unpack it, and import the directories", a.layouts[0], a.layouts[1])
	case exists(a, v1.ImageLayoutFile):
		return errTruncated
	}
	return errors.New("the archive is truncated, or is not a bundle, an OCI layout or a `docker save` archive; " +
		"if it holds the storage of a registry, unpack it, and import the directory")
}

// eachHeader calls visit with each header, and with the offset of the content that follows the header.
func (a *archive) eachHeader(visit func(header *tar.Header, offset int64) error) error {
	section := io.NewSectionReader(a.content, 0, a.size)
	reader := tar.NewReader(section)

	for isFirst := true; ; isFirst = false {
		header, err := reader.Next()
		switch {
		case err != nil && isFirst:
			return errors.New("the file is not a tar archive, either plain or compressed with gzip, zstd, xz or bzip2")
		case err == io.EOF:
			return nil
		case err != nil:
			return explainReadError(err)
		}

		offset, _ := section.Seek(0, io.SeekCurrent)
		if err := visit(header, offset); err != nil {
			return err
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
	if len(a.entries)+len(a.links) >= maxArchiveFiles {
		return fmt.Errorf("the archive has more than %d files; unpack it, and import the directory", maxArchiveFiles)
	}

	a.noteLayout(name)

	// As with tar itself, a later entry replaces an earlier one with the same path.
	key := keyOf(name)
	if target == "" {
		delete(a.links, key)
		a.entries[key] = entry{offset: offset, size: header.Size}
	} else {
		delete(a.entries, key)
		a.links[key] = keyOf(target)
	}
	return nil
}

// open opens a file, following at most one link.
func (a *archive) open(name string) (file, error) {
	key := keyOf(path.Join(a.root, name))
	if target, isLink := a.links[key]; isLink {
		key = target
	}

	e, ok := a.entries[key]
	if !ok {
		return file{}, fmt.Errorf("%.200s: %w", name, fs.ErrNotExist)
	}

	content := io.NewSectionReader(a.content, e.offset, e.size)
	return file{ReadCloser: io.NopCloser(content), size: e.size}, nil
}

func (a *archive) eachFile(dir string, visit func(name string) error) error {
	return a.eachHeader(func(header *tar.Header, _ int64) error {
		parent, name := path.Split(path.Clean(header.Name))
		if parent != path.Join(a.root, dir)+"/" {
			return nil
		}
		return visit(name)
	})
}

// openArchive opens a tar archive that may be compressed. It takes ownership of f, even if it fails.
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
	decompress := detectCompression(in)
	if info.Mode().IsRegular() && decompress == nil {
		return f, nil
	}

	defer func() { _ = f.Close() }()
	return spool(ctx, in, decompress)
}

// spool copies a stream to a temporary file. The file is unlinked at once, so that it disappears with the process.
// If the stream isn't compressed, decompress is nil.
func spool(ctx context.Context, in io.Reader, decompress decompressor) (*os.File, error) {
	raw := &countingReader{Reader: in}

	var content io.Reader = raw
	if decompress != nil {
		decompressed, err := decompress(raw)
		if err != nil {
			return nil, explainReadError(err)
		}
		defer func() { _ = decompressed.Close() }()

		content = decompressed
	}

	temp, err := createUnlinked(os.TempDir())
	if err != nil {
		return nil, err
	}

	if err := copyExpanding(ctx, temp, content, raw); err != nil {
		_ = temp.Close()
		return nil, err
	}
	return temp, nil
}

// copyExpanding copies content to w. It fails if content grows far larger than the input that raw has counted.
func copyExpanding(ctx context.Context, w io.Writer, content io.Reader, raw *countingReader) error {
	const chunk = 1 << 20

	for written := int64(0); ; written += chunk {
		_, err := io.CopyN(w, content, chunk)
		_, isFileError := errors.AsType[*fs.PathError](err)

		switch {
		case written > maxExpansion*raw.n+freeExpansion:
			return fmt.Errorf("the archive expands to more than %d times its size; if that is expected, decompress it first",
				maxExpansion)
		case ctx.Err() != nil:
			return ctx.Err()
		case err == io.EOF:
			return nil
		case isFileError:
			return fmt.Errorf("copy the archive to %s (TMPDIR): %w", os.TempDir(), err)
		case err != nil:
			return explainReadError(err)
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
