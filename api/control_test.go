package api

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
)

// recordingCluster is a cluster that records the last call and returns err.
type recordingCluster struct {
	heard any
	takes time.Duration
	err   error
}

func (c *recordingCluster) Status(context.Context) (client.Status, error) {
	return client.Status{ClusterID: "c", Quorum: true, Nodes: []client.NodeStatus{{ID: "i", Blobs: 7}}}, c.err
}

func (c *recordingCluster) Invite(_ context.Context, r client.InviteRequest) (client.Invite, error) {
	c.heard = r
	return client.Invite{Token: "token", Expires: time.Unix(1, 0).UTC()}, c.err
}

func (c *recordingCluster) Join(_ context.Context, r client.JoinRequest) (client.Joined, error) {
	c.heard = r
	return client.Joined{ID: "i", ClusterID: "c"}, c.err
}

func (c *recordingCluster) Leave(ctx context.Context) error {
	c.heard = "leave"
	if c.takes > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(c.takes):
		}
	}
	return c.err
}

func (c *recordingCluster) Remove(_ context.Context, r client.RemoveRequest) error {
	c.heard = r
	return c.err
}

func (c *recordingCluster) Drain(_ context.Context, r client.DrainRequest) error {
	c.heard = r
	return c.err
}

func (c *recordingCluster) Transfer(_ context.Context, r client.TransferRequest) error {
	c.heard = r
	return c.err
}

func (c *recordingCluster) SecretStatus(context.Context) (client.SecretStatus, error) {
	return client.SecretStatus{Step: "keep"}, c.err
}

func (c *recordingCluster) RotateSecret(_ context.Context, r client.RotateSecretRequest) (client.SecretStatus, error) {
	c.heard = r
	return client.SecretStatus{Step: "roll"}, c.err
}

func (c *recordingCluster) RenewCertificates(_ context.Context, r client.RenewRequest) (client.Renewed, error) {
	c.heard = strings.Join(r.Names, " ")
	return client.Renewed{}, c.err
}

func (c *recordingCluster) DropSecret(context.Context) (client.SecretStatus, error) {
	c.heard = "drop"
	return client.SecretStatus{Step: "keep"}, c.err
}

// control serves the first node's control socket until the test ends, and returns a client for it.
func (f *fixture) control(cluster admin.Cluster) *client.Client {
	f.Helper()
	n := f.nodes[0]
	n.cluster = cluster
	f.renew(n, n.blobs, n.log)
	path := filepath.Join(f.TempDir(), "s")
	lis, err := net.Listen("unix", path)
	f.must(lis, err)
	server := NewServer(n.api.Control(), nil)
	var work sync.WaitGroup
	work.Go(func() { _ = server.Serve(lis) })
	f.Cleanup(func() {
		_ = server.Close()
		work.Wait()
	})
	return client.New(client.Options{Socket: path})
}

func TestControl(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	cluster := &recordingCluster{}
	c := f.control(cluster)
	if s, err := client.GetStatus.Do(t.Context(), c, client.None{}); err != nil || s.ClusterID != "c" || !s.Quorum ||
		len(s.Nodes) != 1 || s.Nodes[0].Blobs != 7 {
		t.Errorf("status: %+v, %v", s, err)
	}
	if i, err := client.CreateInvite.Do(t.Context(), c, client.InviteRequest{TTL: "2h"}); err != nil ||
		i.Token != "token" || i.Expires.Unix() != 1 {
		t.Errorf("invite: %+v, %v", i, err)
	}
	if j, err := client.JoinCluster.Do(t.Context(), c, client.JoinRequest{Token: "x", Discard: true}); err != nil ||
		j.ID != "i" || j.ClusterID != "c" {
		t.Errorf("join: %+v, %v", j, err)
	}
	for _, call := range []struct {
		do   func() error
		want any
	}{
		{func() error {
			_, err := client.CreateInvite.Do(t.Context(), c, client.InviteRequest{TTL: "2h"})
			return err
		}, client.InviteRequest{TTL: "2h"}},
		{func() error {
			_, err := client.JoinCluster.Do(t.Context(), c, client.JoinRequest{Token: "x", Discard: true})
			return err
		}, client.JoinRequest{Token: "x", Discard: true}},
		{func() error { return client.LeaveCluster.Run(t.Context(), c, client.None{}) }, "leave"},
		{func() error {
			return client.RemoveNode.Run(t.Context(), c, client.RemoveRequest{Node: "n", Force: true})
		}, client.RemoveRequest{Node: "n", Force: true}},
		{func() error {
			return client.DrainNode.Run(t.Context(), c, client.DrainRequest{Node: "n"})
		}, client.DrainRequest{Node: "n"}},
		{func() error {
			return client.TransferLeadership.Run(t.Context(), c, client.TransferRequest{Node: "n"})
		}, client.TransferRequest{Node: "n"}},
		{func() error {
			_, err := client.RotateSecret.Do(t.Context(), c, client.RotateSecretRequest{Grace: "7d"})
			return err
		}, client.RotateSecretRequest{Grace: "7d"}},
		{func() error { _, err := client.DropSecret.Do(t.Context(), c, client.None{}); return err }, "drop"},
		{func() error {
			_, err := client.RenewCertificates.Do(t.Context(), c, client.RenewRequest{Names: []string{"a", "b"}})
			return err
		}, "a b"},
	} {
		cluster.heard, cluster.err = nil, nil
		if err := call.do(); err != nil || cluster.heard != call.want {
			t.Errorf("the cluster heard %+v (%v), want %+v", cluster.heard, err, call.want)
		}
		var got *client.Error
		cluster.err = apierr.New(409, "LAST_COPY", "no: it has the last copy")
		if err := call.do(); !errors.As(err, &got) ||
			*got != (client.Error{Status: 409, Code: "LAST_COPY", Message: "no: it has the last copy"}) {
			t.Errorf("%+v: a refusal arrives as %v", call.want, err)
		}
		cluster.err = &model.UnavailableError{Reason: "no quorum"}
		if err := call.do(); !errors.As(err, &got) || got.Status != 503 || got.Message != "no quorum" {
			t.Errorf("%+v: no quorum arrives as %v", call.want, err)
		}
	}
	if err := c.Health(t.Context(), true); err != nil {
		t.Error(err)
	}
}

