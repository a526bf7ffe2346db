package api

import (
	"context"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestClusterPageShowsRecentTrafficAndLastBackup(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		n.Cluster = threeNodes{}
		n.Config.Doctor = func(context.Context) []client.Finding { return nil }
		n.Renew()

		f.PushImage(n, "team/app", "1", "")
		for range 2 {
			f.Want(f.Do("GET", "/v2/team/app/manifests/1", nil), 200, "")
		}
		f.See(n, "/-/cluster", 200, "", "Pushes: 1", "Pulls: 2", "M95 40v-40", "24 h ago", "100%", "per 15 minutes")

		f.User("root", "admin:**")
		f.See(n, "/-/cluster?check=all", 200, logIn(f, n, "root"), "This cluster has never been backed up")

		backup := fsm.SetSetting{Key: fsm.SettingLastBackup, Value: time.Now().Format(time.RFC3339)}
		f.Must(n.Log.Propose(t.Context(), backup))
		f.See(n, "/-/cluster", 200, logIn(f, n, "root"), "The last backup was made just now")

		time.Sleep(9 * 24 * time.Hour)
		f.See(n, "/-/cluster?check=all", 200, logIn(f, n, "root"),
			"Pushes: 0", "made 9 days ago", "The last complete backup was made at")
	})
}

// counting is a cluster whose nodes haven't confirmed their replicas. Its settings can be changed.
type counting struct {
	threeNodes
	settings client.Replication
}

func (c *counting) Status(ctx context.Context) (client.Status, error) {
	status, err := c.threeNodes.Status(ctx)
	status.ReplicasUnknown = true
	status.Settings = &c.settings
	return status, err
}

func (c *counting) SetReplication(_ context.Context, r client.ReplicationRequest) (client.Replication, error) {
	c.settings = client.Replication{Replicas: *r.Replicas, WriteQuorum: *r.WriteQuorum}
	return c.settings, nil
}

func TestClusterPageShowsAndChangesReplication(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		n.Cluster = &counting{}
		n.Renew()
		f.User("root", "admin:**")
		f.User("alice", "monitor:**")
		root := logIn(f, n, "root")

		f.Want(submit(f, n, "/-/cluster/set", logIn(f, n, "alice"), "replicas=1", "write-quorum=1"), 403, "")
		f.See(n, "/-/cluster", 200, root, "know yet how many node failures", "Every node stores every layer.")

		f.Want(submit(f, n, "/-/cluster/set", root, "replicas=3", "write-quorum=2"), 303, "")
		f.See(n, "/-/cluster", 200, root, "Replicas per layer: 3.", "Write quorum: 2.")
	})
}

func TestClusterPageShowsStateFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		n.Cluster = brokenCluster{nodes: &[]client.NodeStatus{
			{Name: "alder", State: "alive", StateBytes: 731 << 20, Compacting: true},
			{Name: "birch", State: "alive", CompactionFailed: true},
			{Name: "cedar", State: "alive"},
		}}
		n.Renew()

		f.See(n, "/-/cluster", 200, "",
			">731", "alder is compacting", "birch failed to compact", "!cedar is compacting", "!cedar failed")
	})
}
