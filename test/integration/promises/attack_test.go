package promises

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// sendAsPeer sends a peer request to node x, authenticated with the certificate of the given cluster port. It returns
// the response's status and body, or 0 and the error text.
func sendAsPeer(ctx context.Context, thief *transport.Port, x *harness.Node, path string) (int, string) {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return thief.Dial(ctx, transport.ProtoPeer, "", x.ClusterAddress())
		}}
	defer transport.CloseIdleConnections()

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+path, strings.NewReader("{}"))
	if err != nil {
		return 0, err.Error()
	}

	resp, err := transport.RoundTrip(r)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = resp.Body.Close() }()

	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body)
}

// All members refuse the certificate of a removed member, with every protocol.
func TestRemovedCertificateIsRefused(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 4)
		removed := c.Follower()
		rest, id := c.Others(removed), model.NodeID(removed.ID())

		secrets, err := transport.LoadSecrets(removed.SecretFile())
		c.Must(err)
		thief, err := transport.New(transport.Config{
			ID: id, Listen: "127.0.0.1:0", Secrets: secrets, Network: c.Net.Of("thief"),
			Logger: slog.New(slog.DiscardHandler),
		})
		c.Must(err)
		t.Cleanup(thief.Close)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		ask := func(x *harness.Node, path string) (int, string) { return sendAsPeer(ctx, thief, x, path) }
		if status, body := ask(rest[0], "/cluster/status?{}"); status != http.StatusOK {
			t.Fatalf("status request with a current member's certificate = %d %s, want 200", status, body)
		}

		removed.Kill()
		c.Eventually("the member is removed", func() bool {
			return client.RemoveNode.Run(ctx, rest[0].Control(), client.RemoveRequest{Node: removed.Name}) == nil
		})

		const refusal = `{"error":"the calling node was removed from the cluster","kind":2}`
		blob := "/blobs/" + img.AnyBlob().String()
		for _, x := range rest {
			c.Eventually(x.Name+" knows about the removal", func() bool {
				status, _ := ask(x, "/cluster/status")
				return status == http.StatusGone
			})

			for _, path := range []string{
				blob, "/audit", "/doctor", "/cluster/hello", "/cluster/secret", "/relay/v2/", "/v2/", "/",
			} {
				if status, body := ask(x, path); status != http.StatusGone || strings.TrimSpace(body) != refusal {
					t.Errorf("%s responds to a removed member's request for %s with %d %s, want 410 and the removal error",
						x.Name, path, status, body)
				}
			}

			for _, proto := range []string{transport.ProtoRaft, transport.ProtoGossip} {
				conn, err := thief.Dial(ctx, proto, "", x.ClusterAddress())
				if err == nil {
					_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
					_, err = conn.Read(make([]byte, 1))
					_ = conn.Close()
				}
				if err == nil || strings.Contains(err.Error(), "timeout") {
					t.Errorf("%s: a removed member's %s connection returned %v, want it to be closed", x.Name, proto, err)
				}
			}

			guest, err := thief.Dial(ctx, transport.ProtoJoin, "", x.ClusterAddress())
			c.Must(err)
			_, err = io.WriteString(guest, `{"node":{"id":"`+string(id)+`","name":"thief"},"key":"AAAA"}`)
			c.Must(err)

			_ = guest.SetReadDeadline(time.Now().Add(20 * time.Second))
			if said, err := io.ReadAll(guest); strings.Contains(string(said), "secrets") ||
				!strings.Contains(string(said), "error") {
				t.Errorf("%s responds to a join without an invite with %q, %v, want an error and no secrets", x.Name, said, err)
			}
			_ = guest.Close()
		}

		after := harness.NewImage("team/app", "2", 10)
		c.Must(rest[0].PushPatiently(after))
		c.Whole(img, after)
	})
}

// An attacker has recorded the gossip packets of a member's death, its return and another member's removal. Replayed
// whole, truncated or with flipped bits, they neither stop a node nor interrupt pushes and pulls, and false news
// about members doesn't last.
func TestReplayedGossipDoesNoHarm(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 4)
		c.Net.Record()
		back, removed := c.Nodes[1], c.Nodes[3]
		rest := c.Nodes[:3]

		back.Kill()
		c.Eventually("gossip reports the killed node as dead", func() bool { return stateOf(rest[0], back.Name) == "dead" })
		back.Start()
		c.WaitReady()

		removed.Stop()
		c.Eventually("the member is removed", func() bool {
			return client.RemoveNode.Run(t.Context(), rest[0].Control(), client.RemoveRequest{Node: removed.Name}) == nil
		})
		c.Eventually("three live members are left", func() bool { return rest[0].LiveMembers() == 3 })

		c.Eventually("twenty gossip packets have been recorded", func() bool { return len(c.Net.Recorded()) >= 20 })
		tape := c.Net.Recorded()

		stranger, err := c.Net.Of("stranger").ListenPacket("127.0.0.1:0")
		c.Must(err)
		defer func() { _ = stranger.Close() }()
		send := func(x *harness.Node, b []byte) {
			to, err := net.ResolveUDPAddr("udp", x.ClusterAddress())
			c.Must(err)
			_, _ = stranger.WriteTo(b, to)
		}

		noise := make([]byte, 1200)
		const rounds = 60
		for i := range rounds {
			for _, p := range tape {
				turned := slices.Clone(p.Data)
				turned[i%len(turned)] ^= 1
				_, _ = rand.Read(noise)
				for _, x := range rest {
					for _, b := range [][]byte{p.Data, turned, p.Data[:i%len(p.Data)], noise} {
						send(x, b)
					}
				}
			}

			time.Sleep(10 * time.Millisecond) // Without a pause, the socket buffers would overflow.
			if i%10 == 0 {
				img := harness.NewImage("team/app", fmt.Sprint(i), 10)
				c.Must(rest[i/10%3].PushPatiently(img))
				c.Whole(img)
			}
		}

		for _, x := range rest {
			c.Eventually(x.Name+" sees three live members", func() bool { return x.LiveMembers() == 3 })
		}
		t.Logf("%d packets were played back %d times", len(tape), rounds)
	})
}

