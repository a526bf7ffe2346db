package datadir

import (
	"os"
	"path/filepath"
)

const (
	// SocketFile is the socket that the admin API listens on.
	SocketFile = "pier.sock"
	// SocketPathFile has the path of that socket if it can't be in the data directory: many network shares have no
	// sockets, and a socket's path may have only about 100 bytes.
	SocketPathFile = "pier.sock.path"
)

// Socket returns the path of the control socket of a data directory's node.
func Socket(dir string) string {
	if path, err := os.ReadFile(filepath.Join(dir, SocketPathFile)); err == nil {
		return string(path)
	}
	return filepath.Join(dir, SocketFile)
}
