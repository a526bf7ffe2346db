package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// A file that can't be read, for example because it belongs to another user, isn't damaged and stays where it is. It
// still looks like a replica, so the safety checks have to ask whether this disk's files can be read.

const (
	// readSamples is how many files CheckReads picks, and also how many failed files the store remembers.
	readSamples = 16
	// readCheckTimeout keeps a hanging disk from holding up the cluster's status.
	readCheckTimeout = 500 * time.Millisecond
)

// CheckReads returns the error of a blob's file that exists but can't be read, or nil if it knows none. It tries a few
// files, and those that have failed before, so it needs no pull to notice either a fault or its repair.
func (s *files) CheckReads() error {
	done := s.readCheck.DoChan("", func() (any, error) {
		s.readCheckBegan.Store(new(time.Now()))
		defer s.readCheckBegan.Store(nil)

		for _, d := range append(s.unreadable.Keys(), s.sample()...) {
			s.noteRead(d, readFirstByte(s.blobPath(d)))
		}
		return nil, nil
	})

	select {
	case <-done:
	case <-time.After(readCheckTimeout):
	}

	if began := s.readCheckBegan.Load(); began != nil && time.Since(*began) > disk.HangTime {
		return fmt.Errorf("reads in %s hang", s.cfg.Dir)
	}

	_, err, _ := s.unreadable.GetOldest()
	return err
}

// noteRead remembers the result of reading a blob's file for CheckReads.
func (s *files) noteRead(d digest.Digest, err error) {
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		s.unreadable.Remove(d)
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		// A lack of file descriptors says nothing about the file.
	default:
		s.unreadable.Add(d, err)
	}
}

// sample returns a blob from each of up to readSamples directories. Store.Probe reports an inaccessible directory.
func (s *files) sample() []digest.Digest {
	var blobs []digest.Digest
	for _, folder := range someNames(s.path("blobs", "sha256"), Folders) {
		for _, name := range someNames(s.path("blobs", "sha256", folder), 1) {
			if d := digest.NewDigestFromEncoded(digest.SHA256, name); d.Validate() == nil {
				blobs = append(blobs, d)
			}
		}

		if len(blobs) == readSamples {
			break
		}
	}
	return blobs
}

// someNames returns up to n names from a directory, or none if it can't be read.
func someNames(path string, n int) []string {
	dir, err := openPath(path, os.O_RDONLY)
	if err != nil {
		return nil
	}
	defer func() { _ = dir.Close() }()

	names, _ := dir.Readdirnames(n)
	return names
}

func readFirstByte(path string) error {
	f, err := openPath(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	if _, err := f.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
