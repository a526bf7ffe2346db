package promises

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestReplicaCountChangesWithoutARestart(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "", "")
		images := push(c, 5, 1000)
		awaitReplication(c)

		c.Must(setReplication(c, client.ReplicationRequest{Replicas: new(3)}))
		awaitReplication(c)
		wantReplicas(c, images, 3)

		restart(c, "", c.Nodes...)
		if s := awaitReplication(c); s.Replicas != 3 {
			t.Errorf("replicas after a restart with the old flags = %d, want still 3", s.Replicas)
		}

		restart(c, "--replicas=1", c.Nodes...)
		time.Sleep(time.Second)
		awaitReplication(c)
		wantReplicas(c, images, 1)

		restart(c, "--replicas=0", c.Nodes...)
		c.Whole(images...)
	})
}

func TestNodesUseTheClustersSettings(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "--replicas=2", "--replicas=2", "")
		awaitReplication(c)
		restart(c, "--replicas=1", c.Nodes[0])

		images := push(c, 5, 1000)
		awaitReplication(c)
		wantReplicas(c, images, 2)

		wantFinding(c, "started with --replicas 1, but uses the cluster's value, 2")
		if c.Nodes[0].Logged("contradicts") != 1 || c.Nodes[2].Logged("contradicts") != 0 {
			t.Error("wrong number of log messages about a contradicting --replicas flag, want one on n1 and none on n3")
		}
	})
}

func TestSettingsThatCantWorkAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		killAndAwaitDetection(c.Nodes[2])

		for reason, request := range map[string]client.ReplicationRequest{
			"or both":            {},
			"0 or more":          {Replicas: new(-1)},
			"must not exceed":    {Replicas: new(1), WriteQuorum: new(2), Force: true},
			"needs 4 nodes":      {Replicas: new(4)},
			"n3 does not answer": {WriteQuorum: new(3)},
		} {
			wantRefusal(t, setReplication(c, request), reason)
		}

		c.Must(setReplication(c, client.ReplicationRequest{Replicas: new(4), Force: true}))
		if s := status(c, c.Nodes[0]); *s.Settings != (client.Replication{Replicas: 4}) || s.MissingNodes != 1 {
			t.Errorf("status after forcing 4 replicas = %+v, want that setting and one missing node", s)
		}
	})
}
