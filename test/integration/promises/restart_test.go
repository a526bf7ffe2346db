package promises

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// stopInBackground tells a node to stop. The returned function waits for the end, and says how long the stop has taken.
func stopInBackground(x *harness.Node) (await func() time.Duration) {
	began := time.Now()
	var took time.Duration

	var stopping sync.WaitGroup
	stopping.Go(func() {
		x.Stop()
		took = time.Since(began)
	})

	return func() time.Duration {
		stopping.Wait()
		return took
	}
}

// slowRate is the speed of a slow upload in bytes per second. A node aborts an upload that stays much slower.
const slowRate = 4 << 10

// slowBody yields its content at slowRate.
type slowBody struct{ content io.Reader }

func (b slowBody) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return b.content.Read(p[:min(len(p), slowRate)])
}

// uploadSlowly starts an upload that takes the given number of seconds. The returned function waits for its result.
func uploadSlowly(c *harness.Cluster, x *harness.Node, seconds int, header ...string) (await func() error) {
	content := bytes.Repeat([]byte("x"), seconds*slowRate)
	path := "/v2/team/app/blobs/uploads/?digest=" + digest.FromBytes(content).String()

	result := make(chan error, 1)
	go func() {
		response, _, err := x.Send(c.T.Context(), http.MethodPost, path, slowBody{bytes.NewReader(content)}, header...)
		if err == nil && response.StatusCode != http.StatusCreated {
			err = errors.New(response.Status)
		}
		result <- err
	}()

	time.Sleep(2 * time.Second)
	return func() error { return <-result }
}

func acceptsConnections(c *harness.Cluster, address string) bool {
	conn, err := c.DialContext(c.T.Context(), "tcp", address)
	if err != nil {
		return false
	}

	_ = conn.Close()
	return true
}

func TestStoppingNodeFinishesItsTransfersAndCountsAsStopped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 3)
		x := c.Nodes[2]
		awaitUpload := uploadSlowly(c, x, 50)
		awaitStop := stopInBackground(x)

		for range 2 {
			time.Sleep(20 * time.Second)
			if okToStop(c, "n2") {
				t.Error("ok-to-stop approves n2 while n3 is stopping, want a refusal")
			}
			if s := status(c, c.Nodes[0]); s.Outage || s.CanFail != 0 || strings.Join(s.Problems, "; ") != "n3 is stopping" {
				t.Errorf("the status is %+v, want the stopping node, no tolerated failure and no outage", s)
			}
		}

		c.Must(awaitUpload())
		awaitStop()
		if x.Logged("finishing the transfers", "POST /v2/team/app/blobs/uploads/") == 0 {
			t.Error("the node hasn't logged the transfer that it was waiting for")
		}
	})
}

// The node is alone, because five minutes of a cluster's time would be expensive.
func TestStoppingNodeWaitsFiveMinutesForTransfers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		const almostFiveMinutes = 295

		// The layer must be larger than the network's buffers.
		img := harness.NewImage("team/app", "1", 8<<20)
		c.Must(x.Push(img))
		layer := largestLayer(img)
		download, err := x.HTTP.Get(x.URL() + "/v2/team/app/blobs/" + digest.FromBytes(layer).String())
		c.Must(err)
		defer download.Body.Close()

		awaitUpload := uploadSlowly(c, x, almostFiveMinutes)
		awaitStop := stopInBackground(x)

		var received bytes.Buffer
		for range almostFiveMinutes {
			time.Sleep(time.Second)
			if _, err := io.CopyN(&received, download.Body, int64(len(layer)/almostFiveMinutes)); err != nil {
				t.Fatalf("the download failed after %d bytes with %v, want it to finish", received.Len(), err)
			}
		}
		if _, err := io.Copy(&received, download.Body); err != nil || !bytes.Equal(received.Bytes(), layer) {
			t.Errorf("the download = %d bytes, %v; want the whole layer", received.Len(), err)
		}

		c.Must(awaitUpload())
		awaitStop()

		x.Start()
		c.WaitReady()
	})
}

