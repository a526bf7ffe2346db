package api

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
)

// doctor returns what the first node finds about all nodes, as a map from "NODE CHECK" to the level.
func (f *fixture) doctor() map[string]string {
	f.Helper()
	got := f.want(f.do("GET", "/api/v1/doctor", nil, "Authorization: "+basic(f, "root")), 200, "")
	var all []client.Finding
	f.must(nil, json.Unmarshal(got.body, &all))
	out := map[string]string{}
	for _, x := range all {
		if out[x.Node+" "+x.Check] != "" || x.Message == "" || (x.Level == client.LevelOK) != (x.Remedy == "") {
			f.Errorf("%+v", x)
		}
		out[x.Node+" "+x.Check] = x.Level
	}
	return out
}

// Findings always have the same order.
func TestFindingsAreInOrder(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	for _, name := range []string{"c", "f", "a", "e", "b", "d"} {
		p := deadProvider(t)
		p.Name = name
		f.want(f.admin("/access/provider/add", client.ProviderRequest{Provider: p}), 200, "")
	}
	var all []client.Finding
	f.must(nil, json.Unmarshal(f.do("GET", "/api/v1/doctor", nil, "Authorization: "+basic(f, "root")).body, &all))
	var said []string
	for _, x := range all {
		if strings.HasPrefix(x.Check, "provider ") {
			said = append(said, x.Check)
		}
	}
	if len(said) != 6 || !slices.IsSorted(said) {
		t.Errorf("%q", said)
	}
}

// Each node checks itself. The node that was asked also reports unreachable nodes and differences between the nodes.
func TestDoctorAsksAllNodes(t *testing.T) {
	slow := time.Duration(0)
	f := withAccess(t, 3, func(c *Config) {
		c.Doctor = func(context.Context) []client.Finding { return []client.Finding{client.Fine("own "+c.Name, "well")} }
		if c.Name == "node-1" {
			c.Access.Now = func() time.Time { return time.Now().Add(-slow) }
		}
	})
	f.user("root")
	f.user("eve")
	check := func(want map[string]string) {
		t.Helper()
		got := f.doctor()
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
				t.Errorf("%s is %q, not %q", x, got[x], level)
			}
			delete(got, x)
		}
		if len(got) > 0 {
			t.Errorf("unexpected findings: %v", got)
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
	f.must(f.nodes[0].log.Propose(t.Context(),
		fsm.BootNode{ID: "node-2", Name: "node-2", Epoch: 2, Version: "v2", Nonce: "n"}))
	check(map[string]string{"node-0 versions": client.LevelWarning})
	f.nodes[0].log.set(func(l *nodeLog) { l.alone = true })
	f.nodes[2].down()
	check(map[string]string{
		"node-0 versions": client.LevelWarning, "node-0 quorum": client.LevelProblem, "node-2 reach": client.LevelProblem,
		"node-2 own node-2": "", "node-2 clock": "",
	})
	f.want(f.do("GET", "/api/v1/doctor", nil, "Authorization: "+basic(f, "eve")), 403, apierr.Denied)
	f.want(f.do("GET", "/api/v1/doctor", nil), 401, apierr.Unauthorized)
}

// expecting is a cluster with a member that has never started.
type expecting struct{ noCluster }

func (expecting) Status(context.Context) (client.Status, error) {
	return client.Status{Nodes: []client.NodeStatus{
		{ID: "node-0", Name: "node-0"}, {ID: "newcomer", Cluster: "127.0.0.1:7000"},
	}}, nil
}

// The doctor also reports a member that was added but has never started.
func TestDoctorReportsMemberThatNeverStarted(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	if got := f.doctor(); got["newcomer reach"] != "" {
		t.Errorf("before: %v", got)
	}
	f.nodes[0].cluster = expecting{}
	f.renew(f.nodes[0], f.nodes[0].blobs, f.nodes[0].log)
	if got := f.doctor(); got["newcomer reach"] != client.LevelWarning || got["node-0 reach"] != "" {
		t.Errorf("%v", got)
	}
}
