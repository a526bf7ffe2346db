package promises

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A node is told to leave the cluster while it receives a layer. It must finish the upload first, so that the other
// nodes can serve the layer. If the leave command is interrupted, the node stops but remains a member.
func TestLeaveFinishesRequests(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	for name, interrupt := range map[string]bool{"leave": false, "interrupted": true} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 3)
			leaver := c.Leader()
			layer := bytes.Repeat([]byte("layer"), 200_000)
			half := len(layer) / 2
			pushed, rest := startUpload(c, leaver, layer)
			_, err := rest.Write(layer[:half])
			c.Must(err)
			c.Eventually("the node receives the layer", func() bool {
				files, _ := filepath.Glob(filepath.Join(leaver.Dir, "uploads", "*"))
				if len(files) == 0 {
					return false
				}
				info, err := os.Stat(files[0])
				return err == nil && info.Size() > 0
			})

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			left := make(chan error, 1)
			go func() { left <- client.LeaveCluster.Run(ctx, leaver.Control(), client.LeaveRequest{}) }()
			c.Eventually("the node waits for the upload", func() bool { return leaver.Logged("finishing the transfers") > 0 })
			if interrupt {
				cancel()
				if err := <-left; !errors.Is(err, context.Canceled) {
					t.Fatalf("the interrupted leave command returned %v, want context.Canceled", err)
				}
			}

			time.Sleep(40 * time.Second)
			_, err = rest.Write(layer[half:])
			c.Must(errors.Join(err, rest.Close(), <-pushed))
			if interrupt {
				c.Eventually("the node stops", leaver.Ended)
				leaver.Start()
				c.WaitReady()
			} else {
				c.Must(<-left)
				leaver.Kill()
			}
			_, _, err = c.Others(leaver)[0].Want(http.StatusOK, "GET", "/v2/team/app/blobs/"+digest.FromBytes(layer).String(),
				nil)
			c.Must(err)
		})
	}
}

// startUpload begins to push a blob, whose bytes the caller writes. The channel gets the result.
func startUpload(c *harness.Cluster, x *harness.Node, blob []byte) (<-chan error, *io.PipeWriter) {
	_, upload, err := x.Want(http.StatusAccepted, "POST", "/v2/team/app/blobs/uploads/", nil)
	c.Must(err)
	body, rest := io.Pipe()
	pushed := make(chan error, 1)
	go func() {
		path := upload.Header.Get("Location") + "?digest=" + digest.FromBytes(blob).String()
		resp, answer, err := x.Send(context.Background(), "PUT", path, body)
		if err == nil && resp.StatusCode != http.StatusCreated {
			err = fmt.Errorf("%s: %s", resp.Status, answer)
		}
		pushed <- err
	}()
	return pushed, rest
}
