package promises

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster"
	"pier/cluster/health"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// lateChange is a change that a client abandons and repeats elsewhere, before it makes a newer one.
type lateChange struct {
	name             string
	abandoned, newer harness.Request
	// isNewer reports whether a node shows the effect of the newer request.
	isNewer func(x *harness.Node) bool
}

// prepareLateChanges turns access control on. It returns an administrator's credentials, and a change of each kind.
func prepareLateChanges(c *harness.Cluster) (credentials string, changes []lateChange) {
	ctx, first := c.T.Context(), c.Nodes[0]

	_, err := client.AddUser.Do(ctx, first.Control(), client.UserRequest{Name: "root", Password: "root's password"})
	c.Must(err)

	everything := []client.Grant{{Right: "admin", Pattern: "**"}}
	robot, err := client.AddRobot.Do(ctx, first.Control(), client.RobotRequest{Name: "ci", Grants: everything})
	c.Must(err)
	credentials = ociclient.Basic(robot.Name, robot.Secret)

	push := func(img harness.Image) harness.Image {
		c.Must(first.As(credentials).Push(img))
		return img
	}
	tagChange := func(abandoned harness.Request, newer harness.Image) lateChange {
		isNewer := func(x *harness.Node) bool { return x.As(credentials).Pull(newer) == nil }
		return lateChange{"the tag " + newer.Tag, abandoned, harness.PutRequest(newer), isNewer}
	}

	image := func(tag string) harness.Image { return push(harness.NewImage("app", tag, 10)) }
	index := func() harness.Image { return push(harness.NewMultiPlatformImage("app", "index", 10)) }
	deleted := image("deleted")
	grant := client.Grant{Subject: "anonymous", Right: "pull", Pattern: "app"}

	return credentials, []lateChange{
		tagChange(harness.PutRequest(image("image")), image("image")),
		tagChange(harness.PutRequest(index()), index()),
		tagChange(harness.DeleteRequest(deleted), deleted),
		{
			name:      "a revoked grant",
			abandoned: harness.AdminRequest(client.AddGrant, grant),
			newer:     harness.AdminRequest(client.RevokeGrant, grant),
			isNewer: func(x *harness.Node) bool {
				access, err := client.ListAccess.Do(ctx, x.Control(), client.None{})
				return err == nil && !slices.Contains(access.Grants, grant)
			},
		},
	}
}

// openLines opens one connection to a node for each change.
func openLines(x *harness.Node, credentials string, changes []lateChange) []*harness.Line {
	var lines []*harness.Line
	for range changes {
		lines = append(lines, x.OpenLine(credentials))
	}
	return lines
}

// goOn repeats the abandoned requests through another node, and then makes the newer changes.
func goOn(c *harness.Cluster, other *harness.Node, credentials string, changes []lateChange) {
	line := other.OpenLine(credentials)
	for _, change := range changes {
		c.Must(line.Do(change.abandoned))
		c.Must(line.Do(change.newer))
	}
}

func wantNewerChanges(c *harness.Cluster, changes []lateChange) {
	c.T.Helper()

	time.Sleep(15 * time.Second) // A node tries to commit a command for ten seconds.
	for _, change := range changes {
		if !change.isNewer(c.Leader()) {
			c.T.Errorf("an abandoned request has undone the newer change of %s", change.name)
		}
	}
}

// The kernel of a client delivers its requests once a cut has ended, and only later the news that the client has left.
func TestRequestThatArrivesAfterACutUndoesNothing(t *testing.T) {
	for name, tls := range map[string]string{"HTTP": "", "HTTPS": "auto"} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartConfigured(t, 3, func(x *harness.Node, cfg *config.Config) {
				if x.Name == "n3" {
					cfg.Access.TLS = tls
				}
			})
			victim := c.Nodes[2]
			_, err := client.TransferLeadership.Do(t.Context(), victim.Control(), client.TransferRequest{Node: "n1"})
			c.Must(err)

			credentials, changes := prepareLateChanges(c)
			lines := openLines(victim, credentials, changes)
			waiting := victim.OpenLine(credentials)

			c.Net.Freeze(victim.Name)
			goOn(c, c.Nodes[0], credentials, changes)
			time.Sleep(5 * time.Second)
			c.Net.Thaw(victim.Name)
			time.Sleep(20 * time.Second)

			for i, line := range lines {
				c.Must(line.Send(changes[i].abandoned))
				line.Vanish()
			}
			wantNewerChanges(c, changes)

			// A deliberate rollback works at the first attempt, although its connection is just as old. The second request
			// shows that the first response was well-formed.
			c.Must(waiting.Do(changes[0].abandoned))
			if changes[0].isNewer(c.Leader()) {
				t.Error("a rollback through a node that was cut off has no effect, want the older image")
			}
			c.Must(waiting.Do(changes[0].newer))
		})
	}
}

