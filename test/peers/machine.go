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

	"pier/fsm"
)

var errUnauthorized = errors.New("401")

// machine is a member of a fleet, with connections of its own. It pulls as containerd does, but repeats nothing.
type machine struct {
	url         string
	http        *http.Client
	credentials *credentials
	token       string
	layerTime   time.Duration
}

// newMachine returns a machine that connects from the nth address of 127.1.0.0/16.
func newMachine(s *server, n int, who *credentials, layerTime time.Duration) *machine {
	dialer := net.Dialer{
		LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(n/250), byte(1+n%250))},
		Control: func(_, _ string, c syscall.RawConn) error { // so that the server notices a slow reader
			return c.Control(func(fd uintptr) {
				_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 128<<10)
			})
		},
	}
	return &machine{url: s.url(), credentials: who, layerTime: layerTime, http: &http.Client{Transport: &http.Transport{
		DialContext: dialer.DialContext, TLSClientConfig: &tls.Config{RootCAs: s.roots},
	}}}
}

// pull gets a token if it needs one, the tag, the manifest, the config, and then all layers at once.
func (m *machine) pull(ctx context.Context) error {
	const repo = "/v2/fleet/"
	var digest string
	resolve := func(resp *http.Response) error {
		digest = resp.Header.Get("Docker-Content-Digest")
		return nil
	}
	err := m.do(ctx, http.MethodHead, repo+"manifests/1", resolve)
	if errors.Is(err, errUnauthorized) {
		var answer struct{ Token string }
		if err := m.do(ctx, http.MethodGet, tokenPath, decodeTo(&answer)); err != nil {
			return err
		}
		m.token = answer.Token
		err = m.do(ctx, http.MethodHead, repo+"manifests/1", resolve)
	}
	if err != nil {
		return err
	}
	var manifest struct {
		Config fsm.Descriptor
		Layers []fsm.Descriptor
	}
	if err := m.do(ctx, http.MethodGet, repo+"manifests/"+digest, decodeTo(&manifest)); err != nil {
		return err
	}
	if err := m.do(ctx, http.MethodGet, repo+"blobs/"+manifest.Config.Digest.String(), decodeTo(new(any))); err != nil {
		return err
	}
	var layers errgroup.Group
	for _, l := range manifest.Layers {
		layers.Go(func() error {
			return m.do(ctx, http.MethodGet, repo+"blobs/"+l.Digest.String(), func(resp *http.Response) error {
				return m.readLayer(resp.Body, l.Size)
			})
		})
	}
	return layers.Wait()
}

const tokenPath = "/token?scope=repository:fleet:pull"

func decodeTo(v any) func(*http.Response) error {
	return func(resp *http.Response) error { return json.NewDecoder(resp.Body).Decode(v) }
}

// readLayer reads a layer evenly within layerTime.
func (m *machine) readLayer(body io.Reader, size int64) error {
	began := time.Now()
	for got := int64(0); got < size; {
		n, err := io.CopyN(io.Discard, body, min(size-got, 32<<10))
		if got += n; err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", got, size, err)
		}
		<-time.After(m.layerTime*time.Duration(got)/time.Duration(size) - time.Since(began))
	}
	return nil
}

// do sends a request, and passes an answer with the status 200 to read.
func (m *machine) do(ctx context.Context, method, path string, read func(*http.Response) error) error {
	req, err := http.NewRequestWithContext(ctx, method, m.url+path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", fsm.TypeOCIManifest)
	if m.token != "" {
		req.Header.Set("Authorization", "Bearer "+m.token)
	} else if path == tokenPath && m.credentials != nil {
		req.SetBasicAuth(m.credentials.name, m.credentials.password)
	}
	resp, err := m.http.Do(req)
	if err != nil {
		return err
	}
	defer func() {
		_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is used again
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
