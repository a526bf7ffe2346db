package promises

import (
	"net/http"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/repair"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func wantProbe(c *harness.Cluster, x *harness.Node, path string, status int) {
	c.T.Helper()

	_, _, err := x.Want(status, http.MethodGet, path, nil)
	c.Must(err)
}

// awaitCaughtUp waits until all nodes pass the restart probe.
func awaitCaughtUp(c *harness.Cluster) {
	c.T.Helper()

	for _, x := range c.Nodes {
		c.Eventually(x.Name+" catches up", func() bool {
			_, _, err := x.Want(http.StatusOK, http.MethodGet, "/readyz?for=restart", nil)
			return err == nil
		})
	}
}

// wantPullProbes checks the two probes that decide which nodes get pulls.
func wantPullProbes(c *harness.Cluster, x *harness.Node, status int) {
	c.T.Helper()

	wantProbe(c, x, "/readyz", status)
	wantProbe(c, x, "/readyz?for=restart", status)
}

// wantOnlyPulls checks that a halted node serves the latest image, attracts no pushes, isn't the leader, and reports no
// damage.
func wantOnlyPulls(t *testing.T, c *harness.Cluster, x *harness.Node, img harness.Image) {
	t.Helper()

	c.Must(x.PullDigests(img))
	c.Must(x.Pull(img))
	wantProbe(c, x, "/readyz?for=push", http.StatusServiceUnavailable)

	if role := x.Cluster().Role(); role == "leader" || damageReports(x) > 0 {
		t.Errorf("%s is a %s with %d reports of damage, want a follower without any", x.Name, role, damageReports(x))
	}
}

func TestCommandThatPanicsOnTheLeaderHaltsOnlyThatNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		halted, other := c.Leader(), c.Follower()

		halted.SetBug(true)
		other.TriggerBug()
		later := harness.NewImage("app", "later", 100)
		c.Must(other.PushPatiently(later))

		wantErrorWith(t, "push", halted.Push(harness.NewImage("app", "refused", 100)), "halted-node.md")
		wantOnlyPulls(t, c, halted, later)
		wantStatusProblem(c, other, halted.Name+" can't apply a log entry")
		wantStateFinding(c, halted, client.LevelProblem)

		reasons, err := other.Cluster().CheckStop(t.Context(), []model.NodeID{other.Cluster().ID()})
		if err != nil || len(reasons) == 0 {
			t.Errorf("CheckStop = %q, %v; want a refusal while a node is halted", reasons, err)
		}

		// After a restart, the node halts again at the log entry that panics. Once the bug is fixed, it applies that entry.
		halted.Stop()
		halted.Start()
		c.Eventually("the node halts again", func() bool { return halted.State().Halted() != nil })
		wantOnlyPulls(t, c, halted, pushed[0])

		halted.Stop()
		halted.SetBug(false)
		halted.Start()
		c.Whole(append(pushed, later)...)
	})
}

func TestHaltedNodeFailsItsProbesWhileAnotherNodeIsReady(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, _ := startPopulated(t, 3)
		awaitCaughtUp(c)
		halted := c.Follower()
		others := c.Others(halted)

		halted.SetBug(true)
		c.Leader().TriggerBug()
		time.Sleep(10 * time.Second)
		wantPullProbes(c, halted, http.StatusServiceUnavailable)

		halted.Stop()
		halted.Start()
		time.Sleep(70 * time.Second)
		wantPullProbes(c, halted, http.StatusServiceUnavailable)

		others[0].Kill()
		time.Sleep(10 * time.Second)
		wantPullProbes(c, halted, http.StatusServiceUnavailable)
		wantPullProbes(c, others[1], http.StatusOK)

		// The last intact node responds after its restart, but isn't ready without a majority.
		others[1].Stop()
		others[1].Start()
		time.Sleep(10 * time.Second)
		wantPullProbes(c, halted, http.StatusOK)

		halted.Stop()
		others[0].Start()
		c.WaitReady()
	})
}

func TestClusterRecoversFromACommandThatPanicsEverywhere(t *testing.T) {
	tier.Full(t)

	for name, size := range map[string]int{"one node": 1, "three nodes": 3} {
		bubble.Run(t, name, func(t *testing.T) {
			c, _ := startPopulated(t, size)
			awaitCaughtUp(c)
			leader := c.Leader()
			for _, x := range c.Nodes {
				x.SetBug(true)
			}

			last := harness.NewImage("app", "last", 100)
			c.Must(leader.Push(last))
			leader.TriggerBug()
			time.Sleep(time.Minute)

			for _, x := range c.Nodes {
				wantOnlyPulls(t, c, x, last)
				wantPullProbes(c, x, http.StatusOK)
			}
			wantErrorWith(t, "push", leader.Push(harness.NewImage("app", "refused", 100)), "halted-node.md")

			for _, x := range c.Nodes {
				x.Stop()
			}
			recoverNode(c, leader)
			leader.Start()
			for _, x := range c.Others(leader) {
				c.Must(repair.Rejoin(x.Dir))
				x.Start()
			}

			c.WaitReady()
			c.Whole(last)
		})
	}
}

func TestQueryThatPanicsDoesNotHaltTheNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		query := func(x *harness.Node) {
			err := x.State().CheckContext(t.Context(), func(_, _ int64) { panic("a planted bug") })
			wantErrorWith(t, "query", err, "a planted bug")
		}

		for _, x := range c.Nodes {
			query(x)
		}
		time.Sleep(time.Minute)
		for _, x := range c.Nodes {
			c.Must(x.Push(harness.NewImage("app", "later", 100)))
		}

		// A query that panics makes the node check its state file. Damage one node's file, and expect a repair long before
		// the hourly check.
		x := c.Follower()
		damagePolicy(c, x)
		query(x)
		completeRepair(c, x)
		c.Whole(pushed...)
	})
}
