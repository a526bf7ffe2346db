package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/wait"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/process"
)

const requestTimeout = 2 * time.Minute

var errNoMetric = errors.New("the node has no such metric")

// client sends requests to a node over one connection. Unlike http.Transport, it never repeats a request by itself,
// and has no goroutines that compete with the node for the CPU. It isn't safe for concurrent use.
type client struct {
	registry ociclient.Client
	conn     net.Conn
	buffer   *bufio.ReadWriter
	// isClosing is true if the node has announced that it closes the connection after its last response.
	isClosing bool
	// longest is the time that the slowest request took.
	longest time.Duration
}

func newClient(n *process.Node) *client {
	c := &client{}
	c.registry = ociclient.Client{Name: n.Name, BaseURL: func() string { return n.URL }, HTTP: &http.Client{Transport: c}}
	return c
}

// disconnect closes the connection. The next request opens a new one.
func (c *client) disconnect() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// do sends a request and returns the response's body. It fails unless the status is 200 for a GET, or else 201.
func (c *client) do(ctx context.Context, method, path string, content image.Blob) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	status := http.StatusCreated
	if method == http.MethodGet {
		status = http.StatusOK
	}

	began := time.Now()
	body, _, err := c.registry.Want(status, method, path, content.Body, "Content-Type", content.MediaType)
	c.longest = max(c.longest, time.Since(began))
	if err != nil {
		c.disconnect()
	}

	return body, err
}

// RoundTrip implements http.RoundTripper on the client's one connection.
func (c *client) RoundTrip(request *http.Request) (*http.Response, error) {
	if c.isClosing {
		c.disconnect()
	}
	if c.conn == nil {
		conn, err := net.DialTimeout("tcp", request.URL.Host, requestTimeout)
		if err != nil {
			return nil, err
		}
		c.conn = conn
		c.buffer = bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn))
	}

	if err := c.conn.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return nil, err
	}
	if err := errors.Join(request.Write(c.buffer.Writer), c.buffer.Flush()); err != nil {
		return nil, err
	}

	response, err := http.ReadResponse(c.buffer.Reader, request)
	c.isClosing = err != nil || response.Close
	return response, err
}

func (c *client) get(ctx context.Context, path string) ([]byte, error) {
	return c.do(ctx, http.MethodGet, path, image.Blob{})
}

func (c *client) getJSON(ctx context.Context, path string, result any) error {
	body, err := c.get(ctx, path)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, result)
}

func (c *client) upload(ctx context.Context, repo string, blobs []image.Blob) error {
	for _, blob := range blobs {
		blob.MediaType = "application/octet-stream"
		path := "/v2/" + repo + "/blobs/uploads/?digest=" + blob.Digest.String()
		if _, err := c.do(ctx, http.MethodPost, path, blob); err != nil {
			return err
		}
	}
	return nil
}

// pull downloads an image of the large repository. If the image is an index, pull takes its first platform.
func (c *client) pull(ctx context.Context, reference string) error {
	var manifest struct {
		Config            v1.Descriptor
		Layers, Manifests []v1.Descriptor
	}
	if err := c.getJSON(ctx, "/v2/"+largeRepo+"/manifests/"+reference, &manifest); err != nil {
		return err
	}
	if len(manifest.Manifests) > 0 {
		return c.pull(ctx, manifest.Manifests[0].Digest.String())
	}

	for _, blob := range append(manifest.Layers, manifest.Config) {
		if _, err := c.get(ctx, "/v2/"+largeRepo+"/blobs/"+blob.Digest.String()); err != nil {
			return err
		}
	}
	return nil
}

// someTags returns between 2 and 200 tags of the large repository.
func someTags(ctx context.Context, n *process.Node) ([]string, error) {
	c := newClient(n)
	defer c.disconnect()

	var list struct{ Tags []string }
	if err := c.getJSON(ctx, "/v2/"+largeRepo+"/tags/list?n=200", &list); err != nil {
		return nil, err
	}
	if len(list.Tags) < 2 {
		return nil, fmt.Errorf("%s has too few tags; remove the data directory, so that it is filled again", largeRepo)
	}
	return list.Tags, nil
}

// metric returns the value of a metric without labels. The error wraps errNoMetric if the node doesn't export it.
func metric(ctx context.Context, n *process.Node, name string) (float64, error) {
	c := newClient(n)
	defer c.disconnect()

	body, err := c.get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}

	for line := range strings.SplitSeq(string(body), "\n") {
		if text, found := strings.CutPrefix(line, name+" "); found {
			return strconv.ParseFloat(text, 64)
		}
	}
	return 0, fmt.Errorf("%s: %w", name, errNoMetric)
}

// awaitMetric returns a step that waits until a metric has reached a value.
func awaitMetric(n *process.Node, name string, want float64) step {
	return func(ctx context.Context) error {
		for {
			got, err := metric(ctx, n, name)
			if err != nil || got >= want {
				return err
			}

			if err := wait.Sleep(ctx, time.Second); err != nil {
				return fmt.Errorf("%s of %s is %.0f instead of %.0f: %w", name, n.Name, got, want, err)
			}
		}
	}
}
