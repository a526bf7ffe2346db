package promises

import (
	"bytes"
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// On the operator's word, a node on the minority side of a partition must serve pulls, add a Warning header to tags,
// and refuse writes with a Retry-After header. It must catch up when the partition heals.
func TestCutOffLeaderServesPullsAndRefusesWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) { testMinority(t, (*harness.Cluster).Leader) })
}

func TestCutOffFollowerServesPullsAndRefusesWrites(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) { testMinority(t, (*harness.Cluster).Follower) })
}

func testMinority(t *testing.T, choose func(*harness.Cluster) *harness.Node) {
	c := harness.Start(t, 3)
	before := harness.NewImage("team/app", "latest", 100<<10)
	c.Must(c.Nodes[0].Push(before))
	c.Whole(before)

	lone := choose(c)
	_, begun, err := lone.Want(http.StatusAccepted, "POST", "/v2/team/app/blobs/uploads/", nil)
	c.Must(err)

	for _, x := range c.Others(lone) {
		c.Net.Cut(lone.Name, x.Name)
	}

	c.Must(lone.PullDigests(before))
	serveStale(c, lone)
	wantStaleTag(t, lone, before)
	for _, path := range []string{"/v2/team/app/tags/list", "/v2/_catalog"} {
		_, response, err := lone.Want(http.StatusOK, http.MethodGet, path, nil)
		c.Must(err)
		if response.Header.Get("Warning") == "" {
			t.Errorf("the cut-off node serves %s without a Warning header, want one", path)
		}
	}

	checkWritesRefused(t, lone, before, begun.Header.Get("Location"))

	after := harness.NewImage("team/app", "latest", 100<<10)
	c.Must(c.Others(lone)[0].Push(after))
	wantStaleTag(t, lone, before)
	c.Must(lone.PullDigests(before))

	c.Net.Heal()
	c.Eventually("the minority catches up", func() bool { return lone.Pull(after) == nil })
	c.Whole(after)
}

// wantStaleTag checks that a node without a quorum serves the image's tag with a warning, at the first attempt, and
// after at most one attempt of five seconds to reach a quorum.
func wantStaleTag(t *testing.T, x *harness.Node, img harness.Image) {
	t.Helper()

	began := time.Now()
	body, response, err := x.Want(http.StatusOK, http.MethodGet, "/v2/"+img.Repo+"/manifests/"+img.Tag, nil)
	if err != nil {
		t.Errorf("the pull of a tag without a quorum = %v, want success", err)
		return
	}

	if warning := response.Header.Get("Warning"); warning == "" || !bytes.Equal(body, img.Manifest) {
		t.Errorf("%s serves %s with the warning %q, want the image that it knows, and a warning", x.Name, body, warning)
	}
	if took := time.Since(began); took > 6*time.Second {
		t.Errorf("%s served the tag after %s, want at most 6s", x.Name, took)
	}
}

// A node that serves a stale state fetches the layers that it lacks from a node that it can reach.
func TestPullByDigestFetchesLayersWithoutAQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "", "--capacity=0")
		storage, cache := c.Nodes[:3], c.Nodes[3]

		img := harness.NewImage("team/app", "1", 1000)
		c.Must(storage[0].Push(img))
		c.Eventually("the last storage node holds the image", func() bool { return len(storage[2].Files()) == 2 })
		_, _, err := cache.Want(http.StatusOK, http.MethodGet, "/v2/team/app/manifests/1", nil)
		c.Must(err)

		storage[0].Kill()
		storage[1].Kill()
		time.Sleep(20 * time.Second)

		serveStale(c, cache)
		wantStaleTag(t, cache, img)
		if cache.Holds(digest.FromBytes(largestLayer(img))) {
			t.Error("the node without storage holds the layer before the pull, want it to need another node")
		}
		c.Must(cache.PullDigests(img))

		storage[0].Start()
		storage[1].Start()
		c.WaitReady()
	})
}

