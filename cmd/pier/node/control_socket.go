package node

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"pier/api"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// openSocket binds the control socket, unless the settings disable it. If the data directory can't hold a socket,
// openSocket falls back to a temporary directory.
func (n *Node) openSocket() error {
	path := filepath.Join(n.cfg.DataDir, datadir.SocketFile)
	pathFile := filepath.Join(n.cfg.DataDir, datadir.SocketPathFile)
	if err := removeStaleSocket(path, pathFile); err != nil {
		return err
	}

	if !n.cfg.ControlSocket {
		return nil
	}

	lis, err := n.opts.listen(path, listenSocket)
	if err != nil && !errors.Is(err, errNotSocket) {
		n.opts.Logger.Info("can't create the control socket in the data directory; using a temporary directory",
			"err", err)
		lis, err = listenInTempDir(pathFile)
	}
	if err != nil {
		return err
	}

	server := api.NewServer(n.parts.watchKeepalived(n.parts.api.Control()), n.opts.Logger)
	n.servers = append(n.servers, &httpServer{lis: lis, server: server})
	return nil
}

// removeStaleSocket removes the socket and the path file that a killed process may have left behind. No other node can
// be using them, because the caller holds the lock on the data directory.
func removeStaleSocket(path, pathFile string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode().Type() == os.ModeSocket {
		if err := os.Remove(path); err != nil {
			return fmt.Errorf("remove the old control socket: %w", err)
		}
	}

	if err := os.Remove(pathFile); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	return nil
}

// listenInTempDir binds the control socket in a new temporary directory, and writes the socket's path to pathFile so
// that commands can find it.
func listenInTempDir(pathFile string) (net.Listener, error) {
	// Prefer systemd's runtime directory, because the service has a private /tmp that commands can't see.
	dir, err := os.MkdirTemp(os.Getenv("RUNTIME_DIRECTORY"), "pier-socket-")
	if err != nil {
		return nil, fmt.Errorf("create a directory for the control socket: %w", err)
	}

	path := filepath.Join(dir, datadir.SocketFile)
	lis, err := listenSocket(path)
	if err != nil {
		_ = os.Remove(dir)
		return nil, fmt.Errorf(
			"%w; set TMPDIR to a local directory with a short path, or use --control-socket=false", err)
	}
	lis = tempDirListener{Listener: lis, dir: dir, pathFile: pathFile}

	err = disk.WriteFile(pathFile, func(f *os.File) error {
		_, err := f.WriteString(path)
		return err
	})
	if err != nil {
		return nil, errors.Join(err, lis.Close())
	}

	return lis, nil
}

// tempDirListener listens on a socket in a temporary directory. Closing it also removes that directory, and the file
// that points to the socket.
type tempDirListener struct {
	net.Listener
	dir, pathFile string
}

func (l tempDirListener) Close() error {
	_ = os.Remove(l.pathFile)
	defer func() { _ = os.Remove(l.dir) }()
	return l.Listener.Close()
}

// errNotSocket reports that another kind of file occupies the control socket's path. Callers put the path in front of
// the message.
var errNotSocket = errors.New("isn't a socket, but the control socket needs that path; move the file away")

// listenSocket binds a Unix socket at path, with permissions that let only its owner connect.
func listenSocket(path string) (net.Listener, error) {
	lis, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s %w", path, errNotSocket)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on the control socket: %w", err)
	}

	if err := os.Chmod(path, 0o600); err != nil {
		_ = lis.Close()
		return nil, fmt.Errorf("set the permissions of the control socket: %w", err)
	}

	return lis, nil
}
