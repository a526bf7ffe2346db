package datadir

import (
	"os"
	"path/filepath"
	"slices"

	"pier/internal/disk"
)

const (
	// SocketFile is the socket that the admin API listens on.
	SocketFile = "pier.sock"
	// SocketPathFile has the path of that socket if it can't be in the data directory: many network shares have no
	// sockets, and a socket's path may have only about 100 bytes.
	SocketPathFile = "pier.sock.path"
)

// Socket returns the path of the control socket of a data directory's node. It ignores a SocketPathFile that leads to
// a stranger's socket: after a crash, any user can take the name in the directory for temporary files.
func Socket(dir string) string {
	pathFile := filepath.Join(dir, SocketPathFile)
	path, err := os.ReadFile(pathFile)
	trusted := []int{0, os.Geteuid(), disk.Owner(pathFile)}
	if err == nil && slices.Contains(trusted, disk.Owner(filepath.Dir(string(path)))) {
		return string(path)
	}
	return filepath.Join(dir, SocketFile)
}
