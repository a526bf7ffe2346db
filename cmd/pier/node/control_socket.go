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

// openSocket binds the control socket, unless the settings disable it. Before that, it removes the socket file that a
// killed process left. No running process uses this file, since this process holds the lock of the data directory.
func (n *Node) openSocket() error {
	path := filepath.Join(n.cfg.DataDir, datadir.SocketFile)
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == os.ModeSocket {
		if err := os.Remove(path); err != nil {
			return fmt.Errorf("remove the old control socket: %w", err)
		}
	}
	pathFile := filepath.Join(n.cfg.DataDir, datadir.SocketPathFile)
	if err := os.Remove(pathFile); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if !n.cfg.ControlSocket {
		return nil
	}
	lis, err := n.opts.listen(path, listenSocket)
	if err != nil && !errors.Is(err, errNoSocket) {
		n.opts.Logger.Info("the data directory can't have the control socket; using the directory for temporary files",
			"err", err)
		lis, err = listenElsewhere(pathFile)
	}
	if err != nil {
		return err
	}
	n.servers = append(n.servers, &httpServer{lis: lis, server: api.NewServer(n.parts.api.Control(), n.opts.Logger)})
	return nil
}

// listenElsewhere binds the control socket in a new temporary folder, and writes its path to pathFile.
func listenElsewhere(pathFile string) (net.Listener, error) {
	dir, err := os.MkdirTemp(os.Getenv("RUNTIME_DIRECTORY"), "pier-socket-") // under systemd, /tmp is private
	if err != nil {
		return nil, fmt.Errorf("make a folder for the control socket: %w", err)
	}
	path := filepath.Join(dir, datadir.SocketFile)
	lis, err := listenSocket(path)
	if err != nil {
		_ = os.Remove(dir)
		return nil, fmt.Errorf("%w; set TMPDIR to a local directory with a short path, or use --control-socket=false", err)
	}
	lis = folderListener{lis, dir, pathFile}
	if err := disk.WriteFile(pathFile, func(f *os.File) error { _, err := f.WriteString(path); return err }); err != nil {
		return nil, errors.Join(err, lis.Close())
	}
	return lis, nil
}

// folderListener removes the folder of its socket, and the file with its path, when it is closed.
type folderListener struct {
	net.Listener
	dir, pathFile string
}

func (l folderListener) Close() error {
	_ = os.Remove(l.pathFile)
	defer func() { _ = os.Remove(l.dir) }()
	return l.Listener.Close()
}

var errNoSocket = errors.New("isn't a socket, and the control socket needs its name; move the file away")

// listenSocket binds the control socket. Only the owner of its file can connect.
func listenSocket(path string) (net.Listener, error) {
	lis, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s %w", path, errNoSocket)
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
