package promises

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A push to any node can be pulled from every node as soon as it returns.
func TestPushToAnyPullFromAny(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		for i, x := range c.Nodes {
			img := harness.NewImage("team/app", fmt.Sprintf("v%d", i), 100, 300<<10, 0)
			c.Must(x.Push(img))
			for _, y := range c.Nodes {
				c.Must(y.Pull(img))
			}
		}

		// A pull by tag makes a node catch up, so ask a node that lags behind for the digests first.
		leader, far := c.Leader(), c.Follower()
		c.Net.Delay(leader.Name, far.Name, 100*time.Millisecond)
		img := harness.NewImage("team/app", "far", 100)
		c.Must(leader.Push(img))
		c.Must(far.PullDigests(img))
		c.Must(far.Pull(img))
	})
}

// An upload that begins on one node can continue and end through others.
func TestUploadCanContinueThroughOtherNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img := harness.NewImage("team/app", "1", 90)

		for d, data := range img.Blobs {
			resp, body, err := c.Nodes[0].Do("POST", "/v2/team/app/blobs/uploads/", nil)
			c.Must(err)
			location := resp.Header.Get("Location")
			if resp.StatusCode != 202 || location == "" {
				t.Fatalf("starting an upload = %s %s, want 202 with a Location header", resp.Status, body)
			}

			half := len(data) / 2
			resp, body, err = c.Nodes[1].Do("PATCH", location, data[:half], "Content-Range", fmt.Sprintf("0-%d", half-1))
			c.Must(err)
			if resp.StatusCode != 202 || resp.Header.Get("Range") != fmt.Sprintf("0-%d", half-1) {
				t.Fatalf("PATCH through the second node = %s %v %s, want 202 with the range of the first half",
					resp.Status, resp.Header, body)
			}

			resp, body, err = c.Nodes[2].Do("PUT", resp.Header.Get("Location")+"?digest="+d.String(), data[half:])
			c.Must(err)
			if resp.StatusCode != 201 {
				t.Fatalf("PUT through the third node = %s %s, want 201", resp.Status, body)
			}

			for range 2 { // The final request may be repeated.
				resp, body, err = c.Nodes[1].Do("PUT", location+"?digest="+d.String(), nil)
				c.Must(err)
				if resp.StatusCode != 201 {
					t.Fatalf("repeating the final PUT = %s %s, want 201", resp.Status, body)
				}
			}
		}

		c.Must(c.Nodes[1].Push(img))
		c.Whole(img)
	})
}

// A push waits for replicas of every blob that the manifest refers to and the repository has. That includes foreign
// layers, and the blobs of manifests with an unknown media type.
func TestPushReplicatesForeignLayersAndBlobsOfUnknownManifests(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) {
			cfg.ReplicationRate = 1 << 20
		})
		x := c.Nodes[0]
		config := []byte("{}")
		c.Must(x.PushBlob("team/app", digest.FromBytes(config), config))

		for i, manifest := range []string{
			`{"mediaType":%q,"schemaVersion":2,"config":{"mediaType":"c","digest":%q,"size":2},"layers":[{"mediaType":` +
				`"application/vnd.docker.image.rootfs.foreign.diff.tar.gzip","digest":%q,"size":%d,"urls":["https://example.org/layer"]}]}`,
			`{"mediaType":%q,"config":%q,"blobs":[{"mediaType":"x","digest":%q,"size":%d}]}`,
		} {
			layer := bytes.Repeat([]byte{byte(i)}, 3<<20)
			d, mediaType := digest.FromBytes(layer),
				[]string{oci.TypeDockerManifest, "application/vnd.example.unknown.v1+json"}[i]
			c.Must(x.PushBlob("team/app", d, layer))

			body := fmt.Appendf(nil, manifest, mediaType, digest.FromBytes(config), d, len(layer))
			_, _, err := x.Want(201, "PUT", fmt.Sprintf("/v2/team/app/manifests/%d", i), body, "Content-Type", mediaType)
			c.Must(err)

			copies := 0
			for _, y := range c.Nodes {
				if y.Holds(d) {
					copies++
				}
			}
			if copies < 2 {
				t.Errorf("%s: the layer has %d replicas after the push, want at least 2", mediaType, copies)
			}
		}
	})
}

// `pier storage gc --now` may have removed the layer since its upload.
func TestUnknownManifestNeedsTheBlobsThatItLists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const mediaType = "application/vnd.example.unknown.v1+json"
		x := harness.Start(t, 1).Nodes[0]

		for fields, status := range map[string]int{
			`"blobs":[{"mediaType":"x","digest":%q,"size":1}]`:                       400,
			`"layers":[{"mediaType":"x","digest":%q,"size":1}]`:                      400,
			`"config":{"mediaType":"x","digest":%q,"size":1}`:                        400,
			`"blobs":[{"mediaType":"x","digest":%q,"size":1,"urls":["https://a/"]}]`: 201,
			`"layers":[%q]`:  201,
			`"builtFrom":%q`: 201,
		} {
			body := fmt.Appendf(nil, `{"mediaType":%q,`+fields+`}`, mediaType, digest.FromString("gone"))
			if _, _, err := x.Want(status, "PUT", "/v2/team/app/manifests/1", body, "Content-Type", mediaType); err != nil {
				t.Errorf("push a manifest with %s: %v", fields, err)
			}
		}
	})
}

// The write quorum must be computed from all cluster members, including those that have no node record in the
// replicated state yet. Otherwise a new cluster would acknowledge its first pushes with a single replica.
func TestWriteQuorumCountsMembersWithoutARecord(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) {
			cfg.ReplicationRate = 1 << 20
		})

		x := c.Nodes[0]
		for _, y := range c.Nodes[1:] {
			forget, err := fsm.Encode(fsm.CommandID{}, fsm.ForgetNode{ID: model.NodeID(y.ID())})
			c.Must(err)
			_, _, err = x.Cluster().Propose(t.Context(), forget)
			c.Must(err)
		}

		img := harness.NewImage("team/app", "1", 3<<20)
		c.Must(x.Push(img))
		for d := range img.Blobs {
			if !c.Nodes[1].Holds(d) && !c.Nodes[2].Holds(d) {
				t.Errorf("only one node has %s after the push, want at least 2", d)
			}
		}

		// Restart the two nodes whose node records were deleted, so that they register again and fetch all blobs. Without a
		// record, a node fetches only the blobs that a push waits for.
		for _, y := range c.Nodes[1:] {
			y.Stop()
			y.Start()
			c.WaitReady()
		}
		c.Whole(img)
	})
}

// When a delete returns, the image is gone from every node.
func TestDeleteIsImmediateEverywhere(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))

		resp, body, err := c.Nodes[1].Do("DELETE", "/v2/team/app/manifests/"+img.Digest.String(), nil)
		c.Must(err)
		if resp.StatusCode != 202 {
			t.Fatalf("deleting the manifest = %s %s, want 202", resp.Status, body)
		}

		for _, x := range c.Nodes {
			for _, ref := range []string{"1", img.Digest.String()} {
				resp, _, err := x.Do("GET", "/v2/team/app/manifests/"+ref, nil)
				c.Must(err)
				if resp.StatusCode != 404 {
					t.Errorf("%s responds with %s for the deleted manifest %s, want 404", x.Name, resp.Status, ref)
				}
			}
		}
	})
}
