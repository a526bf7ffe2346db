package cluster

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// inodeID returns the fileID of a file with an unknown creation time. A copy that reuses the inode gets the same ID;
// only other nodes can detect it, see bootHistory.
func inodeID(path string) (string, error) {
	var x unix.Stat_t
	err := unix.Stat(path, &x)
	return fmt.Sprint(x.Ino), err
}

// sameFile compares two fileIDs. It ignores the creation times unless both have one: they may appear only after a
// kernel upgrade.
func sameFile(a, b string) bool {
	inode, birth, _ := strings.Cut(a, " ")
	otherInode, otherBirth, _ := strings.Cut(b, " ")
	return inode == otherInode && (birth == otherBirth || birth == "" || otherBirth == "")
}
