package api

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"pier/api"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// recordingCluster is a cluster that records the last call and returns err.
type recordingCluster struct {
	apitest.NoCluster
	heard any
	takes time.Duration
	err   error
}

func (c *recordingCluster) Status(context.Context) (client.Status, error) {
	node := client.NodeStatus{ID: "i", Role: "leader", State: "alive", Blobs: 7}
	return client.Status{ClusterID: "c", Quorum: true, Nodes: []client.NodeStatus{node}}, c.err
}

func (c *recordingCluster) Invite(_ context.Context, r client.InviteRequest, _ model.Inviter) (client.Invite, error) {
	c.heard = r
	return client.Invite{Token: "token", Expires: time.Unix(1, 0).UTC()}, c.err
}

func (c *recordingCluster) Join(_ context.Context, r client.JoinRequest) (client.Joined, error) {
	c.heard = r
	return client.Joined{ID: "i", ClusterID: "c"}, c.err
}

func (c *recordingCluster) Leave(ctx context.Context, _ client.LeaveRequest) error {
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

func (c *recordingCluster) Remove(_ context.Context, r client.RemoveRequest) (string, error) {
	c.heard = r
	return "", c.err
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

// serveControlSocket serves the first node's control socket until the test ends, and returns a client for it.
func serveControlSocket(f *apitest.Fixture, cluster admin.Cluster) *client.Client {
	f.Helper()
	n := f.Nodes[0]
	n.Cluster = cluster
	n.Renew()
	const path = "/run/pier.sock"
	lis, err := f.Net.Listen(path)
	f.Must(lis, err)
	f.Serve(api.NewServer(n.API.Control(), nil), lis)
	return client.New(client.Options{Socket: path, Dial: f.Net.DialContext})
}

func TestControlSocketForwardsClusterCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		cluster := &recordingCluster{}
		c := serveControlSocket(f, cluster)

		if s, err := client.GetStatus.Do(t.Context(), c, client.None{}); err != nil || s.ClusterID != "c" || !s.Quorum ||
			len(s.Nodes) != 1 || s.Nodes[0].Blobs != 7 {
			t.Errorf("GetStatus = %+v, %v, want the cluster c with a quorum and one node with 7 blobs", s, err)
		}

		if i, err := client.CreateInvite.Do(t.Context(), c, client.InviteRequest{TTL: "2h"}); err != nil ||
			i.Token != "token" || i.Expires.Unix() != 1 {
			t.Errorf("CreateInvite = %+v, %v, want the fake cluster's token and expiry time", i, err)
		}

		if j, err := client.JoinCluster.Do(t.Context(), c, client.JoinRequest{Token: "x", Discard: true}); err != nil ||
			j.ID != "i" || j.ClusterID != "c" {
			t.Errorf("JoinCluster = %+v, %v, want the node ID i and the cluster ID c", j, err)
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
			{func() error { return client.LeaveCluster.Run(t.Context(), c, client.LeaveRequest{}) }, "leave"},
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
				t.Errorf("the cluster received %+v (error: %v), want %+v", cluster.heard, err, call.want)
			}

			var got *client.Error
			cluster.err = apierr.New(409, apierr.Conflict, "no: it has the last copy")
			if err := call.do(); !errors.As(err, &got) ||
				*got != (client.Error{Status: 409, Code: apierr.Conflict, Message: "no: it has the last copy"}) {
				t.Errorf("error of the refused call %+v = %v, want 409 CONFLICT with the cluster's message", call.want, err)
			}

			cluster.err = &model.UnavailableError{Reason: "no quorum"}
			if err := call.do(); !errors.As(err, &got) || got.Status != 503 || got.Message != "no quorum" {
				t.Errorf("error of the call %+v without a quorum = %v, want 503 \"no quorum\"", call.want, err)
			}
		}

		if err := c.Health(t.Context(), true); err != nil {
			t.Errorf("the health check on the control socket failed: %v", err)
		}
	})
}

