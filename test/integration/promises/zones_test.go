package promises

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestNodesKnowEachOthersSettings(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "--zone=a", "--zone=b --capacity=5GiB", "--capacity=0 --voter=false")
		c.Must(c.Nodes[0].Cluster().ReadIndex(t.Context()))
		for _, n := range c.Nodes[0].Cluster().Nodes() {
			right := map[string]bool{
				"n1": n.Zone == "a" && n.Capacity > 1<<20 && !n.NonVoter && n.Votes && n.Up,
				"n2": n.Zone == "b" && n.Capacity == 5<<30 && !n.NonVoter && n.Votes && n.Up,
				"n3": n.Zone == "" && n.Capacity == 0 && n.NonVoter && n.Up,
			}
			if !right[n.Name] {
				t.Errorf("n1's view of a node = %+v, want it to be up, with the zone, capacity and vote from its flags", n)
			}
		}
	})
}

// wantWarnings waits until the findings of `pier doctor` about placement are exactly the wanted checks.
func wantWarnings(c *harness.Cluster, want ...string) {
	c.T.Helper()
	c.Eventually(fmt.Sprint("doctor finds ", want), func() bool {
		found, err := client.Diagnose.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
		var got []string
		for _, f := range found {
			if slices.Contains([]client.CheckName{"zone", "zones", "zone-capacity", "capacity", "replicas"}, f.Check) {
				got = append(got, string(f.Check))
			}
		}
		slices.Sort(got)
		return err == nil && slices.Equal(got, want)
	})
}

func TestStatusMetricsAndDoctorReportZones(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=3 --capacity=10MB",
			"--zone=c", "--zone=b", "--zone=a", "--zone=office --capacity=0 --voter=false")
		cache := c.Nodes[3]
		wantWarnings(c)
		cache.Kill()
		s := status(c, c.Nodes[0])
		zone := client.ZoneStatus{Name: "a", Nodes: 1, Capacity: 10e6, PushesSurvive: true, PullsSurvive: true}
		zone.LayersSurvive = true
		if !s.TakesPushes || s.CanFail != 1 || s.LayersCanFail != 2 || s.Room <= 0 || s.Zones[0] != zone ||
			s.Nodes[0].Name != "n3" || !s.Nodes[3].NeverVotes {
			t.Errorf("status with the cache node down = %+v, want CanFail 1, LayersCanFail 2, free space, "+
				"and first the zone %+v", s, zone)
		}
		metrics, _, err := c.Nodes[0].Want(http.StatusOK, "GET", "/metrics", nil)
		c.Must(err)
		for _, line := range []string{
			`pier_zone_info{zone="c"} 1`, "pier_capacity_bytes 1e+07", `pier_tolerated_node_failures{operation="pull"} 1`,
			`pier_tolerated_node_failures{operation="stale-pull"} 2`,
			`pier_zone_failure_tolerated{operation="push",zone="b"} 1`, "pier_cache_bytes 0",
		} {
			if !strings.Contains(string(metrics), line+"\n") {
				t.Errorf("the metrics lack the line %s", line)
			}
		}
		page, _, err := c.Nodes[0].Want(http.StatusOK, "GET", "/-/cluster", nil)
		c.Must(err)
		for _, text := range []string{
			"If this zone fails, pushes and pulls keep working.", "non-voter", "Pulls tolerate the loss of 1 of 4",
		} {
			if !strings.Contains(string(page), text) {
				t.Errorf("the Cluster page lacks %q", text)
			}
		}

		restart := func(x *harness.Node, flags string) {
			x.Stop()
			x.Flags = flags
			x.Start()
			c.WaitReady()
		}
		restart(cache, "--replicas=3 --capacity=0 --voter=false")
		restart(c.Nodes[2], "--replicas=3 --zone=b --capacity=1EiB")
		wantWarnings(c, "capacity", "zone", "zones")
		setReplicas := func(replicas int) {
			request := client.ReplicationRequest{Replicas: &replicas, Force: true}
			c.Must(client.SetReplication.Run(t.Context(), c.Nodes[0].Control(), request))
		}
		restart(c.Nodes[0], "--zone=c --capacity=1MB")
		setReplicas(2)
		wantWarnings(c, "capacity", "zone", "zone-capacity", "zones")
		restart(c.Nodes[0], "--zone=c")
		setReplicas(4)
		if s := status(c, c.Nodes[0]); !s.TakesPushes || s.Replicas != 3 || s.MissingNodes != 1 {
			t.Errorf("status with too few nodes = %+v, want pushes accepted, 3 replicas and 1 missing node", s)
		}
		wantWarnings(c, "capacity", "replicas", "zone", "zones")
	})
}

