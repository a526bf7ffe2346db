package store

import (
	"bufio"
	"bytes"
	"io"
	"os"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// skipResent handles clients that repeat a request after it broke off, as containerd, regctl and Jib do. Unless such a
// client has asked how much has arrived, it can't be continuing the upload.
//
// If the body r begins with all the bytes that the failed request has added to the file f, skipResent discards them, so
// that the hash and the other nodes' copies stay valid. It returns the rest of the body, and how many bytes it skipped.
func (u *Upload) skipResent(f *os.File, r io.Reader) (rest io.Reader, skipped int64, err error) {
	u.mu.Lock()
	failedBytes := u.failedBytes
	clientKnowsSize := u.reported == u.size
	u.mu.Unlock()
	if failedBytes == 0 || clientKnowsSize {
		return r, 0, nil
	}

	start := u.size - failedBytes
	body := bufio.NewReaderSize(r, bufferSize)
	buf := make([]byte, bufferSize)

	for skipped < failedBytes {
		stored := buf[:min(bufferSize, failedBytes-skipped)]
		if _, err := f.ReadAt(stored, start+skipped); err != nil {
			return nil, 0, disk.Wrap(err)
		}

		sent, err := body.Peek(len(stored))
		if err != nil && err != io.EOF {
			return nil, 0, err
		}
		if !bytes.Equal(sent, stored) {
			// This is another body after all. The file has the same bytes as those that were discarded so far.
			return io.MultiReader(io.NewSectionReader(f, start, skipped), body), 0, nil
		}

		_, _ = body.Discard(len(sent)) // Discarding buffered bytes never fails.
		skipped += int64(len(sent))
	}

	return body, skipped, nil
}

// keepRepeatedBody is the slow way for a blob that is resent after a lost response or a restart, when only the digest
// can tell it from a continuation. If the last request body alone has the digest d, keepRepeatedBody discards all
// earlier data from the upload's file f. Each body is checked only once, because the check reads it back from the disk.
func (u *Upload) keepRepeatedBody(f *os.File, d digest.Digest) (repeated bool, err error) {
	start := u.lastBodyStart
	if start == 0 {
		return false, nil
	}
	u.lastBodyStart = 0

	size := u.size - start
	h, err := hashAll(d.Algorithm(), io.NewSectionReader(f, start, size))
	if err != nil {
		return false, err
	}
	if h.Digest() != d {
		return false, nil
	}

	if err := u.removeHash(); err != nil {
		return false, err
	}

	// If the file may have other hard links, write to a new file, so that their content doesn't change.
	target := f
	links, err := disk.Links(f)
	if err != nil || links > 1 {
		target, err = disk.Create(u.path())
		if err != nil {
			return false, err
		}
		defer func() { _ = target.Close() }()
	}

	u.mu.Lock()
	u.size = size
	u.failedBytes = 0
	u.hashes = hashers{}
	u.end("") // Nodes that tail this upload must discard their copies, which no longer match it.
	u.mu.Unlock()

	if _, err := io.Copy(io.NewOffsetWriter(target, 0), io.NewSectionReader(f, start, size)); err != nil {
		return false, err
	}

	return true, target.Truncate(size)
}
