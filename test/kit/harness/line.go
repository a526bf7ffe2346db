package harness

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/test/kit/faultnet"
)

// Request is an HTTP request that can be sent several times, and to any node.
type Request struct {
	Method, Path, ContentType string
	Body                      []byte
}

// PutRequest returns the last request of an image's push, which sets its tag.
func PutRequest(img Image) Request {
	mediaType := v1.MediaTypeImageManifest
	if len(img.Platforms) > 0 {
		mediaType = v1.MediaTypeImageIndex
	}

	return Request{http.MethodPut, "/v2/" + img.Repo + "/manifests/" + img.Tag, mediaType, img.Manifest}
}

// DeleteRequest returns the request that deletes an image's tag.
func DeleteRequest(img Image) Request {
	return Request{Method: http.MethodDelete, Path: "/v2/" + img.Repo + "/manifests/" + img.Tag}
}

// AdminRequest returns the request of an admin call that has no query. It panics if in can't be encoded.
func AdminRequest[In, Out any](call client.Call[In, Out], in In) Request {
	body, err := json.Marshal(in)
	if err != nil {
		panic(err)
	}

	return Request{http.MethodPost, client.Prefix + call.Path, "application/json", body}
}

// Line is one connection from a client to a node. Unlike an http.Client, it lets a test decide when a request arrives,
// and how its client gives up.
type Line struct {
	socket      net.Conn
	stream      net.Conn // is socket, or TLS on top of it
	responses   *bufio.Reader
	credentials string
}

// OpenLine connects to the node, and waits until the node has accepted the connection. credentials is the value of the
// Authorization header, and may be empty. The line is closed when the test ends.
func (x *Node) OpenLine(credentials string) *Line {
	x.cluster.T.Helper()

	socket := x.cluster.Dial(x.listen)
	line := &Line{socket: socket, stream: socket, credentials: credentials}
	if x.scheme == "https://" {
		line.stream = tls.Client(socket, &tls.Config{InsecureSkipVerify: true})
	}
	line.responses = bufio.NewReader(line.stream)

	x.cluster.Must(line.Do(Request{Method: http.MethodGet, Path: "/healthz"}))
	return line
}

// Send writes a request, and doesn't wait for the response.
func (l *Line) Send(r Request) error {
	request, err := http.NewRequest(r.Method, "http://localhost"+r.Path, bytes.NewReader(r.Body))
	if err != nil {
		return err
	}

	if r.ContentType != "" {
		request.Header.Set("Content-Type", r.ContentType)
	}
	if l.credentials != "" {
		request.Header.Set("Authorization", l.credentials)
	}

	return request.Write(l.stream)
}

// Receive waits for the next response, and returns an error unless its status means success.
func (l *Line) Receive() error {
	response, err := http.ReadResponse(l.responses, nil)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}

	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return nil
}

// Do sends a request, and then calls Receive.
func (l *Line) Do(r Request) error {
	if err := l.Send(r); err != nil {
		return err
	}

	return l.Receive()
}

// Close closes the connection, as a client does that gives up.
func (l *Line) Close() { _ = l.socket.Close() }

// Vanish is like Close, but the network loses the news; see faultnet.Conn.Vanish. It needs the in-memory network.
func (l *Line) Vanish() { _ = l.socket.(*faultnet.Conn).Vanish() }
