// Package blobbatch frames a request for many small blobs and its response, so that they share one round trip.
//
// A request lists digests, one per line. The response has one frame for each digest, in the same order: the blob's size
// as a big-endian 32-bit integer, followed by its content. The size 0xffffffff stands for a blob that the sender omits,
// whatever the reason. The receiver requests such a blob on its own.
package blobbatch

import (
	"bufio"
	_ "crypto/sha256" // registers the algorithm with package digest
	_ "crypto/sha512" // registers the algorithm with package digest
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"
)

const (
	// MaxBlobs is the largest number of blobs in a batch.
	MaxBlobs = 256

	// MaxBlobSize is the size in bytes of the largest blob that a batch carries.
	MaxBlobSize = 256 << 10

	omitted    = math.MaxUint32
	bufferSize = 64 << 10
)

// EncodeRequest returns the body of a request for at most MaxBlobs blobs.
func EncodeRequest(digests []digest.Digest) []byte {
	var body []byte
	for _, d := range digests {
		body = append(body, d...)
		body = append(body, '\n')
	}

	return body
}

// ReadRequest returns the digests that a request lists. It fails if one is invalid, or if there are more than MaxBlobs.
func ReadRequest(body io.Reader) ([]digest.Digest, error) {
	var digests []digest.Digest

	lines := bufio.NewScanner(body)
	for lines.Scan() {
		if len(digests) == MaxBlobs {
			return nil, fmt.Errorf("the batch has more than %d blobs; split it", MaxBlobs)
		}

		d, err := digest.Parse(lines.Text())
		if err != nil {
			return nil, fmt.Errorf("line %d of the batch: %w", len(digests)+1, err)
		}

		digests = append(digests, d)
	}

	return digests, lines.Err()
}

// WriteResponse writes a frame for each digest, and returns the first error of w. It omits a blob if load returns false
// or more than MaxBlobSize bytes. load may reuse the memory of the content that it returned before.
func WriteResponse(w io.Writer, digests []digest.Digest, load func(digest.Digest) ([]byte, bool)) error {
	buffered := bufio.NewWriterSize(w, bufferSize)
	header := make([]byte, 4)

	for _, d := range digests {
		content, ok := load(d)
		size := uint32(len(content))

		if !ok || len(content) > MaxBlobSize {
			content = nil
			size = omitted
		}

		binary.BigEndian.PutUint32(header, size)

		if _, err := buffered.Write(header); err != nil {
			return err
		}

		if _, err := buffered.Write(content); err != nil {
			return err
		}
	}

	return buffered.Flush()
}

// ReadResponse reads the response to a request for the digests, which must be valid. It calls receive with the index
// and the content of each blob that matches its digest, and skips the blobs that are omitted or damaged. The content is
// valid only during the call. ReadResponse stops at the first error of body or receive, or at a malformed frame.
func ReadResponse(body io.Reader, digests []digest.Digest, receive func(index int, content []byte) error) error {
	buffered := bufio.NewReaderSize(body, bufferSize)
	header := make([]byte, 4)

	var content []byte

	for i, d := range digests {
		if _, err := io.ReadFull(buffered, header); err != nil {
			return fmt.Errorf("read the size of blob %s from the batch: %w", d, err)
		}

		size := binary.BigEndian.Uint32(header)
		if size == omitted {
			continue
		}

		if size > MaxBlobSize {
			return fmt.Errorf("blob %s has %d bytes, which is too large for a batch", d, size)
		}

		content = slices.Grow(content[:0], int(size))[:size]
		if _, err := io.ReadFull(buffered, content); err != nil {
			return fmt.Errorf("read blob %s from the batch: %w", d, err)
		}

		if d.Algorithm().FromBytes(content) != d {
			continue
		}

		if err := receive(i, content); err != nil {
			return err
		}
	}

	return nil
}
