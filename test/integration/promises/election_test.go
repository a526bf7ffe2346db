package promises

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// For seven seconds, no node reaches another, so none can be elected. Clients still reach all nodes. Each kind of
// request in a push waits for the new leader, on every node and without a retry. So do pulls by tag.
func TestLongElectionFailsNoPush(t *testing.T) {
	const election = 7 * time.Second

	bubble.Test(t, func(t *testing.T) {
		c, known := harness.StartWithImage(t, 3)
		c.Whole(known)

		// The steps begin together with the election, and again when all nodes have noticed that they have no leader.
		var clients sync.WaitGroup
		var pushes []func()
		for _, x := range c.Nodes {
			for _, delay := range []time.Duration{0, 3 * time.Second} {
				for name, step := range preparePushSteps(c, x, "team/"+x.Name+"-"+delay.String()) {
					pushes = append(pushes, func() {
						time.Sleep(delay)
						began := time.Now()
						if err := step(); err != nil {
							t.Errorf("%s through %s, begun %s into the election = %v, want success", name, x.Name, delay, err)
						} else if took := time.Since(began); delay+took < election {
							t.Errorf("%s through %s took %s, want it to wait for the election", name, x.Name, took)
						}
					})
				}
			}
		}

		for _, x := range c.Nodes {
			for _, y := range c.Others(x) {
				c.Net.Cut(x.Name, y.Name)
			}
		}
		for _, push := range pushes {
			clients.Go(push)
		}
		for _, x := range c.Nodes {
			clients.Go(func() {
				if _, _, err := x.Want(http.StatusOK, http.MethodGet, "/v2/"+known.Repo+"/manifests/"+known.Tag, nil); err != nil {
					t.Errorf("a pull by tag through %s during the election = %v, want success", x.Name, err)
				}
			})
		}

		time.Sleep(election)
		c.Net.Heal()
		clients.Wait()
	})
}

// The nodes learn of a new leader one after another. An upload's owner may therefore be ready to commit while the node
// that relays the client's request can't confirm it yet. The cuts in this test make that moment last.
func TestRelayedUploadWaitsUntilBothNodesHaveALeader(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 5)
		followers := c.Others(c.Leader())
		owner, relay := followers[0], followers[1]
		cutFromMajority := func(x *harness.Node) {
			for _, y := range c.Nodes {
				if y != owner && y != relay {
					c.Net.Cut(x.Name, y.Name)
				}
			}
		}

		location, err := owner.StartUpload("team/app")
		c.Must(err)
		location.Host = strings.TrimPrefix(relay.URL(), "http://")

		layer := image.RandomLayer(100)
		finished := make(chan error, 1)
		cutFromMajority(owner)
		cutFromMajority(relay)
		go func() { finished <- relay.FinishUpload(location, layer.Digest, bytes.NewReader(layer.Body)) }()
		time.Sleep(3 * time.Second)

		c.Net.Heal()
		cutFromMajority(relay)
		time.Sleep(3 * time.Second)

		c.Net.Heal()
		if err := <-finished; err != nil {
			t.Errorf("an upload whose relay finds the leader after its owner = %v, want success", err)
		}
	})
}

// A node with a full disk relays manifests, and their receiver asks it whether the client is still waiting.
func TestRelayedManifestOutlastsAnUnansweredConfirmation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		relay := c.Follower()
		relay.Disk.Fill(0)
		defer relay.Disk.Free()
		time.Sleep(5 * time.Second)

		for _, x := range c.Others(relay) {
			c.Net.Refuse(x.Name, relay.Name)
		}
		time.AfterFunc(300*time.Millisecond, c.Net.Heal)

		img.Tag = "relayed"
		if err := relay.PushManifests(img); err != nil {
			t.Errorf("a push while its relay can't be reached for a moment = %v, want success", err)
		}

		c.Eventually("another node has logged the relayed manifest", func() bool {
			hasLogged := func(x *harness.Node) bool { return x.Logged("manifests/relayed") > 0 }
			return slices.ContainsFunc(c.Others(relay), hasLogged)
		})
	})
}

// preparePushSteps returns the requests of pushes to a repository, each of which depends on the leader in its own way.
func preparePushSteps(c *harness.Cluster, x *harness.Node, repo string) map[string]func() error {
	uploaded := harness.NewImage(repo, "uploaded")
	c.Must(x.PushBlob(repo, uploaded.AnyBlob(), uploaded.Blobs[uploaded.AnyBlob()]))
	absent := harness.NewImage(repo, "absent")

	wantAbsent := func(path string) func() error {
		return func() error {
			_, _, err := x.Want(http.StatusNotFound, http.MethodHead, "/v2/"+repo+path, nil)
			return err
		}
	}

	return map[string]func() error{
		"a whole push":             func() error { return x.Push(harness.NewMultiPlatformImage(repo, "whole")) },
		"the push of a manifest":   func() error { return x.PushManifests(uploaded) },
		"the check for a layer":    wantAbsent("/blobs/" + absent.AnyBlob().String()),
		"the check for a manifest": wantAbsent("/manifests/" + absent.Digest.String()),
		"the check for a tag":      wantAbsent("/manifests/" + absent.Tag),
		"a conditional push": func() error {
			_, _, err := x.Want(http.StatusCreated, http.MethodPut, "/v2/"+repo+"/manifests/conditional", uploaded.Manifest,
				"Content-Type", oci.TypeOCIManifest, "If-None-Match", "*")
			return err
		},
	}
}