// checkWritesRefused tries every kind of write at once. Each must be refused within 15 s, with a Retry-After header.
func checkWritesRefused(t *testing.T, x *harness.Node, known harness.Image, upload string) {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()

	manifest := "/v2/team/app/manifests/"
	fresh := []byte("a blob that is new")
	var writes sync.WaitGroup
	for _, w := range []struct {
		method, path string
		body         []byte
	}{
		{"PUT", manifest + "other", known.Manifest},
		// This manifest refers to an unknown config blob.
		{"PUT", manifest + "other", harness.NewImage("team/app", "other").Manifest},
		{"PUT", upload + "?digest=" + digest.FromBytes(fresh).String(), fresh},
		{"POST", "/v2/team/app/blobs/uploads/?digest=" + digest.FromString("x").String(), []byte("x")},
		{"POST", "/v2/team/new/blobs/uploads/?from=team/app&mount=" + known.AnyBlob().String(), nil},
		{"DELETE", manifest + "latest", nil},
		{"DELETE", manifest + known.Digest.String(), nil},
		{"DELETE", "/v2/team/app/blobs/" + known.AnyBlob().String(), nil},
	} {
		writes.Go(func() {
			resp, body, err := x.Send(ctx, w.method, w.path, bytes.NewReader(w.body), "Content-Type", oci.TypeOCIManifest)
			if err != nil {
				t.Errorf("%s %s without a quorum got no response: %v", w.method, w.path, err)
				return
			}

			if seconds, err := strconv.Atoi(resp.Header.Get("Retry-After")); resp.StatusCode != 503 && resp.StatusCode != 408 ||
				err != nil || seconds < 1 {
				t.Errorf("%s %s without a quorum = %s, Retry-After %q, body %s; want 503 or 408 and a delay in seconds",
					w.method, w.path, resp.Status, resp.Header.Get("Retry-After"), body)
			}
			if !strings.Contains(string(body), "UNAVAILABLE") {
				t.Errorf("%s %s without a quorum = %s, want the code UNAVAILABLE", w.method, w.path, body)
			}
		})
	}

	writes.Wait()
}

// A network link that loses all packets in one direction doesn't stop the majority, whichever link it is. No
// request fails on the node that isn't at an end of the link.
func TestOneWayLinkFailureDoesNotStopTheMajority(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		var images []harness.Image

		for _, from := range c.Nodes {
			for _, to := range c.Others(from) {
				c.Net.CutOneWay(from.Name, to.Name)

				bystanders := slices.DeleteFunc(c.Others(from), func(x *harness.Node) bool { return x == to })
				first := harness.NewImage("team/"+from.Name+to.Name, "first", 10)
				c.Must(bystanders[0].Push(first))
				c.Must(bystanders[0].Pull(first))

				// apart reports whether the broken link is between x and the current leader. Such a node may be unable to accept
				// pushes, so the test skips it.
				apart := func(x *harness.Node) bool {
					leader := c.Leader()
					return x != leader && (x == from || x == to) && (leader == from || leader == to)
				}

				for _, x := range c.Nodes {
					img, skipped := harness.NewImage("team/"+from.Name+to.Name, x.Name, 10), apart(x)
					err := c.Patiently(func() error {
						if skipped = skipped || apart(x); skipped {
							return nil
						}
						return x.Push(img)
					})
					if err != nil {
						t.Fatalf("while %s receives nothing from %s and %s is the leader, a push to %s failed: %v",
							to.Name, from.Name, c.Leader().Name, x.Name, err)
					}

					if !skipped {
						images = append(images, img)
					}
				}

				c.Net.Heal()
				c.Eventually("the ends of the link catch up", func() bool {
					last := images[len(images)-1]
					return from.Pull(last) == nil && to.Pull(last) == nil
				})
			}
		}

		c.Whole(images...)
	})
}

// Two halves of a cluster can't reach each other, but both can reach one more node, the bridge. The half with the
// leader continues with the help of the bridge. The other half serves what it has, without disturbing the first.
// Afterwards all nodes have the same data.
func TestPartitionWithABridgeNodeKeepsAcceptingPushes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 5)
		before := harness.NewImage("team/app", "latest", 10)
		c.Must(c.Nodes[0].Push(before))
		c.Whole(before)

		leader := c.Leader()
		rest := c.Others(leader)
		mine, bridge, theirs := rest[0], rest[1], rest[2:]
		for _, a := range []*harness.Node{leader, mine} {
			for _, b := range theirs {
				c.Net.Cut(a.Name, b.Name)
			}
		}

		after := harness.NewImage("team/app", "latest", 10)
		for _, x := range []*harness.Node{bridge, leader, mine} {
			c.Must(x.PushPatiently(after))
			c.Must(x.PullPatiently(after))
		}

		for _, x := range theirs {
			c.Must(x.PullDigests(before))
			resp, _, err := x.Do("GET", "/v2/team/app/manifests/latest", nil)
			c.Must(err)
			if resp.Header.Get("Docker-Content-Digest") != after.Digest.String() && resp.Header.Get("Warning") == "" &&
				resp.StatusCode == 200 {
				t.Errorf("%s served a stale tag without a Warning header, want the new image, a warning or an error", x.Name)
			}
		}

		c.Net.Heal()
		for _, x := range theirs {
			c.Eventually("the half without the leader catches up", func() bool { return x.Pull(after) == nil })
		}
		c.Whole(after)
	})
}
