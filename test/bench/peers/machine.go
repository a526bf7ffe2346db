package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/internal/oci"
)

var errUnauthorized = errors.New("401 Unauthorized")

// machine is one client of a fleet, with its own connections. It pulls as containerd does, but never retries.
type machine struct {
	url         string
	http        *http.Client
	credentials *credentials
	token       string
	layerTime   time.Duration
}

// newMachine returns a machine that connects from an address in 172.16.0.0/16.
func newMachine(plan machinePlan, trust *tls.Config, account *credentials, layerTime time.Duration) *machine {
	dialer := net.Dialer{
		LocalAddr: &net.TCPAddr{IP: net.IPv4(172, 16, byte(plan.Address/250), byte(1+plan.Address%250))},
		Control:   limitReceiveBuffer,
	}
	transport := &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: trust}

	return &machine{
		url:         plan.URL,
		http:        &http.Client{Transport: transport},
		credentials: account,
		layerTime:   layerTime,
	}
}

// limitReceiveBuffer keeps the kernel from buffering a whole layer, which would hide a slow reader from the server.
func limitReceiveBuffer(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 128<<10)
	})
}

// pull resolves the image's tag, downloads the manifest and the configuration, and then all layers in parallel.
func (m *machine) pull(ctx context.Context) error {
	digest, err := m.resolveTag(ctx)
	if err != nil {
		return err
	}

	var manifest struct {
		Config oci.Descriptor
		Layers []oci.Descriptor
	}
	if err := m.do(ctx, http.MethodGet, manifestsPath+digest, decodeTo(&manifest)); err != nil {
		return err
	}

	if err := m.do(ctx, http.MethodGet, blobsPath+manifest.Config.Digest.String(), decodeTo(new(any))); err != nil {
		return err
	}

	var downloads errgroup.Group
	for _, layer := range manifest.Layers {
		downloads.Go(func() error {
			return m.do(ctx, http.MethodGet, blobsPath+layer.Digest.String(), func(resp *http.Response) error {
				return m.readLayer(resp.Body, layer.Size)
			})
		})
	}
	return downloads.Wait()
}

// resolveTag returns the digest of the fleet's image. It fetches a token if the server asks for authentication.
func (m *machine) resolveTag(ctx context.Context) (string, error) {
	var digest string
	readDigest := func(resp *http.Response) error {
		digest = resp.Header.Get("Docker-Content-Digest")
		return nil
	}

	err := m.do(ctx, http.MethodHead, manifestsPath+"1", readDigest)
	if !errors.Is(err, errUnauthorized) {
		return digest, err
	}

	var issued struct{ Token string }
	if err := m.do(ctx, http.MethodGet, tokenPath, decodeTo(&issued)); err != nil {
		return "", err
	}
	m.token = issued.Token

	err = m.do(ctx, http.MethodHead, manifestsPath+"1", readDigest)
	return digest, err
}

const (
	manifestsPath = "/v2/fleet/manifests/"
	blobsPath     = "/v2/fleet/blobs/"
	tokenPath     = "/token?scope=repository:fleet:pull"
)

func decodeTo(v any) func(*http.Response) error {
	return func(resp *http.Response) error { return json.NewDecoder(resp.Body).Decode(v) }
}

// readLayer reads size bytes at a constant rate, so that the whole layer takes m.layerTime.
func (m *machine) readLayer(body io.Reader, size int64) error {
	began := time.Now()

	var received int64
	for received < size {
		n, err := io.CopyN(io.Discard, body, min(size-received, 32<<10))
		received += n
		if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", received, size, err)
		}

		due := m.layerTime * time.Duration(received) / time.Duration(size)
		<-time.After(due - time.Since(began))
	}

	return nil
}

// do sends a request, and passes the response to read if its status is 200. It returns errUnauthorized after a 401.
func (m *machine) do(ctx context.Context, method, path string, read func(*http.Response) error) error {
	req, err := http.NewRequestWithContext(ctx, method, m.url+path, nil)
	if err != nil {
		return err
	}

	req.Header.Set("Accept", oci.TypeOCIManifest)
	if m.token != "" {
		req.Header.Set("Authorization", "Bearer "+m.token)
	} else if path == tokenPath && m.credentials != nil {
		req.SetBasicAuth(m.credentials.Name, m.credentials.Password)
	}

	resp, err := m.http.Do(req)
	if err != nil {
		return err
	}
	defer func() {
		_, _ = io.Copy(io.Discard, resp.Body) // Drain the body, so that the connection can be reused.
		_ = resp.Body.Close()
	}()

	switch resp.StatusCode {
	case http.StatusOK:
		return read(resp)
	case http.StatusUnauthorized:
		return fmt.Errorf("%s %s: %w", method, path, errUnauthorized)
	}
	return fmt.Errorf("%s %s: %s", method, path, resp.Status)
}
