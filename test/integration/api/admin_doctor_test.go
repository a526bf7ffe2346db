package api

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"pier/api"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// The doctor always reports its findings in the same order.
func TestFindingsAreInOrder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		for _, name := range []string{"c", "f", "a", "e", "b", "d"} {
			p := f.DeadProvider()
			p.Name = name
			f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: p}), 200, "")
		}

		var all []client.Finding
		f.Must(nil, json.Unmarshal(f.Do("GET", "/api/v1/doctor", nil, f.As("root")).Content, &all))

		var said []string
		for _, x := range all {
			if x.Check.Kind() == "provider" {
				said = append(said, string(x.Check))
			}
		}
		if len(said) != 6 || !slices.IsSorted(said) {
			t.Errorf("provider checks = %q, want 6 in sorted order", said)
		}
	})
}

// The doctor collects every node's findings about itself. The node that serves the request adds findings about
// unreachable nodes and about differences between the nodes.
func TestDoctorAsksAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		slow := time.Duration(0)
		f := apitest.WithAccess(t, 3, func(c *api.Config) {
			c.Doctor = func(context.Context) []client.Finding {
				return []client.Finding{client.Fine(client.CheckName("own").With(c.Name), "well")}
			}
			if c.Name == "node-1" {
				c.Access.Now = func() time.Time { return time.Now().Add(-slow) }
			}
		})

		f.User("root")
		f.User("eve")
		check := func(want map[string]string) {
			t.Helper()

			got := f.Doctor()
			for _, x := range []string{
				"node-0 own node-0", "node-1 own node-1", "node-2 own node-2", "node-0 quorum", "node-0 versions",
				"node-0 secret-rotation", "node-1 clock", "node-2 clock",
			} {
				if _, ok := want[x]; !ok {
					want[x] = client.LevelOK
				}
			}

			for x, level := range want {
				if got[x] != level {
					t.Errorf("level of the finding %q = %q, want %q", x, got[x], level)
				}
				delete(got, x)
			}
			if len(got) > 0 {
				t.Errorf("the doctor also reported %v, want no further findings", got)
			}
		}

		check(map[string]string{})

		slow = 10 * time.Second
		check(map[string]string{"node-1 clock": client.LevelWarning})
		slow = time.Hour
		check(map[string]string{"node-1 clock": client.LevelProblem})
		slow = -time.Hour
		check(map[string]string{"node-1 clock": client.LevelProblem})

		slow = 0
		f.Propose(fsm.BootNode{ID: "node-2", Name: "node-2", Epoch: 2, Version: "v2", Nonce: "n"})
		check(map[string]string{"node-0 versions": client.LevelWarning})

		f.Nodes[0].Log.SetAlone(true)
		f.Nodes[2].Down()
		check(map[string]string{
			"node-0 versions": client.LevelWarning, "node-0 quorum": client.LevelProblem, "node-2 reach": client.LevelProblem,
			"node-2 own node-2": "", "node-2 clock": "",
		})

		f.Want(f.Do("GET", "/api/v1/doctor", nil, f.As("eve")), 403, apierr.Denied)
		f.Want(f.Do("GET", "/api/v1/doctor", nil), 401, apierr.Unauthorized)
	})
}

// clusterWithNewcomer is a cluster with a member that has never started.
type clusterWithNewcomer struct{ apitest.NoCluster }

func (clusterWithNewcomer) Status(context.Context) (client.Status, error) {
	return client.Status{Nodes: []client.NodeStatus{
		{ID: "node-0", Name: "node-0"}, {ID: "newcomer", Cluster: "127.0.0.1:7000"},
	}}, nil
}

// The doctor also reports a member that was added but has never started.
func TestDoctorReportsMemberThatNeverStarted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		if got := f.Doctor(); got["newcomer reach"] != "" {
			t.Errorf("findings before the member is added = %v, want none about newcomer", got)
		}
		f.Nodes[0].Cluster = clusterWithNewcomer{}
		f.Nodes[0].Renew()
		if got := f.Doctor(); got["newcomer reach"] != client.LevelWarning || got["node-0 reach"] != "" {
			t.Errorf("findings = %v, want a reachability warning for newcomer and none for node-0", got)
		}
	})
}