// The node gets the requests just as it loses its network. Its commands are then on their way to the leader, or wait
// for the next attempt.
func TestRequestThatWaitsOutACutUndoesNothing(t *testing.T) {
	giveUp := map[string]func(*harness.Line){"closed": (*harness.Line).Close, "vanished": (*harness.Line).Vanish}

	for name, giveUp := range giveUp {
		for _, role := range []string{"leader", "follower"} {
			bubble.Run(t, role+"/"+name, func(t *testing.T) {
				// A client that vanishes is the harder case, because its node gets no sign of that.
				if name == "closed" {
					tier.Full(t)
				}

				c := harness.Start(t, 3)
				credentials, changes := prepareLateChanges(c)
				c.Quiesce()

				victim := c.Follower()
				if role == "leader" {
					victim = c.Leader()
				}
				lines := openLines(victim, credentials, changes)

				c.Net.Freeze(victim.Name)
				for i, line := range lines {
					c.Must(line.Send(changes[i].abandoned))
				}
				time.Sleep(100 * time.Millisecond)
				for _, line := range lines {
					giveUp(line)
				}

				goOn(c, c.Others(victim)[0], credentials, changes)
				time.Sleep(cluster.LateWindow + time.Millisecond)
				c.Net.Thaw(victim.Name)

				wantNewerChanges(c, changes)
			})
		}
	}
}

func TestClientThatWaitsOutACutSucceeds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		victim := c.Follower()
		line := victim.OpenLine("")
		img.Tag = "patient"

		c.Net.Freeze(victim.Name)
		c.Must(line.Send(harness.PutRequest(img)))
		c.Must(c.Leader().Push(harness.NewImage("other", "1", 10)))
		time.Sleep(4 * time.Second)
		c.Net.Thaw(victim.Name)

		c.Must(line.Receive())
		c.Must(c.Leader().Pull(img))
	})
}

// A node with a full disk relays a manifest. The node that proposes it can't see the client's connection.
func TestRelayedManifestNeedsItsClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		full := c.Follower()
		full.Disk.Fill(0)
		defer full.Disk.Free()

		const roundTrip = 200 * time.Millisecond
		for _, x := range c.Others(full) {
			c.Net.RoundTrip(full.Name, x.Name, roundTrip)
		}
		defer c.Net.Heal()
		time.Sleep(5 * time.Second)

		// The number of round trips in a push varies, so each client leaves a little later, until one has stayed long enough.
		for patience := roundTrip / 4; patience < 20*roundTrip; patience += roundTrip / 2 {
			img.Tag = fmt.Sprint("after-", patience.Milliseconds())
			line := full.OpenLine("")
			c.Must(line.Send(harness.PutRequest(img)))
			time.Sleep(patience)
			line.Close()

			// A confirmation that has just been sent needs half a round trip to arrive.
			time.Sleep(roundTrip * 3 / 4)
			if c.Leader().Pull(img) == nil {
				return
			}

			time.Sleep(5 * time.Second)
			if c.Leader().Pull(img) == nil {
				t.Fatalf("a relayed manifest was stored after its client had left at %v, want it dropped", patience)
			}
		}

		t.Error("no relayed manifest was stored, want one from a client that waits")
	})
}

// An interrupted drain undrains its node again. It must not do that after a later drain has been acknowledged.
func TestInterruptedDrainDoesNotUndoALaterOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 5)
		leader := c.Leader()
		coordinator, drained := c.Others(leader)[0], c.Others(leader)[1]
		request := client.DrainRequest{Node: drained.Name}

		// The first drain is held up on its way to the leader.
		c.Net.RoundTrip(coordinator.Name, leader.Name, 400*time.Millisecond)
		ctx, interrupt := context.WithCancel(t.Context())
		go func() { _, _ = client.DrainNode.Do(ctx, coordinator.Control(), request) }()
		c.Eventually("the first drain has reserved its node", func() bool { return isDrained(leader, drained) })

		c.Net.Freeze(coordinator.Name)
		interrupt()

		request.Force = true
		_, err := client.DrainNode.Do(t.Context(), leader.Control(), request)
		c.Must(err)
		c.Must(leader.Push(harness.NewImage("app", "1", 10)))
		time.Sleep(3 * time.Second)
		c.Net.Heal()

		time.Sleep(15 * time.Second)
		if !isDrained(leader, drained) {
			t.Error("the cleanup of an interrupted drain has undone a later drain")
		}

		_, err = client.DrainNode.Do(t.Context(), leader.Control(), client.DrainRequest{Node: drained.Name, End: true})
		c.Must(err)
	})
}

// A drain can wait for hours, so a gap that its client has waited out must not prevent its cleanup.
func TestInterruptedDrainIsUndoneAfterAnEarlierGap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=1"+slowly, "", "", "")
		drained := c.Follower()
		c.Must(drained.Push(harness.NewImage("app", "1", 400_000)))

		ctx, interrupt := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() {
			result <- client.DrainNode.Run(ctx, drained.Control(), client.DrainRequest{Node: drained.Name})
		}()
		c.Eventually("the drain has reserved its node", func() bool { return isDrained(c.Leader(), drained) })

		c.Net.Freeze(drained.Name)
		time.Sleep(2 * cluster.LateWindow)
		c.Net.Heal()
		time.Sleep(5 * time.Second)

		interrupt()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Fatalf("the drain = %v, want it to be still waiting when it is interrupted", err)
		}
		c.Eventually("the drain is undone", func() bool { return !isDrained(c.Leader(), drained) })
	})
}

// isDrained reports whether the state of one node marks another as drained.
func isDrained(asked, x *harness.Node) bool {
	return slices.ContainsFunc(asked.Cluster().Members(), func(m health.Member) bool {
		return m.Name == x.Name && m.Draining
	})
}
