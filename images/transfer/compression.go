package transfer

import (
	"bufio"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/mikelolasagasti/xz"
)

// These byte sequences identify the compression formats.
const (
	gzipMagic       = "\x1f\x8b"
	zstdMagic       = "\x28\xb5\x2f\xfd"
	xzMagic         = "\xfd7zXZ\x00"
	bzip2Magic      = "BZh"
	bzip2BlockMagic = "1AY&SY" // This follows bzip2Magic and one digit.
)

// maxWindow bounds the history in bytes that an archive can make its decoder keep in memory. It is enough for every
// compression level of zstd and xz, and for `zstd --long`.
const maxWindow = 128 << 20

// decompressor returns the decompressed content of a stream. Closing the result doesn't close the stream.
type decompressor func(io.Reader) (io.ReadCloser, error)

// detectCompression chooses a decompressor by the first bytes of a stream, without consuming them. It returns nil if
// the stream isn't compressed.
func detectCompression(in *bufio.Reader) decompressor {
	start, _ := in.Peek(zstd.HeaderMaxSize) // A short stream is refused later, when it is read as an archive.
	magic := string(start)

	// A zstd stream may also begin with a skippable frame, as those of pzstd do.
	var frame zstd.Header
	isZstd := frame.Decode(start) == nil

	switch {
	case strings.HasPrefix(magic, gzipMagic):
		return decompressGzip
	case isZstd:
		return decompressZstd
	case strings.HasPrefix(magic, xzMagic):
		return decompressXZ
	case strings.HasPrefix(magic, bzip2Magic) && strings.Contains(magic, bzip2BlockMagic):
		return decompressBzip2
	}
	return nil
}

func decompressGzip(in io.Reader) (io.ReadCloser, error) {
	return gzip.NewReader(in)
}

func decompressZstd(in io.Reader) (io.ReadCloser, error) {
	decoder, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxWindow))
	if err != nil {
		return nil, err
	}
	return decoder.IOReadCloser(), nil
}

func decompressXZ(in io.Reader) (io.ReadCloser, error) {
	decoder, err := xz.NewReader(in, maxWindow)
	if err != nil {
		return nil, err
	}
	return io.NopCloser(decoder), nil
}

func decompressBzip2(in io.Reader) (io.ReadCloser, error) {
	return io.NopCloser(bzip2.NewReader(in)), nil
}

// explainReadError rewords an error from reading or decompressing an archive, so that it says what to do.
func explainReadError(err error) error {
	const tooLarge = "the archive needs more than %d MiB of memory to decompress; decompress it with `%s` first"

	switch {
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, xz.ErrBuf):
		return errTruncated
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return fmt.Errorf(tooLarge, maxWindow>>20, "zstd -d --long=31")
	case errors.Is(err, xz.ErrMemlimit):
		return fmt.Errorf(tooLarge, maxWindow>>20, "xz -d")
	}
	return fmt.Errorf("the archive is damaged: %w", err)
}
