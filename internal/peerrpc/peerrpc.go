// Package peerrpc sends requests to the other nodes of a cluster. Client.Call asks one node, and AskAll and Each ask
// several nodes at once. Handler serves such requests.
//
// The package opens no connections. Each caller brings a transport, so that small requests needn't queue behind blobs.
package peerrpc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"

	"pier/internal/model"
)

// Client calls one group of endpoints on other nodes. It is safe for concurrent use.
type Client struct {
	// Transport delivers a request to the node whose ID is the host of the URL.
	Transport http.RoundTripper
	// Prefix is put before the path of each request.
	Prefix string
	// Method is POST if it is empty.
	Method string
	// Header is added to each request. It may be nil.
	Header http.Header
	// Limit is how many bytes of a response are read into memory at most.
	Limit int64
}

// StatusError means that a node has responded with a status other than 200.
type StatusError struct {
	Code int // the HTTP status code
	Body []byte
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("the node responded with %d %s: %s", e.Code, http.StatusText(e.Code), bytes.TrimSpace(e.Body))
}

// Call sends a request like Open, and decodes the JSON result into response. A *[]byte receives the result as it is,
// and a nil response discards it.
func (c Client) Call(ctx context.Context, id model.NodeID, path string, request, response any) error {
	body, err := c.Open(ctx, id, path, request)
	if err != nil {
		return err
	}

	data, err := c.readAndClose(body)
	if err != nil {
		return err
	}

	switch response := response.(type) {
	case nil:
		return nil
	case *[]byte:
		*response = data
		return nil
	default:
		return json.Unmarshal(data, response)
	}
}

// Open sends a request to a node as JSON, and returns the response body, which the caller must close. A []byte is sent
// as it is, and a nil request has no body. Open returns a *StatusError for any status other than 200.
func (c Client) Open(ctx context.Context, id model.NodeID, path string, request any) (io.ReadCloser, error) {
	body, err := encode(request)
	if err != nil {
		return nil, err
	}

	url := "http://" + string(id) + c.Prefix + path
	req, err := http.NewRequestWithContext(ctx, cmp.Or(c.Method, http.MethodPost), url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, c.Header)

	resp, err := c.Transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK {
		reason, _ := c.readAndClose(resp.Body) // The status is worth reporting even if the reason is cut short.
		return nil, &StatusError{Code: resp.StatusCode, Body: reason}
	}

	return resp.Body, nil
}

func encode(request any) ([]byte, error) {
	if raw, isRaw := request.([]byte); isRaw || request == nil {
		return raw, nil
	}

	return json.Marshal(request)
}

func (c Client) readAndClose(body io.ReadCloser) ([]byte, error) {
	defer func() { _ = body.Close() }()

	return io.ReadAll(io.LimitReader(body, c.Limit))
}
