package promises

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
)

// A push that ends while its node joins another cluster either fails or isn't lost: joining without --discard keeps
// everything that was acknowledged.
func TestPushAcknowledgedDuringAJoinIsNotLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.StartAlone()
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)

		index := string(image.Index{}.Build().Body)
		body, rest := io.Pipe()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, x.URL()+"/v2/first/app/manifests/1", body)
		c.Must(err)
		r.ContentLength = int64(len(index))
		r.Header.Set("Content-Type", oci.TypeOCIIndex)
		r.Header.Set("Expect", "100-continue") // The client sends the body only once the node starts reading it.

		transport := &http.Transport{DialContext: c.DialContext, ExpectContinueTimeout: time.Minute}
		pushed := make(chan int, 1)
		go func() {
			resp, err := transport.RoundTrip(r)
			if err != nil {
				pushed <- 0
				return
			}
			_ = resp.Body.Close()
			pushed <- resp.StatusCode
		}()

		_, err = io.WriteString(rest, index[:10])
		c.Must(err)

		joined := make(chan error, 1)
		go func() { joined <- x.Join(client.JoinRequest{Token: invite.Token}) }()
		c.Eventually("the node joins", func() bool {
			resp, _, err := x.Do("GET", "/readyz", nil)
			return err != nil || resp.StatusCode == http.StatusServiceUnavailable
		})

		_, _ = io.Copy(rest, strings.NewReader(index[10:]))
		_ = rest.Close()
		status := <-pushed
		transport.CloseIdleConnections()

		if err := <-joined; err != nil {
			t.Logf("the node didn't join: %v", err)
		}

		c.WaitReady()
		_, _, err = x.Want(http.StatusOK, "GET", "/v2/first/app/manifests/1", nil)
		if status == http.StatusCreated && err != nil {
			t.Errorf("the push was acknowledged, but its image is gone: %v", err)
		}
	})
}
