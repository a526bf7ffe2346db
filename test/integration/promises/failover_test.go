package promises

import (
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// beginUpload starts an upload to the repository app, and returns the location that completes it with the content.
func beginUpload(c *harness.Cluster, x *harness.Node, content []byte) string {
	_, response, err := x.Want(202, "POST", "/v2/app/blobs/uploads/", nil)
	c.Must(err)
	return response.Header.Get("Location") + "?digest=" + digest.FromBytes(content).String()
}

// uploadAcross sends a blob to one node, and finishes the upload through another, which has to relay that request.
func uploadAcross(c *harness.Cluster, owner, via *harness.Node) {
	content := []byte(time.Now().String())
	location := beginUpload(c, owner, content)

	_, _, err := owner.Want(202, "PATCH", location, content)
	c.Must(err)

	_, _, err = via.Want(201, "PUT", location, nil)
	c.Must(err)
}

func TestPushOutlivesTheNodeThatAcknowledgedItsLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		lost := c.Follower()

		img := harness.NewImage("app", "1", 1000, 500_000)
		for d, content := range img.Blobs {
			c.Must(lost.PushBlob(img.Repo, d, content))
		}
		lost.Kill()

		c.Must(c.Leader().PushManifests(img))
		c.Must(c.Leader().Pull(img))
	})
}

func TestRepeatedPutSucceedsAfterItsNodeCrashes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		owner, via := c.Follower(), c.Leader()

		content := make([]byte, 100_000)
		location := beginUpload(c, owner, content)
		put := func(x *harness.Node) {
			_, _, err := x.Want(201, "PUT", location, content)
			c.Must(err)
		}

		// A restart makes the owner forget the upload that it had committed.
		put(owner)
		owner.Kill()
		owner.Start()
		c.WaitReady()
		put(owner)
		put(via)

		// The owner stays away, for which only the first request waits.
		owner.Kill()
		put(via)

		began := time.Now()
		put(via)
		if waited := time.Since(began); waited > 2*time.Second {
			t.Errorf("the second request waited %s for the dead node, want at most 2s", waited)
		}
	})
}

func TestRepeatedPutSucceedsAfterItsRelayHangs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		owner, relay := c.Leader(), c.Follower()

		content := make([]byte, 200_000)
		location := beginUpload(c, owner, content)

		var first sync.WaitGroup
		defer first.Wait()

		body, sender := io.Pipe()
		defer sender.CloseWithError(io.ErrUnexpectedEOF)

		first.Go(func() { _, _, _ = relay.Send(t.Context(), "PUT", location, body) })
		_, err := sender.Write(content[:100_000])
		c.Must(err)
		time.Sleep(time.Second)

		c.Net.Freeze(relay.Name)
		defer c.Net.Heal()

		time.Sleep(3 * time.Second) // The manual's HAProxy needs at least this long to end the request.
		_, _, err = owner.Want(201, "PUT", location, content)
		c.Must(err)
	})
}

// Docker asks for each layer right after its upload, possibly before the balancer has noticed that a node is cut off.
func TestNewlyCutOffNodeDoesNotDenyAnAcknowledgedBlob(t *testing.T) {
	for outage, status := range map[time.Duration]int{6 * time.Second: 200, time.Minute: 503} {
		bubble.Run(t, outage.String(), func(t *testing.T) {
			c := harness.Start(t, 3)
			lone := c.Follower()
			for _, x := range c.Others(lone) {
				c.Net.Cut(lone.Name, x.Name)
			}

			repair := time.AfterFunc(outage, c.Net.Heal)
			defer repair.Stop()
			defer c.Net.Heal()

			d := digest.FromString("layer")
			c.Must(c.Leader().PushBlob("app", d, []byte("layer")))

			_, _, err := lone.Want(status, "HEAD", "/v2/app/blobs/"+d.String(), nil)
			c.Must(err)
		})
	}
}

// linkFaults keep node a from connecting to node b.
var linkFaults = map[string]func(c *harness.Cluster, a, b *harness.Node){
	"a broken link":  func(c *harness.Cluster, a, b *harness.Node) { c.Net.Cut(a.Name, b.Name) },
	"a blocked port": func(c *harness.Cluster, _, b *harness.Node) { c.Net.BlockTCP(b.Name) },
}

func TestDetourServesPushesButDoesNotHideTheFault(t *testing.T) {
	for name, inject := range linkFaults {
		bubble.Run(t, name, func(t *testing.T) {
			c, _ := harness.StartWithImage(t, 3)
			helper := c.Leader()
			a, b := c.Others(helper)[0], c.Others(helper)[1]

			inject(c, a, b)
			uploadAcross(c, b, a)
			uploadAcross(c, a, b)
			uploadAcross(c, b, helper) // Until it has its own detour, the helper rightly says that b doesn't answer.

			broken := a.Name + " can't reach " + b.Name
			for _, x := range c.Nodes {
				status, err := x.Cluster().Status(t.Context())
				c.Must(err)
				if !strings.Contains(strings.Join(status.Problems, "\n"), broken) || status.CanFail != 0 {
					t.Errorf("%s reports %q and tolerates %d failures, want %q and 0", x.Name, status.Problems, status.CanFail, broken)
				}

				reasons, err := x.Cluster().CheckStop(t.Context(), []model.NodeID{helper.Cluster().ID()})
				c.Must(err)
				if len(reasons) == 0 {
					t.Errorf("%s allows stopping %s, the only node without a broken link", x.Name, helper.Name)
				}
			}

			c.Net.Heal()
			c.Within(10*time.Second, "the cluster is healthy", func() bool {
				status, err := a.Cluster().Status(t.Context())
				return err == nil && status.Healthy
			})

			helper.Kill()
			uploadAcross(c, b, a)
		})
	}
}

func TestDetourOutlastsASecretRotation(t *testing.T) {
	tier.Full(t)

	for name, inject := range linkFaults {
		bubble.Run(t, name, func(t *testing.T) {
			c, _ := harness.StartWithImage(t, 3)
			a, b := c.Leader(), c.Follower()

			inject(c, a, b)
			defer c.Net.Heal()
			time.Sleep(10 * time.Second)

			_, err := client.RotateSecret.Do(t.Context(), a.Control(), client.RotateSecretRequest{Grace: "0"})
			c.Must(err)

			c.Within(10*time.Minute, "the old secret is dropped", func() bool {
				time.Sleep(30 * time.Second)
				uploadAcross(c, b, a)

				status, err := client.GetSecretStatus.Do(t.Context(), a.Control(), client.None{})
				return err == nil && status.Step == "done"
			})
			uploadAcross(c, b, a)
		})
	}
}