func TestStoppingNodeWaitsForTheNextRequestOfAnUpload(t *testing.T) {
	for name, via := range map[string]int{"direct": 0, "relayed": 1} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 3)
			owner, entry := c.Nodes[0], c.Nodes[via]
			_, response, err := owner.Want(http.StatusAccepted, http.MethodPost, "/v2/team/app/blobs/uploads/", nil)
			c.Must(err)

			location := response.Header.Get("Location")
			defer stopInBackground(owner)()

			send := func(status int, method, query, chunk string) {
				time.Sleep(4 * time.Second)
				entry.HTTP.CloseIdleConnections()

				_, _, err := entry.Want(status, method, location+query, []byte(chunk))
				c.Must(err)
			}
			for _, chunk := range []string{"a", "b", "c", "d"} {
				send(http.StatusAccepted, http.MethodPatch, "", chunk)
			}
			send(http.StatusCreated, http.MethodPut, "?digest="+digest.FromString("abcd").String(), "")
		})
	}
}

// These times are on the fake clock, so they don't depend on the machine.
func TestStoppingNodeWaitsForNothingElse(t *testing.T) {
	for name, test := range map[string]struct {
		begin   func(*harness.Cluster, *harness.Node) (end func())
		longest time.Duration
	}{
		"idle": {longest: time.Second},
		"abandoned upload": {longest: 7 * time.Second, begin: func(c *harness.Cluster, x *harness.Node) func() {
			_, _, err := x.Want(http.StatusAccepted, http.MethodPost, "/v2/team/app/blobs/uploads/", nil)
			c.Must(err)
			return func() {}
		}},
		"event stream": {longest: time.Second, begin: func(c *harness.Cluster, x *harness.Node) func() {
			var stream sync.WaitGroup
			control := x.Control()
			stream.Go(func() {
				_ = control.StreamEvents(c.T.Context(), client.EventsRequest{}, func(client.Event) error { return nil })
			})

			c.Quiesce()
			return stream.Wait
		}},
		"endless upload": {longest: 21 * time.Second, begin: func(c *harness.Cluster, x *harness.Node) func() {
			await := uploadSlowly(c, x, 1000)
			return func() { _ = await() }
		}},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartWithFlags(t, "--shutdown-timeout=20s", "")
			if test.begin != nil {
				defer test.begin(c, c.Nodes[0])()
			}

			if took := stopInBackground(c.Nodes[0])(); took > test.longest {
				t.Errorf("the stop took %s, want at most %s", took, test.longest)
			}
			c.Nodes[0].Start()
		})
	}
}

// With a cut-off member, each request for the status takes two seconds, so some request is always in progress.
func TestPollsOfTheStatusDoNotDelayAStop(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 5)
		x := c.Nodes[0]
		c.Net.Freeze("n5")
		defer c.Net.Thaw("n5")

		var polling sync.WaitGroup
		defer polling.Wait()

		control := x.Control()
		polling.Go(func() {
			for client.GetStatus.Run(t.Context(), control, client.None{}) == nil {
				time.Sleep(10 * time.Millisecond)
			}
		})
		c.Quiesce()

		if took := stopInBackground(x)(); took > 30*time.Second {
			t.Errorf("the stop took %s, want it to wait for no later poll", took)
		}
	})
}

func TestOnlyNodePassesItsProbesUntilItsTransfersHaveEnded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		awaitEarlier := uploadSlowly(c, x, 15)
		awaitStop := stopInBackground(x)

		c.Quiesce()
		awaitLater := uploadSlowly(c, x, 1000)
		wantText(c, x, "/readyz?for=push", "ready")
		wantText(c, x, "/readyz?for=restart", "ready")
		c.Must(awaitEarlier())

		// New clients now find no node, so a later transfer must not prolong the stop by minutes.
		if took := awaitStop(); took > 50*time.Second || awaitLater() == nil {
			t.Errorf("the stop took %s, want it to give up on the later upload after 30 seconds", took)
		}
		x.Start()
	})
}

