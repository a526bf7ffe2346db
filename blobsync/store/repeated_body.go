package store

import (
	"bufio"
	"bytes"
	"io"
	"os"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// comparedBytes is how much of a request's body is compared with the beginning of the upload.
const comparedBytes = 4096

// skipResent handles clients that resend the whole blob to the same upload after an interrupted request, as containerd,
// regctl and Jib do. A client that doesn't know the upload's size can't be continuing it. If the body r also begins
// like the file f, skipResent discards the bytes that f already has, so that the hash and the other nodes' copies stay
// valid. It returns the rest of the body.
func (u *Upload) skipResent(f *os.File, r io.Reader) (io.Reader, error) {
	u.mu.Lock()
	mayBeResent := u.unreported && u.size > 0
	u.mu.Unlock()
	if !mayBeResent {
		return r, nil
	}

	stored := make([]byte, min(u.size, comparedBytes))
	if _, err := f.ReadAt(stored, 0); err != nil {
		return nil, disk.Wrap(err)
	}

	body := bufio.NewReaderSize(r, bufferSize)
	sent, err := body.Peek(len(stored))
	if bytes.Equal(sent, stored) {
		_, err = io.CopyN(io.Discard, body, u.size)
	}

	if err == io.EOF {
		return body, nil
	}
	return body, err
}

// keepRepeatedBody is the slow way for a resent blob that skipResent can't recognize, as after a lost response. If the
// last request body alone has the digest d, keepRepeatedBody discards all earlier data from the upload's file f. Each
// body is checked only once, because the check reads it back from the disk.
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
	u.hashes = hashers{}
	u.end("") // Nodes that tail this upload must discard their copies, which no longer match it.
	u.mu.Unlock()

	if _, err := io.Copy(io.NewOffsetWriter(target, 0), io.NewSectionReader(f, start, size)); err != nil {
		return false, err
	}

	return true, target.Truncate(size)
}
