package datadir

import (
	"os"
	"path/filepath"
	"slices"

	"pier/internal/disk"
)

const (
	// SocketFile is the control socket: the Unix socket on which the node serves the admin API to local commands.
	SocketFile = "pier.sock"
	// SocketPathFile holds the path of the control socket when the socket can't be in the data directory. Many network
	// file systems don't support sockets, and a socket's path is limited to about 100 bytes.
	SocketPathFile = "pier.sock.path"
)

// Socket returns the path of the control socket for the node whose data directory is dir.
//
// Socket ignores a SocketPathFile that points into a directory owned by an untrusted user. After a crash, any user
// could recreate that path under the system's temporary directory and impersonate the node.
func Socket(dir string) string {
	defaultPath := filepath.Join(dir, SocketFile)
	pathFile := filepath.Join(dir, SocketPathFile)

	path, err := os.ReadFile(pathFile)
	if err != nil {
		return defaultPath
	}

	owner := disk.Owner(filepath.Dir(string(path)))
	trustedUsers := []int{0, os.Geteuid(), disk.Owner(pathFile)}
	if !slices.Contains(trustedUsers, owner) {
		return defaultPath
	}

	return string(path)
}