// imageAtRisk returns an image whose layer would have its first two replicas on the two given nodes of one zone, if
// placement ignored zones.
func imageAtRisk(zone []*harness.Node) harness.Image {
	const size = 1 << 20
	nodes, origin, next := zone[0].Cluster().Nodes(), zone[0].Cluster().ID(), zone[1].Cluster().ID()
	for i := range nodes {
		nodes[i].Zone = ""
	}
	unzoned := placement.New(nodes, placement.Settings{Replicas: 3})
	for i := 0; ; i++ {
		img := harness.NewImage("team/app", fmt.Sprint(zone[0].Name, "-", i), size)
		for d, data := range img.Blobs {
			ahead, _ := unzoned.Sources(next, model.Blob{Digest: d, Origin: origin})
			secondInChain := slices.Equal(ahead, []model.NodeID{origin})
			if len(data) == size && unzoned.Holds(origin, d) && secondInChain {
				return img
			}
		}
	}
}

// An acknowledged push survives the loss of any zone, disks included.
func TestPushSurvivesTheLossOfItsZone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		// The other zones are slow, so that replicas within zone a would be complete first.
		const slow = " --replication-rate=300kB"
		c := harness.StartWithFlags(t, "--replicas=3",
			"--zone=a", "--zone=a", "--zone=b"+slow, "--zone=b"+slow, "--zone=c"+slow, "--zone=c"+slow)
		var pushed []harness.Image
		for zone := range slices.Chunk(c.Nodes, 2) {
			others := slices.DeleteFunc(slices.Clone(c.Nodes), func(x *harness.Node) bool { return slices.Contains(zone, x) })
			c.Must(zone[0].Cluster().ReadIndex(t.Context())) // Catch up, so that the node knows the capacities of all nodes.
			img := imageAtRisk(zone)
			c.Must(zone[0].PushPatiently(img))
			// Check the disks, because a pull could succeed with bytes that are still in a receiver's buffer.
			for d := range img.Blobs {
				if !slices.ContainsFunc(others, func(x *harness.Node) bool { return x.Holds(d) }) {
					t.Fatalf("after the push, only the zone of %s has the blob %s, want a replica in another zone", zone[0].Name, d)
				}
			}
			var killed sync.WaitGroup
			for _, x := range zone {
				killed.Go(x.Kill)
			}
			killed.Wait()
			pushed = append(pushed, img)
			for _, img := range pushed {
				c.Eventually("another zone serves "+img.Tag, func() bool { return others[0].Pull(img) == nil })
			}
			for _, x := range zone {
				x.Wipe()
				x.Start()
			}
			c.WaitReady()
			c.Within(time.Minute, "the zone is replaced", func() bool {
				s := status(c, c.Nodes[0])
				return s.Healthy && len(s.Nodes) == 6 && s.Copying == nil && s.CanFail == 2
			})

			// Except in the long tier, test only the loss of the first zone. It is the hardest case, because its nodes replicate
			// faster than the others.
			if !tier.IsLong() {
				break
			}
		}
	})
}

// While one zone is down, its vote moves to a zone with two nodes, which then has a majority. The vote moves back when
// the zone returns, so a push must not rely on the zone with the majority.
func TestPushWaitsForASecondZoneAfterAVoteHasMoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=3",
			"--zone=a", "--zone=a", "--zone=b", "--zone=c --replication-rate=300kB")
		zoneA, b, slow := c.Nodes[:2], c.Nodes[2], c.Nodes[3]

		votes := func(x *harness.Node) bool {
			isVoter := func(n model.Node) bool { return n.Name == x.Name && n.Votes }
			return slices.ContainsFunc(zoneA[0].Cluster().Nodes(), isVoter)
		}
		c.Within(time.Minute, "each zone has one vote", func() bool {
			return votes(b) && votes(slow) && votes(zoneA[0]) != votes(zoneA[1])
		})

		b.Kill()
		c.Within(time.Minute, "zone a has two of three votes", func() bool {
			return votes(zoneA[0]) && votes(zoneA[1]) && !votes(b)
		})

		img := harness.NewImage("team/app", "1", 1<<20)
		c.Must(zoneA[0].PushPatiently(img))
		for d := range img.Blobs {
			if !slow.Holds(d) {
				t.Errorf("after the push, only zone a has the blob %s, want a replica in zone c", d)
			}
		}

		b.Start()
		c.WaitReady()
	})
}
