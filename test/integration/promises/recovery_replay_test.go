package promises

import (
	"net/http"
	"os"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// The registry was open once, and requires a login now. An entry from between those times halts the replay.
func TestReplayingNodeGrantsNothing(t *testing.T) {
	tier.Full(t)

	for name, rewind := range map[string]func(path string, old []byte) error{
		"missing state": func(path string, _ []byte) error { return os.Remove(path) },
		"old state":     func(path string, old []byte) error { return os.WriteFile(path, old, 0o600) },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c, image := harness.StartWithImage(t, 3)
			c.Whole(image)
			x := c.Follower()
			layer := "/v2/" + image.Repo + "/blobs/" + image.AnyBlob().String()

			x.Stop()
			old, err := os.ReadFile(x.StatePath())
			c.Must(err)
			x.Start()
			c.WaitReady()

			c.Leader().TriggerBug()
			root := client.UserRequest{Name: "root", Password: "a long password"}
			c.Must(client.AddUser.Run(t.Context(), x.Control(), root))
			time.Sleep(time.Minute)

			x.Stop()
			c.Must(rewind(x.StatePath(), old))
			x.SetBug(true)

			// The second start finds the state that the first one has left behind.
			for range 2 {
				x.Start()
				c.Eventually("the replay halts", func() bool { return x.State().Halted() != nil })
				time.Sleep(time.Minute)
				wantProbe(c, x, layer, http.StatusServiceUnavailable)
				x.Stop()
			}

			x.SetBug(false)
			x.Start()
			c.WaitReady()
			c.Quiesce()
			wantProbe(c, x, layer, http.StatusUnauthorized)

			// Once the replay is over, the node starts without a majority again.
			for _, each := range c.Nodes {
				each.Kill()
			}
			x.Start()
			c.Must(client.ServeStale.Run(t.Context(), x.Control(), client.ServeStaleRequest{}))
			wantProbe(c, x, "/readyz", http.StatusOK)

			c.Others(x)[0].Start()
			c.WaitReady()
		})
	}
}
