package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"pier/internal/model"
)

// checkCopied returns ErrCopied if two processes are running with copies of the same disk, which would let one member
// vote twice. When the node with the given ID starts at a new address, checkCopied looks for the original at the old
// address. Checking the files isn't enough, because the clone of a virtual machine even has the same inodes.
func (n *node) checkCopied(ctx context.Context, id model.NodeID, boots bootHistory, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// Clones of a single-node registry are allowed to run, so that they can be invited into a cluster.
	if len(n.raft.Servers()) == 1 && !boots.OutdatedDisk && n.identity.get().Phase != phaseRecovered {
		return nil
	}

	server, _ := n.raft.Server(id)
	oldAddress := string(server.Address)
	moved := oldAddress != "" && oldAddress != boots.Address
	if !moved || !n.answersAt(ctx, id, oldAddress) {
		return nil
	}

	var original hello
	if err := n.peers.callAddress(ctx, oldAddress, "hello", struct{}{}, &original); err != nil {
		return fmt.Errorf("check whether %s runs a copy of this node: %w", oldAddress, err)
	}
	if original.Nonce == boots.Nonce {
		return nil // The old and the new address lead to the same process.
	}

	return fmt.Errorf("the node at %s has the same identity: %w", oldAddress, ErrCopied)
}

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
