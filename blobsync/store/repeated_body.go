package store

import (
	"io"
	"os"

	"pier/internal/disk"

	"github.com/opencontainers/go-digest"
)

// keepRepeatedBody discards the bytes before the last request body, if that body alone matches the digest d. After an
// interrupted request, containerd, regctl and Jib send the whole blob again to the same upload. Each body is checked
// only once, since the check reads it from the disk.
func (u *Upload) keepRepeatedBody(f *os.File, d digest.Digest) (repeated bool, err error) {
	began := u.lastBodyStart
	if u.lastBodyStart = 0; began == 0 {
		return false, nil
	}
	size := u.size - began
	if h, err := hashAll(d.Algorithm(), io.NewSectionReader(f, began, size)); err != nil || h.Digest() != d {
		return false, err
	}
	if err := u.removeHash(); err != nil {
		return false, err
	}
	to := f
	if links, err := disk.Links(f); err != nil || links > 1 { // the other names keep the old bytes
		if to, err = disk.Create(u.path()); err != nil {
			return false, err
		}
		defer func() { _ = to.Close() }()
	}
	u.mu.Lock()
	u.size, u.hashes = size, hashers{}
	u.end("") // the followers have other bytes
	u.mu.Unlock()
	if _, err := io.Copy(io.NewOffsetWriter(to, 0), io.NewSectionReader(f, began, size)); err != nil {
		return false, err
	}
	return true, to.Truncate(size)
}
