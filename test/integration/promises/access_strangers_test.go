package promises

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math/big"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

const refusedMessage = "refused a connection to the cluster port"

// Unknown callers connect to the cluster port of every node repeatedly: a node with another secret, TLS clients with
// and without a certificate, and a client without TLS. All are refused, each node logs that once, and the cluster still
// works.
func TestNonMembersAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))

		stranger := c.AddStranger()
		stranger.Start()
		c.Eventually("the node with another secret waits for its peers", func() bool {
			return stranger.Logged("waiting for the other nodes") > 0
		})

		for _, x := range c.Nodes[:3] {
			for range 5 {
				for _, proto := range []string{"raft", "peer", "gossip", "none", ""} {
					wantTLSRefused(t, c.Dial(x.ClusterAddress()), proto, nil)
					wantTLSRefused(t, c.Dial(x.ClusterAddress()), proto, []tls.Certificate{selfSignedCertificate(t, x.ID())})
				}

				conn := c.Dial(x.ClusterAddress())
				_, _ = io.WriteString(conn, "GET /cluster/status HTTP/1.1\r\nHost: x\r\n\r\n")
				if got, _ := io.ReadAll(conn); strings.Contains(string(got), "Applied") {
					t.Errorf("%s sent its status to a client without TLS: %q", x.Name, got)
				}
				_ = conn.Close()
			}
		}

		select {
		case <-stranger.Ready():
			t.Error("a node became ready although it has the wrong cluster secret, want it to keep waiting")
		default:
		}

		for _, x := range c.Nodes[:3] {
			c.Eventually(x.Name+" logs the refusals", func() bool { return x.Logged(refusedMessage) > 0 })
			if n := x.Logged(refusedMessage); n != 1 {
				t.Errorf("%s logged %d refusals, want 1", x.Name, n)
			}
			c.Eventually(x.Name+" counts three members", func() bool { return x.LiveMembers() == 3 })
		}

		after := harness.NewImage("team/app", "2", 10)
		c.Must(c.Nodes[1].PushPatiently(after))
		stranger.Kill()
		c.Whole(img, after)
	})
}

// wantTLSRefused checks that the cluster port rejects a TLS client with the given certificates. It reads after the
// handshake, because a TLS 1.3 client learns of the rejection only then.
func wantTLSRefused(t *testing.T, raw net.Conn, proto string, certs []tls.Certificate) {
	t.Helper()
	defer func() { _ = raw.Close() }()
	conf := &tls.Config{InsecureSkipVerify: true, Certificates: certs}
	if proto != "" {
		conf.NextProtos = []string{proto}
	}
	conn := tls.Client(raw, conf)
	if err := conn.Handshake(); err != nil {
		return
	}
	if err := conn.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("reading from the cluster port as a non-member with protocol %q = %v, want a closed connection", proto, err)
	}
}

// selfSignedCertificate returns a certificate with a member's name that isn't signed with the cluster's key.
func selfSignedCertificate(t *testing.T, name string) tls.Certificate {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

// A member is removed while it is down, and starts again with its old disk. The others refuse it. It logs once that it
// was removed, and accepts no writes. The cluster works without it, also after a change of the leader.
func TestRemovedMemberIsRefused(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 4)
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		removed := c.Follower()
		rest := c.Others(removed)
		removed.Stop()
		c.Eventually("the member can be removed", func() bool {
			return client.RemoveNode.Run(t.Context(), rest[0].Control(), client.RemoveRequest{Node: removed.Name}) == nil
		})

		removed.Start()
		c.Eventually("the removed member logs its removal", func() bool {
			return removed.Logged("was removed from its cluster") > 0
		})

		resp, body, err := removed.Do("PUT", "/v2/team/app/manifests/x", img.Manifest, "Content-Type",
			"application/vnd.oci.image.manifest.v1+json")
		c.Must(err)
		if resp.StatusCode != 503 {
			t.Errorf("push to a removed member = %s %s, want status 503", resp.Status, body)
		}

		_, err = client.GetStatus.Do(t.Context(), removed.Control(), client.None{})
		if err == nil || !strings.Contains(err.Error(), "pier cluster rejoin") {
			t.Errorf("GetStatus on a removed member = %v, want an error that suggests `pier cluster rejoin`", err)
		}
		if removed.Cluster().Role() == "leader" {
			t.Error("the node reports the role leader although it was removed from the cluster")
		}

		leader := c.Leader()
		leader.Kill()
		leader.Start()
		after := harness.NewImage("team/app", "2", 10)
		c.Must(c.Others(removed)[0].PushPatiently(after))
		removed.Kill()
		c.WaitReady()
		c.Whole(img, after)

		// Refused requests and the doctor's checks quote the same sentence.
		const removal = "was removed from its cluster"
		quotes := removed.Logged(removal, "reason=") + removed.Logged(removal, "problem=")
		if n := removed.Logged(removal) - quotes; n != 1 {
			t.Errorf("the removed member logged its removal %d times, want once", n)
		}
		for _, x := range rest {
			if n, lives := x.Logged(refusedMessage), x.Logged("msg=ready"); n > lives {
				t.Errorf("%s logged %d refusals in %d runs, want at most one per run", x.Name, n, lives)
			}
			c.Eventually("the status shows three live members", func() bool { return x.LiveMembers() == 3 })
		}
	})
}
