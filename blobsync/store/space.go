package store

import (
	"errors"
	"fmt"
	"syscall"
)

// noSpace adds ErrNoSpace to the error of a full disk.
func noSpace(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w (%w)", ErrNoSpace, err)
	}
	return err
}

// minFiles is how many inodes must be free. On a small disk, 5% of all inodes are enough.
const minFiles = 1000

// Space returns the free bytes of the disk, and how many must stay free.
func (s *Store) Space() (free, reserve int64, err error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(s.cfg.Dir, &st); err != nil {
		return 0, 0, fmt.Errorf("measure the disk: %w", err)
	}
	block := int64(st.Bsize)
	reserve = s.cfg.ReserveBytes
	if reserve <= 0 {
		reserve = int64(float64(st.Blocks) * float64(block) * s.cfg.Reserve)
	}
	if s.cfg.MinReserve != nil {
		reserve = max(reserve, s.cfg.MinReserve())
	}
	if st.Ffree < min(minFiles, st.Files/20) { // there is space for bytes, but not for more files
		return 0, reserve, nil
	}
	return int64(st.Bavail) * block, reserve, nil
}

// CheckSpace returns ErrNoSpace if n more bytes would use the reserve.
func (s *Store) CheckSpace(n int64) error {
	free, reserve, err := s.Space()
	if err == nil && free-n < reserve {
		err = ErrNoSpace
	}
	return err
}

// freedAtOnce is how many bytes EnsureSpace frees beyond what is needed, since listing a large folder is slow.
const freedAtOnce = 1 << 30

// EnsureSpace returns ErrNoSpace if n more bytes would use the reserve. To make space, it first removes files from
// removed/, the oldest first, and then uploads that have been idle for idleWhenFull.
func (s *Store) EnsureSpace(n int64) error {
	if err := s.CheckSpace(n); !errors.Is(err, ErrNoSpace) {
		return err
	}
	s.freeing.Lock()
	defer s.freeing.Unlock()
	lacks := func(n int64) bool { return errors.Is(s.CheckSpace(n), ErrNoSpace) }
	if lacks(n) { // else another call has made space meanwhile
		_ = s.trimRemoved(func(string) bool { return lacks(n + freedAtOnce) }) // PurgeRemoved reports files that stay
	}
	if lacks(n) {
		s.Uploads.expire(idleWhenFull)
	}
	return s.CheckSpace(n)
}