// On the public port of a registry without authentication, clients can read the cluster's status but can't change the
// cluster.
func TestOpenRegistryRefusesClusterChangesOnPublicPort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		cluster := &recordingCluster{}
		f.Nodes[0].Cluster = cluster
		f.Nodes[0].Renew()
		f.Want(f.Do("GET", "/api/v1/cluster/status", nil), 200, "")
		for _, call := range []string{"invite", "join", "leave", "remove", "transfer", "secret/rotate", "secret/drop"} {
			f.Want(f.Do("POST", "/api/v1/cluster/"+call, "{}"), 403, apierr.Denied)
		}
		f.Want(f.Do("POST", "/api/v1/acme/renew", "{}"), 403, apierr.Denied)
		if cluster.heard != nil {
			t.Errorf("the cluster received %v from the public port, want no call", cluster.heard)
		}
	})
}

// A node must refuse cluster commands from a former administrator, even if it lags and hasn't seen the revocation yet.
func TestClusterCallsUseLatestPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		calls := []string{"secret/drop", "remove", "leave"}
		bodies := []string{`{}`, `{"node":"n"}`, `{}`}
		f := apitest.WithAccess(t, 1+len(calls), nil)
		f.User("root")
		f.User("chief", "admin:**")
		chief, cluster := f.As("chief"), &recordingCluster{}

		for i, call := range calls {
			n := f.Nodes[i+1]
			n.Cluster = cluster
			n.Renew()
			if f.Want(f.DoOn(n, "POST", "/api/v1/cluster/"+call, bodies[i], chief), 200, ""); cluster.heard == nil {
				t.Errorf("the administrator's %s call wasn't passed to the cluster although it returned 200", call)
			}
			cluster.heard = nil
			n.Log.Lag()
		}

		f.Propose(fsm.DeleteGrant{Grant: fsm.Grant{Subject: "chief", Right: "admin", Pattern: "**"}})
		for i, call := range calls {
			if got := f.DoOn(f.Nodes[i+1], "POST", "/api/v1/cluster/"+call, bodies[i], chief); got.StatusCode != 401 ||
				cluster.heard != nil {
				t.Errorf("%s by a former administrator = %d %s, and the cluster received %v, want 401 and no call",
					call, got.StatusCode, got.Content, cluster.heard)
			}
		}
	})
}

// An admin request without the end of its body times out like any other request.
func TestUnfinishedAdminRequestTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for _, text := range []string{
			"POST /api/v1/access/disable HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n",
			"GET /api/v1/ca HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
		} {
			conn, err := f.Net.Dial(f.Context(), f.Nodes[0].Address())
			f.Must(conn, err)
			defer func() { _ = conn.Close() }()
			_, err = io.WriteString(conn, text)
			f.Must(nil, err)
			f.Must(nil, conn.SetReadDeadline(time.Now().Add(request.BodyIdle+time.Second)))
			if _, err := io.Copy(io.Discard, conn); err != nil {
				t.Errorf("reading after the unfinished request %.20q = %v, want the server to close the connection", text, err)
			}
		}
	})
}

func TestControlSocketRejectsInvalidRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		cluster := &recordingCluster{}
		f.Nodes[0].Cluster = cluster
		f.Nodes[0].Renew()
		socket := f.Serve(api.NewServer(f.Nodes[0].API.Control(), nil), f.Listen())
		for _, body := range []string{"", "hello", "[]", `{"tokn":"x"}`, `{"token":5}`} {
			f.Want(f.DoOn(socket, "POST", "/api/v1/cluster/join", body), 400, "INVALID")
		}
		f.Want(f.DoOn(socket, "POST", "/api/v1/cluster/join", `{"token":"`+strings.Repeat("x", 512<<10)+`"}`), 413,
			apierr.Unsupported)
		if cluster.heard != nil {
			t.Errorf("the cluster received %v from an invalid request, want no call", cluster.heard)
		}
	})
}

// An admin call may take longer than the idle timeout, for example to copy blobs before a node leaves.
func TestAdminCallsMayOutlastTheIdleTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		c := serveControlSocket(f, &recordingCluster{takes: 6 * request.BodyIdle})
		if err := client.LeaveCluster.Run(t.Context(), c, client.LeaveRequest{}); err != nil {
			t.Errorf("a call that takes longer than the idle timeout failed: %v, want success", err)
		}
	})
}
