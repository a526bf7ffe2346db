package store

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"
)

const (
	// pieceSize is the size in bytes of the pieces that a blob is checked in. Each piece has its own checksum.
	pieceSize = 1 << 20

	// smallSize is the size in bytes up to which a blob is checked on every read. For so little data, computing a
	// checksum costs less than asking the kernel whether the data is still in the page cache.
	smallSize = 64 << 10

	// pieceTrustTime is how long a reader trusts a piece before it asks the kernel again whether the piece is still in
	// the page cache.
	pieceTrustTime = time.Second
)

// hasher computes the digest of its input, and a CRC-32C checksum of each piece.
type hasher struct {
	digest.Digester
	length int64 // the number of bytes written
	sums   []uint32
}

func newHasher(alg digest.Algorithm) *hasher { return &hasher{Digester: alg.Digester()} }

// hashAll hashes the content of r. If reading fails, the returned hasher covers the bytes read until then.
func hashAll(alg digest.Algorithm, r io.Reader) (*hasher, error) {
	h := newHasher(alg)
	_, err := io.Copy(h, r)
	return h, err
}

func (h *hasher) Write(p []byte) (int, error) {
	rest := p
	for len(rest) > 0 {
		offsetInPiece := h.length % pieceSize
		if offsetInPiece == 0 {
			h.sums = append(h.sums, 0)
		}

		n := min(int64(len(rest)), pieceSize-offsetInPiece)
		last := len(h.sums) - 1
		h.sums[last] = crc32.Update(h.sums[last], crc32.MakeTable(crc32.Castagnoli), rest[:n])

		h.length += n
		rest = rest[n:]
	}

	return h.Hash().Write(p)
}

// pieceChecksums holds the checksums of a verified file. All readers of the file share it.
type pieceChecksums struct {
	version fileVersion
	sums    []uint32

	// suspect marks the pieces that must be checked before their next use. Once the page cache has dropped a part of the
	// file, pieces may be loaded from the disk again, and the disk may return damaged data.
	suspect []atomic.Bool

	// stored is true if the checksums were loaded from checksums/, which means that this process hasn't hashed the file
	// itself.
	stored bool
}

func newPieceChecksums(version fileVersion, sums []uint32) *pieceChecksums {
	return &pieceChecksums{version: version, sums: sums, suspect: make([]atomic.Bool, len(sums))}
}

func (c *pieceChecksums) suspectAll() {
	for i := range c.suspect {
		c.suspect[i].Store(true)
	}
}

// File is a blob that is open for reading. It returns only data that has been checked since it was last loaded from the
// disk. A File is not safe for concurrent use.
type File struct {
	s         *verifier
	d         digest.Digest
	file      *os.File // nil if the content is in small
	checksums *pieceChecksums
	small     []byte           // the whole content of a blob of at most smallSize bytes
	buffer    *[smallSize]byte // the pooled memory behind small, if any

	pos          int64     // the offset at which the next read from file begins
	piece        int64     // the index of the piece that was checked last
	trustedUntil time.Time // when that piece must be checked again
}

// Size returns the blob's size in bytes.
func (f *File) Size() int64 { return f.checksums.version.Size }

// Close closes the underlying file if there is one, and returns the error of os.File.Close. Readers that Part has
// returned must not be used afterwards.
func (f *File) Close() error {
	if f.buffer != nil {
		f.s.smallBuffers.Put(f.buffer)
		f.buffer = nil
	}

	f.small = nil
	if f.file == nil {
		return nil
	}

	return f.file.Close()
}

// readSmall is the fast path for opening a small blob that was verified before: it reads the whole blob, and compares
// its checksum. It returns nil if the blob is too large or must be verified again.
func (s *verifier) readSmall(d digest.Digest) *File {
	checksums, ok := s.verified.Get(d)
	if !ok {
		return nil
	}

	size := checksums.version.Size
	if size == 0 || size > smallSize {
		return nil
	}

	// Use raw system calls, because creating an os.File would cost more than the read itself.
	fd, err := syscall.Open(s.blobPath(d), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}

	f := &File{s: s, checksums: checksums}
	f.allocateSmall()

	n, err := syscall.Read(fd, f.small)
	_ = syscall.Close(fd)

	complete := err == nil && n == len(f.small)
	if !complete || crc32.Checksum(f.small, crc32.MakeTable(crc32.Castagnoli)) != checksums.sums[0] {
		s.verified.Remove(d)
		return nil
	}

	return f
}

// allocateSmall provides the memory for f.small. A tiny blob gets its own, so that it doesn't tie up a whole buffer.
func (f *File) allocateSmall() {
	if f.Size() <= smallSize/8 {
		f.small = make([]byte, f.Size())
		return
	}

	buffer, ok := f.s.smallBuffers.Get().(*[smallSize]byte)
	if !ok {
		buffer = new([smallSize]byte)
	}

	f.buffer = buffer
	f.small = buffer[:f.Size()]
}

// Part returns a reader for between 1 and n bytes starting at offset, and the number of bytes that it will yield. The
// caller must drain the reader before calling Part again.
//
// Part returns io.EOF at the end of the blob. If the file is damaged, Part quarantines the file and returns a
// *DamagedError.
func (f *File) Part(offset, n int64) (io.Reader, int64, error) {
	leftInPiece := pieceSize - offset%pieceSize
	n = min(n, leftInPiece, f.Size()-offset)
	if n <= 0 {
		return nil, 0, io.EOF
	}

	if f.small != nil {
		return bytes.NewReader(f.small[offset : offset+n]), n, nil
	}
	if f.file == nil {
		return nil, 0, os.ErrClosed
	}

	if err := f.verifyPiece(offset / pieceSize); err != nil {
		return nil, 0, err
	}

	if offset != f.pos {
		if _, err := f.file.Seek(offset, io.SeekStart); err != nil {
			return nil, 0, err
		}
	}
	f.pos = offset + n

	return io.LimitReader(f.file, n), n, nil
}

// verifyPiece checks a piece if it may have left the page cache since its last check.
func (f *File) verifyPiece(piece int64) error {
	now := time.Now()
	if piece == f.piece && now.Before(f.trustedUntil) {
		return nil
	}

	offset := piece * pieceSize
	cached := f.s.inPageCache(f.file, offset, min(pieceSize, f.Size()-offset))
	if !cached {
		// When this piece is read, readahead may load other pieces into the page cache without a check.
		f.checksums.suspectAll()
	}

	if !cached || f.checksums.suspect[piece].Load() {
		if err := f.check(piece); err != nil {
			return err
		}
		f.checksums.suspect[piece].Store(false)
	}

	f.piece = piece
	f.trustedUntil = now.Add(pieceTrustTime)

	return nil
}

// check reads a piece and compares its checksum. On a mismatch, it returns a *DamagedError, and hashes the whole file
// to decide whether the file must be quarantined.
func (f *File) check(piece int64) error {
	offset := piece * pieceSize
	size := min(pieceSize, f.Size()-offset)

	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	n, err := io.CopyBuffer(sum, io.NewSectionReader(f.file, offset, size), make([]byte, bufferSize))

	intact := err == nil && n == size && sum.Sum32() == f.checksums.sums[piece]
	if intact {
		return nil
	}

	f.s.verified.Remove(f.d)
	return errors.Join(&DamagedError{Digest: f.d}, f.s.verify(f.d))
}
