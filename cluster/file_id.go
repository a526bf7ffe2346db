package cluster

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// inodeID returns a fileID that consists only of the inode number, for systems that don't report creation times. A copy
// that reuses the inode gets the same ID, so only other nodes can detect such a copy; see bootHistory.
func inodeID(path string) (string, error) {
	var stat unix.Stat_t
	err := unix.Stat(path, &stat)
	return fmt.Sprint(stat.Ino), err
}

// sameFile reports whether two fileIDs identify the same file. It compares creation times only if both IDs include one,
// because creation times may have become available with a kernel upgrade.
func sameFile(a, b string) bool {
	inodeA, createdA, _ := strings.Cut(a, " ")
	inodeB, createdB, _ := strings.Cut(b, " ")

	return inodeA == inodeB && (createdA == createdB || createdA == "" || createdB == "")
}
