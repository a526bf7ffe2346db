package promises

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestSetReplicasOnline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "", "")
		images := push(c, 5, 1000)
		settle(c)

		c.Must(set(c, client.ReplicationRequest{Replicas: new(3)}))
		settle(c)
		wantReplicas(c, images, 3)

		restart(c, "", c.Nodes...)
		if s := settle(c); s.Replicas != 3 {
			t.Errorf("replicas after a restart with the old flags = %d, want still 3", s.Replicas)
		}

		restart(c, "--replicas=1", c.Nodes...)
		time.Sleep(time.Second)
		settle(c)
		wantReplicas(c, images, 1)

		restart(c, "--replicas=0", c.Nodes...)
		c.Whole(images...)
	})
}

func TestNodesUseTheClustersSettings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "--replicas=2", "--replicas=2", "")
		settle(c)
		restart(c, "--replicas=1", c.Nodes[0])

		images := push(c, 5, 1000)
		settle(c)
		wantReplicas(c, images, 2)

		wantFinding(c, "started with --replicas 1, but uses the cluster's value, 2")
		if c.Nodes[0].Logged("contradicts") != 1 || c.Nodes[2].Logged("contradicts") != 0 {
			t.Error("only the node with the contradicting flag should log it, and only once")
		}
	})
}

func TestSettingsThatCantWorkAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		kill(c.Nodes[2])

		for reason, request := range map[string]client.ReplicationRequest{
			"or both":            {},
			"0 or more":          {Replicas: new(-1)},
			"must not exceed":    {Replicas: new(1), WriteQuorum: new(2), Force: true},
			"needs 4 nodes":      {Replicas: new(4)},
			"n3 does not answer": {WriteQuorum: new(3)},
		} {
			wantRefusal(t, set(c, request), reason)
		}

		c.Must(set(c, client.ReplicationRequest{Replicas: new(4), Force: true}))
		if s := status(c, c.Nodes[0]); *s.Settings != (client.Replication{Replicas: 4}) || s.MissingNodes != 1 {
			t.Errorf("status after forcing 4 replicas = %+v, want that setting and one missing node", s)
		}
	})
}
