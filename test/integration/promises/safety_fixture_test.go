package promises

import (
	"crypto/rand"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/harness"
)

// slowly is a flag that makes a node take about a minute to fetch one of the layers that pushLarge pushes.
const slowly = " --replication-rate=2KiB"

func status(c *harness.Cluster, x *harness.Node) client.Status {
	c.T.Helper()

	s, err := client.GetStatus.Do(c.T.Context(), x.Control(), client.None{})
	c.Must(err)
	return s
}

// awaitReplication waits until the first node reports a healthy cluster with no replicas left to copy or release, and
// returns that status.
func awaitReplication(c *harness.Cluster) client.Status {
	c.T.Helper()

	// Discard the first status, because it may overlook a surplus replica right after a push: a status request reads the
	// blob counts before it waits for the nodes to notice the latest uploads.
	s := status(c, c.Nodes[0])
	c.Within(time.Minute, "the cluster settles", func() bool {
		s = status(c, c.Nodes[0])
		return s.Healthy && s.Copying == nil && s.Settings != nil
	})
	return s
}

// push pushes images with one layer of the given size through the first node.
func push(c *harness.Cluster, count, size int) []harness.Image {
	c.T.Helper()

	images := make([]harness.Image, count)
	for i := range images {
		images[i] = harness.NewImage("team/app", rand.Text(), size)
		c.Must(c.Nodes[0].PushPatiently(images[i]))
	}
	return images
}

func pushLarge(c *harness.Cluster, count int) []harness.Image { return push(c, count, 400_000) }

// restart restarts nodes one after the other, with additional flags.
func restart(c *harness.Cluster, flags string, nodes ...*harness.Node) {
	c.T.Helper()

	for _, x := range nodes {
		x.Stop()
		x.Flags += " " + flags
		x.Start()
		c.WaitReady()
	}
}

// wantReplicas checks that each blob of the images is on the disks of exactly that many running nodes.
func wantReplicas(c *harness.Cluster, images []harness.Image, want int) {
	c.T.Helper()

	for _, image := range images {
		for d := range image.Blobs {
			holders := slices.DeleteFunc(slices.Clone(c.Nodes), func(x *harness.Node) bool {
				return !x.Running() || !x.Holds(d)
			})
			if len(holders) != want {
				c.T.Fatalf("%s has %d replicas, want %d", d, len(holders), want)
			}
		}
	}
}

func wantRefusal(t *testing.T, err error, reason string) {
	t.Helper()

	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Fatalf("got the error %v, want a refusal that says %q", err, reason)
	}
}

// wantText checks that a page or the metrics contain some texts.
func wantText(c *harness.Cluster, x *harness.Node, path string, texts ...string) {
	c.T.Helper()

	body, _, err := x.Want(http.StatusOK, http.MethodGet, path, nil)
	c.Must(err)

	for _, text := range texts {
		if !strings.Contains(string(body), text) {
			c.T.Errorf("the response to GET %s lacks the expected text %q", path, text)
		}
	}
}

func wantFinding(c *harness.Cluster, text string) {
	c.T.Helper()

	findings, err := client.Diagnose.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
	c.Must(err)

	if !slices.ContainsFunc(findings, func(f client.Finding) bool { return strings.Contains(f.Message, text) }) {
		c.T.Errorf("none of the doctor's findings contains %q: %+v", text, findings)
	}
}

func drain(c *harness.Cluster, through, x *harness.Node) error {
	return client.DrainNode.Run(c.T.Context(), through.Control(), client.DrainRequest{Node: x.Name})
}

func remove(c *harness.Cluster, x *harness.Node) error {
	return client.RemoveNode.Run(c.T.Context(), c.Nodes[0].Control(), client.RemoveRequest{Node: x.Name})
}

// okToStop reports whether the cluster considers it safe to stop the comma-separated nodes.
func okToStop(c *harness.Cluster, nodes string) bool {
	c.T.Helper()

	verdict, err := client.CheckStop.Do(c.T.Context(), c.Nodes[0].Control(), client.StopRequest{Nodes: nodes})
	c.Must(err)
	return verdict.OK
}

// setReplication changes the cluster's replication settings.
func setReplication(c *harness.Cluster, request client.ReplicationRequest) error {
	return client.SetReplication.Run(c.T.Context(), c.Nodes[0].Control(), request)
}

// killAndAwaitDetection kills a node, and waits until the others have noticed.
func killAndAwaitDetection(x *harness.Node) {
	x.Kill()
	<-time.After(10 * time.Second)
}
