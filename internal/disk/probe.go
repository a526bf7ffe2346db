package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ProbeFile is the name of the file that ProbeFolders writes.
const ProbeFile = "pier-probe"

// probeSize is how many bytes a probe writes.
const probeSize = 4 << 10

// Probe describes how a Disk tests one directory.
//
// A full probe changes directories as a push does, for which a journaling file system writes over 100 KB. Health checks
// cause a probe every few seconds, so most probes only check the permissions, and overwrite one block. That finds a
// disk that is slow, hung, broken or read-only. A full probe runs every five minutes, and whenever anything has failed.
type Probe struct {
	Dir string
	// Mark is the directory's marker file. If it is missing, the disk may have been unmounted, so nothing is written.
	Mark Mark
	// Space tells a full disk, which isn't a fault, from an exhausted quota.
	Space *Space
	// Inspect tests the directory without writing to it; see CheckAccess.
	Inspect func() error
	// Write is the part that only a full probe runs; see ProbeFolders.
	Write func() error
}

// dirProbe runs a Probe. It isn't safe for concurrent use.
type dirProbe struct {
	Probe
	scratch *os.File  // a file without a name; nil unless the last full probe has passed
	passed  time.Time // when the last full probe passed
}

// run probes the directory. Unless full is true, it tries to do without a full probe.
func (p *dirProbe) run(full bool) error {
	if err := p.inspect(); err != nil {
		p.closeScratch()
		return err
	}

	isRecent := p.scratch != nil && time.Since(p.passed) < fullProbeInterval
	if !full && isRecent && p.overwriteScratch() == nil {
		return nil
	}

	p.closeScratch()
	if err := p.Write(); err != nil {
		return err
	}

	p.passed = time.Now()
	return p.createScratch()
}

func (p *dirProbe) inspect() error {
	if _, err := os.Lstat(filepath.Join(p.Dir, string(p.Mark))); err != nil {
		return err
	}
	return p.Inspect()
}

// createScratch removes the new file's name at once, so that a crash leaves nothing behind.
func (p *dirProbe) createScratch() error {
	f, err := Create(filepath.Join(p.Dir, ProbeFile))
	if err != nil {
		return err
	}

	p.scratch = f
	return os.Remove(f.Name())
}

func (p *dirProbe) overwriteScratch() error {
	if _, err := p.scratch.WriteAt(make([]byte, probeSize), 0); err != nil {
		return err
	}
	return SyncData(p.scratch)
}

func (p *dirProbe) closeScratch() {
	if p.scratch != nil {
		_ = p.scratch.Close()
		p.scratch = nil
	}
}

// CheckAccess returns an error unless this process may list and change all the folders.
func CheckAccess(folders ...string) error {
	for _, folder := range folders {
		if err := unix.Access(folder, unix.R_OK|unix.W_OK|unix.X_OK); err != nil {
			return &fs.PathError{Op: "access", Path: folder, Err: err}
		}
	}

	return nil
}

// ProbeFolders tests the file operations that a push relies on. It writes and syncs a small file in the first folder,
// renames the file into each of the other folders in turn, syncs the last folder, and removes the file. It returns the
// first error.
func ProbeFolders(folders ...string) (err error) {
	path := filepath.Join(folders[0], ProbeFile)
	f, err := Create(path)
	if err != nil {
		return err
	}

	defer func() {
		removeErr := os.Remove(path)
		if err == nil {
			err = removeErr
		}
	}()

	if _, err := f.Write(make([]byte, probeSize)); err != nil {
		return errors.Join(err, f.Close())
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}

	for _, folder := range folders[1:] {
		next := filepath.Join(folder, ProbeFile)
		if err := os.Rename(path, next); err != nil {
			return err
		}
		path = next
	}

	return SyncDir(filepath.Dir(path))
}

// SameFileSystem reports whether two directories are on the same file system. It returns false if either is
// inaccessible.
func SameFileSystem(a, b string) bool {
	var statA, statB syscall.Stat_t
	if syscall.Stat(a, &statA) != nil || syscall.Stat(b, &statB) != nil {
		return false
	}

	return statA.Dev == statB.Dev
}
