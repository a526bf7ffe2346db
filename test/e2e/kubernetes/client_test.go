//go:build e2e

package kubernetes

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/wait"
)

// client reaches the registry through the Service. It opens a new connection for each request, and never retries.
type client struct {
	ociclient.Client
	t       *testing.T
	address string
	// layers holds the single layer of each pushed image. An image's tag is its position in this slice.
	layers []image.Blob
}

// connect returns a client that logs in as the administrator.
func (r *release) connect() *client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(r.pier("pier-0", "cluster ca")))
	transport := &http.Transport{
		DialContext:       dialFromNewPort,
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DisableKeepAlives: true,
	}

	c := &client{t: r.t, address: net.JoinHostPort(r.host, r.get("service/pier", ".spec.ports[0].nodePort"))}
	c.Client = ociclient.Client{
		BaseURL:     func() string { return "https://" + c.address },
		HTTP:        &http.Client{Transport: transport, Timeout: time.Minute},
		Credentials: ociclient.Basic("admin", password),
	}

	c.awaitService()
	return c
}

// firstSourcePort leaves about 55,000 ports for the connections of all tests, which need a fraction of them.
const firstSourcePort = 10_000

// usedSourcePorts counts the ports that dialFromNewPort has tried.
var usedSourcePorts atomic.Int32

// dialFromNewPort opens a connection from a port that no test has used before.
//
// Linux sometimes tracks a connection for five minutes after its reset, and kube-proxy 1.37 leaves such an entry behind
// when the pod is deleted (kubernetes/kubernetes issue 101607). A new connection from the same port then goes to the
// deleted pod, and hangs. Dialing again would also hide a Service that really sends clients to a stopped pod.
func dialFromNewPort(ctx context.Context, network, address string) (net.Conn, error) {
	for {
		port := firstSourcePort + int(usedSourcePorts.Add(1))
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: port}}

		conn, err := dialer.DialContext(ctx, network, address)
		if !errors.Is(err, syscall.EADDRINUSE) {
			return conn, err
		}
	}
}

// awaitService waits until the registry answers through its Service. kube-proxy starts routing to the first ready pod a
// moment after Helm has returned.
func (c *client) awaitService() {
	wait.Until(c.t, timeout, "the Service answers", func() error {
		_, _, err := c.Want(http.StatusOK, http.MethodGet, "/v2/", nil)
		return err
	})
}

func (c *client) pushRandom(size int) error {
	return c.push(image.RandomConfig(), image.RandomLayer(size))
}

func (c *client) push(config, layer image.Blob) error {
	for digest, body := range image.ByDigest(config, layer) {
		if err := c.PushBlob("app", digest, body); err != nil {
			return err
		}
	}

	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layer)}.Build()
	if err := c.PutManifest("app", fmt.Sprint(len(c.layers)), manifest.MediaType, manifest.Body); err != nil {
		return err
	}

	c.layers = append(c.layers, layer)
	return nil
}

func (c *client) pull(tag int) error {
	layer := c.layers[tag]
	manifest, _, err := c.Want(http.StatusOK, http.MethodGet, fmt.Sprint("/v2/app/manifests/", tag), nil)
	if err != nil {
		return err
	}

	body, _, err := c.Want(http.StatusOK, http.MethodGet, "/v2/app/blobs/"+layer.Digest.String(), nil)
	if err != nil {
		return err
	}

	if !bytes.Contains(manifest, []byte(layer.Digest)) || !bytes.Equal(body, layer.Body) {
		return fmt.Errorf("app:%d differs from the pushed image", tag)
	}
	return nil
}

func (c *client) pullAll() {
	c.t.Helper()

	for tag := range c.layers {
		if err := c.pull(tag); err != nil {
			c.t.Errorf("the pull of app:%d failed although its push had succeeded: %v", tag, err)
		}
	}
	c.t.Logf("checked %d images", len(c.layers))
}

// underLoad pushes and pulls while change runs. The test fails if a request fails, or if an image is lost.
func (c *client) underLoad(change func()) {
	c.t.Helper()
	must(c.t, c.pushRandom(10_000))

	ctx, stop := context.WithCancel(c.t.Context())
	var load sync.WaitGroup
	defer c.pullAll()
	defer load.Wait()
	defer stop()

	load.Go(func() {
		for tick := time.Tick(300 * time.Millisecond); ctx.Err() == nil; <-tick {
			if err := c.pushRandom(10_000); err != nil {
				c.t.Errorf("a push failed at %s: %v", time.Now().Format(time.TimeOnly), err)
			}
			if err := c.pull(len(c.layers) - 1); err != nil {
				c.t.Errorf("a pull failed at %s: %v", time.Now().Format(time.TimeOnly), err)
			}
		}
	})

	change()
}
