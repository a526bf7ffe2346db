package store

import "github.com/opencontainers/go-digest"

// Scrub reads a blob's file from the disk and verifies it. It moves a damaged file to quarantine and returns a
// *DamagedError.
func (s *Store) Scrub(d digest.Digest) error {
	f, err := s.openFile(d)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	s.uncache(f) // else verify would read from memory
	defer s.uncache(f)
	if !s.verified.Contains(d) {
		defer s.verified.Remove(d) // keep the memory for checksums of blobs that clients read
	}
	return s.verify(d)
}
