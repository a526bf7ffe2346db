package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"pier/api/client"
	"pier/internal/disk"
)

// These are the demo's users, who share one password.
const (
	Admin         = "example-admin"
	ShopOwner     = "example-alice"
	PaymentsOwner = "example-bob"
	Developer     = "example-carol"
)

const (
	// passwordFile holds the users' password. It has the name incompleteFile until all examples have been added.
	passwordFile   = "demo.password"
	incompleteFile = "demo.incomplete"
)

// Demo manages the examples in one data directory.
type Demo struct {
	dir string
	// listener belongs to the server that plays the mirrored registry and the webhook's receiver.
	listener net.Listener
}

// Open claims a directory for the demo, and binds a loopback port for Run. It fails unless the directory is new, empty,
// or holds a complete demo. The caller must call Close.
func Open(dir string) (*Demo, error) {
	// Claim alone would accept a directory that contains the data directories of real nodes.
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if len(entries) > 0 && !disk.DemoMark.IsIn(dir) {
		return nil, fmt.Errorf("%s has data that isn't from a demo; choose an empty directory, or leave out --data-dir", dir)
	}

	if _, err := os.Stat(filepath.Join(dir, incompleteFile)); err == nil {
		return nil, fmt.Errorf("the demo in %s is incomplete; remove that directory, or choose another one", dir)
	}

	if err := disk.Claim(dir, disk.DemoMark); err != nil {
		return nil, err
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return &Demo{dir: dir, listener: listener}, nil
}

// Close releases the port.
func (d *Demo) Close() { _ = d.listener.Close() }

// Run serves the mirrored registry and the webhook's receiver until ctx ends. It fails only if the listener does.
func (d *Demo) Run(ctx context.Context) error {
	server := &http.Server{Handler: newServices(), ReadHeaderTimeout: time.Minute}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()

	if err := server.Serve(d.listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Prepare adds the examples unless an earlier run has done so, and returns the users' password. socket and url must
// belong to the same node, and Run must be running. Prepare fails if the node refuses a step.
func (d *Demo) Prepare(ctx context.Context, socket, url string) (string, error) {
	s := &seeder{
		operator: client.New(client.Options{Socket: socket}),
		url:      url,
		services: "http://" + d.listener.Addr().String(),
		password: rand.Text(),
		robots:   map[string]*client.Client{},
	}

	complete := filepath.Join(d.dir, passwordFile)
	password, err := os.ReadFile(complete)
	if err == nil {
		return string(password), s.reconnectServices(ctx)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}

	incomplete := filepath.Join(d.dir, incompleteFile)
	if err := os.WriteFile(incomplete, []byte(s.password), 0o600); err != nil {
		return "", err
	}
	if err := s.seed(ctx); err != nil {
		return "", err
	}
	return s.password, os.Rename(incomplete, complete)
}
