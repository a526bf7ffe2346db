package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
)

// Whoever has broken into the service's user can put links into its directories, and wait for root to write through
// them. BecomeOwner makes that pointless, and CheckLinks is for the commands that can't do without root's privileges.

// noGroup is the ID of the group that owns no files.
const noGroup = 65534

// assumedOwner is the user ID that BecomeOwner has last switched to. Errors are printed after it has switched back.
var assumedOwner atomic.Int64

// BecomeOwner makes the whole process act as the owner of dir until restore is called. It does nothing unless the
// process runs as root and dir belongs to another user. It also does nothing if that user can't reach dir, as with a
// Docker volume that is seen from the host, or if the process may not change its user.
func BecomeOwner(dir string) (restore func() error) {
	nothing := func() error { return nil }

	root, owner := openForOwner(dir)
	if root == nil {
		return nothing
	}
	_ = root.Close()

	groups, err := os.Getgroups()
	if err != nil || syscall.Setgroups(nil) != nil {
		return nothing
	}

	gid := os.Getegid()
	restore = func() error { return errors.Join(syscall.Seteuid(0), syscall.Setegid(gid), syscall.Setgroups(groups)) }

	// The directory may still have root's group.
	err = errors.Join(syscall.Setegid(cmp.Or(int(owner.Gid), noGroup)), syscall.Seteuid(int(owner.Uid)))
	if _, statErr := os.Stat(dir); err != nil || statErr != nil {
		_ = restore()
		return nothing
	}

	assumedOwner.Store(int64(owner.Uid))
	return restore
}

// CheckLinks returns an error if the process runs as root, and another user's directory contains a link through which
// root could write elsewhere: a symbolic link that root doesn't own, or a hard link to another user's file that also
// has a name outside the directory. The named top-level entries are skipped, and count as outside. Links that are
// created or moved in the meantime go unnoticed.
func CheckLinks(dir string, skipped ...string) error {
	root, owner := openForOwner(dir)
	if root == nil {
		return nil
	}
	defer func() { _ = root.Close() }()

	// A node that was killed leaves a second name for each blob that it hasn't synced.
	linked := make(map[fileID]*linkedFile)

	err := fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || slices.Contains(skipped, name) {
			return ignoreNotExist(err)
		}

		info, err := entry.Info()
		if err != nil {
			return ignoreNotExist(err)
		}

		stat := statOf(info)
		if entry.Type() == fs.ModeSymlink && stat.Uid != 0 {
			return refuseLink(dir, name)
		}

		if stat.Nlink > 1 && stat.Uid != owner.Uid {
			id := fileID{device: uint64(stat.Dev), inode: uint64(stat.Ino)}
			if linked[id] == nil {
				linked[id] = &linkedFile{links: uint64(stat.Nlink)}
			}
			linked[id].names = append(linked[id].names, name)
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, file := range linked {
		if uint64(len(file.names)) != file.links {
			return refuseLink(dir, file.names[0])
		}
	}
	return nil
}

// fileID identifies a file, whatever its names are.
type fileID struct{ device, inode uint64 }

// linkedFile is a file with several hard links, of which a directory has the given names.
type linkedFile struct {
	links uint64
	names []string
}

func refuseLink(dir, name string) error {
	return fmt.Errorf("root doesn't follow the link %s, because another user may have made it; "+
		"remove it, or run this command as the directory's owner", filepath.Join(dir, name))
}
