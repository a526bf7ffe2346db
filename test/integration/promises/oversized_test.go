package promises

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// tightRoom is the free space of a small disk in these tests, beyond its reserve.
const tightRoom = 20 << 20

// leaveRoom fills a node's disk until only the given number of bytes is free beyond its reserve.
func leaveRoom(c *harness.Cluster, x *harness.Node, room int64) {
	x.Disk.Fill(0)
	usage, err := x.Blobs().Usage()
	c.Must(err)
	x.Disk.Fill(usage.Reserve + room)
}

// streamLayer uploads a layer without declaring its length, as Docker and crane do. It returns the last response.
func streamLayer(c *harness.Cluster, x *harness.Node, layer []byte) (status int, message string) {
	location, err := x.StartUpload("model")
	c.Must(err)

	response, body, err := x.Send(c.T.Context(), "PATCH", location.String(), io.MultiReader(bytes.NewReader(layer)))
	c.Must(err)

	if response.StatusCode == http.StatusAccepted {
		response, body, err = x.Do("PUT", location.String()+"?digest="+digest.FromBytes(layer).String(), nil)
		c.Must(err)
	}
	return response.StatusCode, string(body)
}

func wantTooLarge(t *testing.T, status int, message string) {
	t.Helper()

	advisesDeletion := strings.Contains(message, "gc") || strings.Contains(message, "delete")
	if status != http.StatusRequestEntityTooLarge || !strings.Contains(message, "doesn't fit") || advisesDeletion {
		t.Errorf("the response is %d %s, want 413 with the cause, and no advice to delete anything", status, message)
	}
}

// wantSpaceBack checks that no node keeps a part of a refused layer, and that each one accepts a push.
func wantSpaceBack(c *harness.Cluster) {
	c.T.Helper()

	for _, x := range c.Nodes {
		if size := x.Blobs().Uploads.TotalBytes(); size > 0 {
			c.T.Errorf("%s keeps %d bytes of uploads, want none", x.Name, size)
		}
		c.Must(x.Push(harness.NewImage("app", x.Name, 1000)))
	}

	for _, x := range c.Nodes {
		c.Within(5*time.Second, x.Name+" has dropped its copy", func() bool { return x.Blobs().Stats().Tailed.Open == 0 })
	}
}

func TestLayerThatFillsTheDisksFreesThemAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		for _, x := range c.Nodes {
			leaveRoom(c, x, tightRoom)
		}

		status, message := streamLayer(c, c.Nodes[0], make([]byte, tightRoom))
		wantTooLarge(t, status, message)
		wantSpaceBack(c)
	})
}

// unsent is the body of a request that waits for status 100, and must never get it.
type unsent struct{ t *testing.T }

func (u unsent) Read([]byte) (int, error) {
	u.t.Error("the node has asked for the body, want a refusal before that")
	return 0, io.ErrUnexpectedEOF
}

// declareLength sends only the headers of a request with a body of size bytes, and returns the response.
func declareLength(t *testing.T, c *harness.Cluster, method, url string, size int64, header ...string) (int, string) {
	transport := &http.Transport{DialContext: c.DialContext, ExpectContinueTimeout: time.Minute, DisableKeepAlives: true}
	sender := c.Nodes[0].Over(&http.Client{Transport: transport})

	body := ociclient.Sized{Reader: unsent{t}, Size: size}
	response, message, err := sender.Send(t.Context(), method, url, body, append(header, "Expect", "100-continue")...)
	c.Must(err)
	return response.StatusCode, string(message)
}

func TestDeclaredLengthIsRefusedBeforeTheBody(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		leaveRoom(c, x, tightRoom)
		query := "?digest=" + digest.FromString("model").String()

		location, err := x.StartUpload("model")
		c.Must(err)

		// All requests use one upload, because containerd repeats a PUT without starting a new one.
		for _, request := range [][2]string{
			{"POST", "/v2/model/blobs/uploads/" + query},
			{"PUT", location.String() + query},
			{"PATCH", location.String()},
		} {
			status, message := declareLength(t, c, request[0], request[1], 100e9)
			wantTooLarge(t, status, message)
		}

		// Each of these chunks would fit by itself.
		const chunk = 7 << 20
		_, _, err = x.Want(http.StatusAccepted, "PATCH", location.String(), make([]byte, chunk))
		c.Must(err)

		secondRange := fmt.Sprintf("%d-%d", chunk, 2*chunk-1)
		status, message := declareLength(t, c, "PATCH", location.String(), chunk, "Content-Range", secondRange)
		wantTooLarge(t, status, message)
		wantSpaceBack(c)
	})
}

func TestLayerIsRefusedIfOnlyItsOwnNodeHasRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x, layer := c.Nodes[0], make([]byte, tightRoom)
		for _, other := range c.Others(x) {
			leaveRoom(c, other, tightRoom)
		}

		url := "/v2/model/blobs/uploads/?digest=" + digest.FromBytes(layer).String()
		status, message := declareLength(t, c, "POST", url, tightRoom)
		wantTooLarge(t, status, message)

		status, message = streamLayer(c, x, layer)
		wantTooLarge(t, status, message)
		if x.Files()[digest.FromBytes(layer)] {
			t.Error("the node has stored the refused layer, want it deleted")
		}
		wantSpaceBack(c)
	})
}

func TestNodeWithASmallDiskPassesALargeLayerOn(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		small, layer := c.Nodes[0], make([]byte, tightRoom)
		leaveRoom(c, small, tightRoom)

		if status, message := streamLayer(c, small, layer); status != http.StatusRequestTimeout {
			t.Errorf("the first attempt gets %d %s, want status 408, so that the client repeats it", status, message)
		}
		if status, message := streamLayer(c, small, layer); status != http.StatusCreated {
			t.Errorf("the second attempt gets %d %s, want another node to accept the layer", status, message)
		}

		// This comes last, because the small node tries to copy the layer, and passes every upload on while it is full.
		other := bytes.Repeat([]byte{1}, tightRoom)
		url := "/v2/imported/blobs/uploads/?digest=" + digest.FromBytes(other).String()
		_, _, err := small.Want(http.StatusCreated, "POST", url, other)
		c.Must(err)

		small.Disk.Free()
	})
}

// An upload that would fit by itself must not be blamed for the space that another one takes.
func TestUploadThatIsCrowdedOutMayBeRepeated(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x, layer := c.Nodes[0], make([]byte, 18<<20)
		leaveRoom(c, x, 30<<20)

		location, err := x.StartUpload("other")
		c.Must(err)
		_, _, err = x.Want(http.StatusAccepted, "PATCH", location.String(), make([]byte, 10<<20))
		c.Must(err)

		if status, message := streamLayer(c, x, layer); status != http.StatusRequestTimeout {
			t.Errorf("the crowded-out upload gets %d %s, want status 408", status, message)
		}

		_, _, err = x.Want(http.StatusNoContent, "DELETE", location.String(), nil)
		c.Must(err)
		if status, message := streamLayer(c, x, layer); status != http.StatusCreated {
			t.Errorf("the repeated upload gets %d %s, want status 201", status, message)
		}
	})
}
