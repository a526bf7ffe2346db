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
	// pieceSize is how many bytes of a blob share one checksum.
	pieceSize = 1 << 20
	// smallSize is the size of the largest blob that is checked at each read. For so few bytes, a checksum costs less
	// than asking the kernel whether they are in the page cache.
	smallSize = 64 << 10
	// pieceTrustTime is how long a reader trusts a piece without asking the kernel again whether the piece is in the page
	// cache.
	pieceTrustTime = time.Second
)

// hasher hashes content, and computes a checksum (CRC-32C) of each piece.
type hasher struct {
	digest.Digester
	length int64
	sums   []uint32
}

func newHasher(alg digest.Algorithm) *hasher { return &hasher{Digester: alg.Digester()} }

// hashAll hashes the bytes of r. After an error, the hasher has the bytes that were read before.
func hashAll(alg digest.Algorithm, r io.Reader) (*hasher, error) {
	h := newHasher(alg)
	_, err := io.Copy(h, r)
	return h, err
}

func (h *hasher) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		at := h.length % pieceSize
		if at == 0 {
			h.sums = append(h.sums, 0)
		}
		n := min(int64(len(rest)), pieceSize-at)
		last := &h.sums[len(h.sums)-1]
		*last = crc32.Update(*last, crc32.MakeTable(crc32.Castagnoli), rest[:n])
		h.length += n
		rest = rest[n:]
	}
	return h.Hash().Write(p)
}

// pieceChecksums holds the checksums of a verified file.
type pieceChecksums struct {
	version fileVersion
	sums    []uint32
	// suspect marks the pieces to check before their next use: the page cache has dropped a part of the file since the
	// last check, and the disk may return damaged bytes.
	suspect []atomic.Bool
	stored  bool // the sums come from checksums/, and this process hasn't hashed the file
}

func newPieceChecksums(version fileVersion, sums []uint32) *pieceChecksums {
	return &pieceChecksums{version: version, sums: sums, suspect: make([]atomic.Bool, len(sums))}
}

func (c *pieceChecksums) suspectAll() {
	for i := range c.suspect {
		c.suspect[i].Store(true)
	}
}

// File is a blob's file, open for reading. It returns only bytes that were checked after they came from the disk. It is
// not safe for concurrent use.
type File struct {
	s         *verifier
	d         digest.Digest
	file      *os.File
	checksums *pieceChecksums
	small     []byte // all of a blob of at most smallSize; file is nil then

	pos          int64     // where the next read from file begins
	piece        int64     // the last checked piece
	trustedUntil time.Time // when to check it again
}

// Size is the blob's size.
func (f *File) Size() int64 { return f.checksums.version.Size }

// Close closes the file.
func (f *File) Close() error {
	if f.small != nil {
		return nil
	}
	return f.file.Close()
}

// readSmall reads and checks a small blob that was verified before. It returns nil if the blob is larger or must be
// verified again. It uses system calls, since creating an os.File costs more than the read.
func (s *verifier) readSmall(d digest.Digest) *File {
	known, ok := s.verified.Get(d)
	if !ok || known.version.Size > smallSize || known.version.Size == 0 {
		return nil
	}
	fd, err := syscall.Open(s.blobPath(d), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	data := make([]byte, known.version.Size)
	n, err := syscall.Read(fd, data)
	_ = syscall.Close(fd)
	if err != nil || n != len(data) || crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) != known.sums[0] {
		s.verified.Remove(d)
		return nil
	}
	return &File{checksums: known, small: data}
}

// Part returns a reader of 1 to n bytes starting at offset at, and their number. The reader must be read to its end
// before the next call. Part moves a damaged file to quarantine and returns a *DamagedError.
func (f *File) Part(at, n int64) (io.Reader, int64, error) {
	n = min(n, pieceSize-at%pieceSize, f.Size()-at)
	if n <= 0 {
		return nil, 0, io.EOF
	}
	if f.small != nil {
		return bytes.NewReader(f.small[at : at+n]), n, nil
	}
	if err := f.verifyPiece(at / pieceSize); err != nil {
		return nil, 0, err
	}
	if at != f.pos {
		if _, err := f.file.Seek(at, io.SeekStart); err != nil {
			return nil, 0, err
		}
	}
	f.pos = at + n
	return io.LimitReader(f.file, n), n, nil
}

// verifyPiece checks a piece if it may have left the page cache since its last check.
func (f *File) verifyPiece(piece int64) error {
	now := time.Now()
	if piece == f.piece && now.Before(f.trustedUntil) {
		return nil
	}
	at := piece * pieceSize
	cached := f.s.inPageCache(f.file, at, min(pieceSize, f.Size()-at))
	if !cached {
		f.checksums.suspectAll() // reading this piece may load others into the page cache, unchecked
	}
	if !cached || f.checksums.suspect[piece].Load() {
		if err := f.check(piece); err != nil {
			return err
		}
		f.checksums.suspect[piece].Store(false)
	}
	f.piece, f.trustedUntil = piece, now.Add(pieceTrustTime)
	return nil
}

// check reads a piece and compares its checksum.
func (f *File) check(piece int64) error {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	size := min(pieceSize, f.Size()-piece*pieceSize)
	n, err := io.CopyBuffer(sum, io.NewSectionReader(f.file, piece*pieceSize, size), make([]byte, bufferSize))
	if err == nil && n == size && sum.Sum32() == f.checksums.sums[piece] {
		return nil
	}
	f.s.verified.Remove(f.d)
	return errors.Join(&DamagedError{Digest: f.d}, f.s.verify(f.d))
}