// A node that keeps its clients for a while must not let automation stop a second node in the meantime.
func TestStoppingNodeFailsTheRestartProbeAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "", "--capacity=0 --voter=false")
		x := c.Nodes[3] // A cache node keeps its clients, because it is usually the only one at its site.
		c.Quiesce()
		awaitUpload := uploadSlowly(c, x, 15)
		wantText(c, x, "/readyz?for=restart", "ready")
		awaitStop := stopInBackground(x)

		c.Quiesce()
		wantText(c, x, "/readyz", "ready")
		if _, _, err := x.Want(http.StatusServiceUnavailable, http.MethodGet, "/readyz?for=restart", nil); err != nil {
			t.Errorf("the restart probe of a stopping node: %v", err)
		}

		c.Must(awaitUpload())
		awaitStop()
		x.Start()
	})
}

func TestOnlyAProxyWithoutProbesGetsAClosedPort(t *testing.T) {
	tier.Full(t)

	for name, probes := range map[string]bool{"nginx": false, "HAProxy": true} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartWithFlags(t, "--open=true --trusted-proxies=127.0.0.0/8", "", "", "")
			x := c.Nodes[2]
			address := x.Address()
			awaitUpload := uploadSlowly(c, x, 40, "X-Forwarded-For", "192.0.2.1")

			probe := func() {
				if probes {
					_, _, _ = x.Do(http.MethodGet, "/readyz", nil)
				}
			}
			probe()
			defer stopInBackground(x)()

			for range 20 {
				time.Sleep(time.Second)
				probe()
			}

			if got := acceptsConnections(c, address); got != probes {
				t.Errorf("the stopping node accepts connections: %t, want %t", got, probes)
			}
			c.Must(awaitUpload())
		})
	}
}

func TestDrainedNodeGetsNoClientsWhileAnotherCanTakeThem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, image := harness.StartWithImage(t, 3)
		x := c.Nodes[2]
		awaitRestartProbes(c, time.Minute, x)
		c.Must(drain(c, x, x))
		c.Quiesce()

		wantUnready(t, x, "/readyz", "drained")
		wantUnready(t, x, "/readyz?for=push", "drained")

		// Neither a rollout nor keepalived may react, and the clients that still come are served.
		awaitRestartProbes(c, time.Second, x)
		c.Must(x.Control().Health(t.Context(), true))
		c.Must(x.Pull(image))

		c.Nodes[0].Kill()
		c.Nodes[1].Kill()
		c.Eventually("the last node passes its probe", func() bool {
			_, _, err := x.Want(http.StatusOK, http.MethodGet, "/readyz", nil)
			return err == nil
		})

		c.Nodes[0].Start()
		c.Nodes[1].Start()
	})
}

func TestLastingFaultsLogLittle(t *testing.T) {
	tier.Full(t)

	for name, cause := range map[string]func(*harness.Cluster){
		"none":         func(*harness.Cluster) {},
		"dead member":  func(c *harness.Cluster) { c.Follower().Kill() },
		"no quorum":    func(c *harness.Cluster) { c.Nodes[1].Kill(); c.Nodes[2].Kill() },
		"drained node": func(c *harness.Cluster) { c.Must(drain(c, c.Nodes[0], c.Nodes[0])) },
		"full disk":    func(c *harness.Cluster) { c.Nodes[0].Disk.Fill(0) },
		"cut-off node": func(c *harness.Cluster) { c.Net.Cut("n1", "n2"); c.Net.Cut("n1", "n3") },
		"broken link":  func(c *harness.Cluster) { c.Net.Cut("n1", "n2") },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartWith(t, 3, harness.Options{
				EndsBroken: true,
				Configure:  func(_ *harness.Node, cfg *config.Config) { cfg.AccessLog = true },
			})
			c.Must(c.Nodes[0].Push(harness.NewImage("team/app", "1", 1000)))
			cause(c)

			// watch probes the nodes as a load balancer does, and returns how many lines they have logged in all.
			watch := func(minutes int) (lines int) {
				for range 12 * minutes {
					time.Sleep(5 * time.Second)
					for _, x := range c.Nodes {
						_, _, _ = x.Do(http.MethodGet, "/readyz?for=push", nil)
					}
				}

				for _, x := range c.Nodes {
					lines += x.Logged()
				}
				return lines
			}

			before := watch(2)
			if lines := watch(5) - before; lines > 4 {
				t.Errorf("the nodes have logged %d lines in five minutes, want at most 4", lines)
			}
		})
	}
}
