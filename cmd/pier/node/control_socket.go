package node

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"pier/api"
)

// SocketName is the file in the data directory that the admin API listens on.
const SocketName = "pier.sock"

// openSocket binds the control socket, unless the settings disable it. Before that, it removes the socket file that a
// killed process left. No running process uses this file, since this process holds the lock of the data directory.
func (n *Node) openSocket() error {
	path := filepath.Join(n.cfg.DataDir, SocketName)
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == os.ModeSocket {
		if err := os.Remove(path); err != nil {
			return fmt.Errorf("remove the old control socket: %w", err)
		}
	}
	if !n.cfg.ControlSocket {
		return nil
	}
	lis, err := n.opts.listen(path, listenSocket)
	if err != nil {
		return err
	}
	n.servers = append(n.servers, &httpServer{lis: lis, server: api.NewServer(n.parts.api.Control(), n.opts.Logger)})
	return nil
}

// listenSocket binds the control socket. Only the owner of its file can connect.
func listenSocket(path string) (net.Listener, error) {
	lis, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EINVAL) {
		return nil, fmt.Errorf("the path of the control socket, %s, is too long for this system; use a shorter "+
			"--data-dir", path)
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s isn't a socket, and the control socket needs its name; move the file away", path)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on the control socket: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		_ = lis.Close()
		return nil, fmt.Errorf("protect the control socket: %w", err)
	}
	return lis, nil
}