// On the public port of an open registry every client can read the status and change nothing.
func TestControlOverPublicPort(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	cluster := &recordingCluster{}
	f.nodes[0].cluster = cluster
	f.renew(f.nodes[0], f.nodes[0].blobs, f.nodes[0].log)
	f.want(f.do("GET", "/api/v1/cluster/status", nil), 200, "")
	for _, call := range []string{"invite", "join", "leave", "remove", "transfer", "secret/rotate", "secret/drop"} {
		f.want(f.do("POST", "/api/v1/cluster/"+call, "{}"), 403, apierr.Denied)
	}
	f.want(f.do("POST", "/api/v1/acme/renew", "{}"), 403, apierr.Denied)
	if cluster.heard != nil {
		t.Errorf("the cluster heard %v", cluster.heard)
	}
}

// A node hasn't seen yet that an administrator lost the right to manage the cluster. It must refuse their commands all
// the same.
func TestClusterCallsUseLatestPermissions(t *testing.T) {
	t.Parallel()
	calls := []string{"secret/drop", "remove", "leave"}
	f := withAccess(t, 1+len(calls), nil)
	f.user("root")
	f.user("chief", "admin:**")
	chief, cluster := "Authorization: "+basic(f, "chief"), &recordingCluster{}
	for i, call := range calls {
		n := f.nodes[i+1]
		n.cluster = cluster
		f.renew(n, n.blobs, n.log)
		if f.want(f.doOn(n, "POST", "/api/v1/cluster/"+call, "{}", chief), 200, ""); cluster.heard == nil {
			t.Errorf("%s doesn't reach the cluster", call)
		}
		cluster.heard = nil
		n.log.set(func(l *nodeLog) { l.lagging = true })
	}
	f.must(f.nodes[0].log.Propose(f.Context(),
		fsm.DeleteGrant{Grant: fsm.Grant{Subject: "chief", Right: "admin", Pattern: "**"}}))
	for i, call := range calls {
		if got := f.doOn(f.nodes[i+1], "POST", "/api/v1/cluster/"+call, "{}", chief); got.StatusCode != 401 ||
			cluster.heard != nil {
			t.Errorf("%s: %d %s, and the cluster heard %v", call, got.StatusCode, got.body, cluster.heard)
		}
	}
}

// An admin request without the end of its body times out like any other request.
func TestUnfinishedAdminRequestTimesOut(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.BodyIdle = 20 * time.Millisecond })
	for _, request := range []string{
		"POST /api/v1/access/disable HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n",
		"GET /api/v1/ca HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
	} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(f.nodes[0].url, "http://"))
		f.must(conn, err)
		defer func() { _ = conn.Close() }()
		_, err = io.WriteString(conn, request)
		f.must(nil, err)
		f.must(nil, conn.SetReadDeadline(time.Now().Add(20*time.Second)))
		if _, err := io.Copy(io.Discard, conn); err != nil {
			t.Errorf("%.20s: the connection doesn't end: %v", request, err)
		}
	}
}

func TestControlBadRequests(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	cluster := &recordingCluster{}
	f.nodes[0].cluster = cluster
	f.renew(f.nodes[0], f.nodes[0].blobs, f.nodes[0].log)
	lis := f.listen()
	server := NewServer(f.nodes[0].api.Control(), nil)
	var work sync.WaitGroup
	work.Go(func() { _ = server.Serve(lis) })
	socket := &testNode{url: "http://" + lis.Addr().String()}
	for _, body := range []string{"", "hello", "[]", `{"tokn":"x"}`, `{"token":5}`} {
		f.want(f.doOn(socket, "POST", "/api/v1/cluster/join", body), 400, "INVALID")
	}
	f.want(f.doOn(socket, "POST", "/api/v1/cluster/join", `{"token":"`+strings.Repeat("x", 512<<10)+`"}`), 413,
		apierr.Unsupported)
	f.must(nil, server.Close())
	work.Wait()
	if cluster.heard != nil {
		t.Errorf("the cluster heard %v", cluster.heard)
	}
}

// An admin call may take longer than BodyIdle, for example to copy blobs before a node leaves.
func TestControlMayTakeLong(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, func(c *Config) { c.BodyIdle = 50 * time.Millisecond })
	c := f.control(&recordingCluster{takes: 300 * time.Millisecond})
	if err := client.LeaveCluster.Run(t.Context(), c, client.None{}); err != nil {
		t.Errorf("a long call: %v", err)
	}
}
