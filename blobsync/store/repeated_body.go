package store

import (
	"io"
	"os"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// keepRepeatedBody handles clients that resend the whole blob to the same upload after an interrupted request, as
// containerd, regctl and Jib do. If the last request body alone has the digest d, keepRepeatedBody discards all earlier
// data from the upload's file f. Each body is checked only once, because the check reads it back from the disk.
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