// stateOf returns the state of a member, as another node reports it.
func stateOf(x *harness.Node, name string) string {
	s, err := client.GetStatus.Do(context.Background(), x.Control(), client.None{})
	if err != nil {
		return ""
	}
	for _, n := range s.Nodes {
		if n.Name == name {
			return n.State
		}
	}
	return "none"
}

// The cluster works without UDP, and doctor reports that UDP is blocked. It also reports which nodes don't answer, and
// when everything works again.
func TestDoctorReportsBlockedUDPAndUnreachableNodes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		found := func(check client.CheckName, level string) []string {
			t.Helper()

			all, err := client.Diagnose.Do(t.Context(), c.Nodes[0].Control(), client.None{})
			c.Must(err)

			var nodes []string
			for _, f := range all {
				if f.Check == check && f.Level == level {
					nodes = append(nodes, f.Node)
				}
			}
			return nodes
		}

		c.Eventually("doctor finds nothing", func() bool {
			return len(found("gossip", client.LevelOK)) == 3 && len(found("clock", client.LevelOK)) == 2 &&
				len(found("versions", client.LevelOK)) == 1
		})

		c.Net.DropPackets(true)
		c.Eventually("doctor says that UDP is blocked", func() bool { return len(found("gossip", client.LevelWarning)) == 3 })
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[1].PushPatiently(img))
		c.Whole(img)

		c.Net.DropPackets(false)
		c.Eventually("UDP passes again", func() bool { return len(found("gossip", client.LevelOK)) == 3 })

		c.Nodes[2].Kill()
		c.Eventually("doctor reports the silent node, and that two of three are a quorum", func() bool {
			return len(found("reach", client.LevelProblem)) == 1 && len(found("quorum", client.LevelOK)) == 1
		})

		c.Nodes[1].Kill()
		c.Eventually("there is no quorum", func() bool {
			return len(found("quorum", client.LevelProblem)) == 1 && len(found("reach", client.LevelProblem)) == 2
		})
		if found("gossip", client.LevelWarning) != nil {
			t.Error("the doctor warned of blocked UDP although the peers are simply down, want no gossip warning")
		}

		c.Nodes[1].Start()
		c.Nodes[2].Start()
		c.WaitReady()
	})
}

// Relayed requests that wait for a busy upload don't hold up other uploads between the same nodes.
func TestBusyUploadDoesNotDelayOtherRelayedUploads(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 2)
		owner, relay := c.Nodes[0], c.Nodes[1]

		begin := func() string {
			_, resp, err := owner.Want(http.StatusAccepted, "POST", "/v2/team/app/blobs/uploads/", nil)
			c.Must(err)
			return resp.Header.Get("Location")
		}
		busy, other := begin(), begin()

		var requests sync.WaitGroup
		defer requests.Wait()
		patch := func(x *harness.Node, upload string, body io.Reader) <-chan error {
			done := make(chan error, 1)
			requests.Go(func() {
				resp, _, err := x.Send(context.Background(), "PATCH", upload, body)
				if err == nil && resp.StatusCode != http.StatusAccepted {
					err = errors.New(resp.Status)
				}
				done <- err
			})
			return done
		}

		body, slow := io.Pipe()
		defer func() { _ = slow.Close() }()
		patch(owner, busy, body)
		_, err := slow.Write([]byte("slow"))
		c.Must(err)

		c.Eventually("the upload is busy", func() bool {
			resp, _, err := owner.Do("GET", busy, nil)
			return err == nil && resp.Header.Get("Range") == "0-3"
		})

		data := make([]byte, 32<<20)
		for range 8 {
			patch(relay, busy, bytes.NewReader(data[:5<<20]))
		}
		time.Sleep(time.Second) // Let the relayed requests reach the upload's node and block there.

		began := time.Now()
		c.Must(<-patch(relay, other, bytes.NewReader(data)))
		if took := time.Since(began); took > time.Second {
			t.Errorf("an unrelated relayed upload took %s, want at most 1s", took)
		}
	})
}
