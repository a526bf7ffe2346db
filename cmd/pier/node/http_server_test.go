package node

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

// Only the owner of the data directory can use the control socket. The test needs a real socket, and so the real clock.
func TestControlSocketIsAccessibleOnlyToOwner(t *testing.T) {
	var path string
	startNodeOn(t, nil, func(c *config.Config) { path = filepath.Join(c.DataDir, datadir.SocketFile) })
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode() != os.ModeSocket|0o600 {
		t.Errorf("the mode of %s = %v, want a socket with 0600", path, info.Mode())
	}

	dir, err := os.Stat(filepath.Dir(path))
	if err != nil {
		t.Fatal(err)
	}
	if dir.Mode().Perm() != 0o700 {
		t.Errorf("the mode of the socket's directory = %v, want 0700", dir.Mode())
	}
}

// With the control socket disabled, the node removes a stale socket file, and administrators can still use the admin
// API over the network.
func TestAdminAPIWorksOverNetworkWithoutControlSocket(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		password := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(password, []byte("correct horse\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		var path string
		n := startNode(t, func(c *config.Config) {
			path = filepath.Join(c.DataDir, datadir.SocketFile)
			// Create a stale socket file, as a killed process would leave it.
			if err := errors.Join(datadir.Claim(c.DataDir), syscall.Mknod(path, syscall.S_IFSOCK|0o600, 0)); err != nil {
				t.Fatal(err)
			}
			c.ControlSocket = false
			c.Access = config.Access{AdminUser: "root", AdminPasswordFile: password}
		})
		if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Lstat of the stale control socket = %v, want os.ErrNotExist", err)
		}

		as := func(login client.Login) *client.Client {
			return client.New(client.Options{Server: n.URL(), Login: login, Dial: n.opts.dialer()})
		}
		var login client.Login
		wait.Until(t, time.Minute, "the administrator is added", func() (err error) {
			login, err = as(client.Login{}).LogIn(t.Context(), "root", "correct horse")
			return err
		})

		if _, err := client.ListAccess.Do(t.Context(), as(login), client.None{}); err != nil {
			t.Errorf("the administrator's request over the network failed: %v", err)
		}

		var refused *client.Error
		if _, err := client.ListAccess.Do(t.Context(), as(client.Login{}),
			client.None{}); !errors.As(err, &refused) || refused.Status != 401 {
			t.Errorf("an anonymous admin request = %v, want 401", err)
		}
	})
}

// The kernel buffers only a small part of the response for a client that doesn't read.
// The test needs a real socket, and so the real clock.
func TestUnreadBytesAreBounded(t *testing.T) {
	lis, err := listenTCP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lis.Close() }()

	// Without a small receive buffer, the client's socket would accept megabytes.
	small := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<10) })
	}}
	client, err := small.DialContext(t.Context(), "tcp", lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()

	conn, err := lis.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()

	if err := conn.SetWriteDeadline(time.Now().Add(time.Second)); err != nil {
		t.Fatal(err)
	}

	taken := 0
	for piece := make([]byte, 64<<10); err == nil; {
		var n int
		n, err = conn.Write(piece)
		taken += n
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) || taken > 2*unsentBytes {
		t.Errorf("the kernel buffered %d KiB before %v, want at most %d KiB and a timeout", taken>>10, err, 2*unsentBytes>>10)
	}
}
