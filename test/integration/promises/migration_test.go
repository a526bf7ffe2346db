package promises

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// startOldCluster starts nodes that claim to run a version before the previous one. test/e2e/upgrade opens real data.
func startOldCluster(t *testing.T, size int) *harness.Cluster {
	return harness.StartConfigured(t, size, func(x *harness.Node, _ *config.Config) {
		x.Level = cmp.Or(x.Level, fsm.MinLevel-1)
	})
}

// wantWaitingFor checks that a node refuses changes, and that its errors, its status, doctor and probe all say so.
func wantWaitingFor(c *harness.Cluster, x, old *harness.Node) {
	c.T.Helper()
	ctx, reason := c.T.Context(), "until node "+old.Name+" has started with this version"

	policyErr := client.SetPolicy.Run(ctx, x.Control(), client.Policy{Pattern: "**", KeepLast: 1})
	for _, err := range []error{policyErr, x.Push(harness.NewImage("app", "1", 10))} {
		if !strings.Contains(fmt.Sprint(err), reason) {
			c.T.Errorf("a change before the migration = %v, want an error with %q", err, reason)
		}
	}

	status, err := client.GetStatus.Do(ctx, x.Control(), client.None{})
	if err != nil || status.Healthy || status.TakesPushes || !strings.Contains(fmt.Sprint(status.Problems), reason) {
		c.T.Errorf("the status = %+v, %v, want an unhealthy cluster that takes no pushes %s", status, err, reason)
	}

	findings, err := client.Diagnose.Do(ctx, x.Control(), client.None{})
	if said := fmt.Sprint(findings); err != nil || !strings.Contains(said, reason) || strings.Contains(said, "too few") {
		c.T.Errorf("the doctor's findings = %s, %v, want %q as the only reason why pushes fail", said, err, reason)
	}

	for path, want := range map[string]int{"/readyz": http.StatusOK, "/readyz?for=push": http.StatusServiceUnavailable} {
		_, _, err := x.Want(want, http.MethodGet, path, nil)
		c.Must(err)
	}
}

// wantMigrated checks that the features of the previous release work, and that the cluster can still return to it.
func wantMigrated(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()

	c.Must(x.Push(harness.NewImage("app", "1", 10)))
	c.Must(client.SetPolicy.Run(c.T.Context(), x.Control(), client.Policy{Pattern: "**", KeepUntagged: "30d"}))
	wantLevel(c, "after the migration", fsm.MinLevel)

	status, err := client.GetStatus.Do(c.T.Context(), x.Control(), client.None{})
	if err != nil || status.Upgrade == nil || status.Upgrade.HoursLeft < 7*24 || x.State().LacksMirrorQuotas() {
		c.T.Errorf("the upgrade = %+v, %v, want all migrations done, and seven days for a rollback", status.Upgrade, err)
	}
}

func TestOldDataIsMigratedWhenItsLastNodeStarts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startOldCluster(t, 3)

		restartWithLevel(c, fsm.Level, c.Nodes[:2]...)
		wantWaitingFor(c, c.Nodes[0], c.Nodes[2])

		restartWithLevel(c, fsm.Level, c.Nodes[2])
		wantMigrated(c, c.Nodes[0])
	})
}

func TestOldDataIsMigratedWhenItsDeadNodeIsRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startOldCluster(t, 3)
		x, dead := c.Nodes[0], c.Nodes[2]

		restartWithLevel(c, fsm.Level, c.Nodes[:2]...)
		dead.Kill()
		c.Must(client.RemoveNode.Run(t.Context(), x.Control(), client.RemoveRequest{Node: dead.Name, Force: true}))

		time.Sleep(2 * time.Second)
		wantMigrated(c, x)
	})
}

// A cluster of the previous release may not have been finalized yet. Its other nodes can follow the migration.
func TestFirstUpgradedNodeMigratesAnUnfinalizedCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startOldCluster(t, 3)

		// These nodes have recorded the previous release, as if that had left the migration to its seven days.
		nodes, err := c.Nodes[0].State().Nodes()
		c.Must(err)
		for _, n := range nodes {
			boot := fsm.BootNode{ID: n.ID, Name: n.Name, Epoch: n.Epoch, Nonce: n.Nonce, Capacity: n.Capacity}
			boot.Level = previousLevel
			_, err := c.Nodes[0].Log().Propose(t.Context(), boot)
			c.Must(err)
		}

		restartWithLevel(c, fsm.Level, c.Nodes[0])
		wantMigrated(c, c.Nodes[0])
	})
}

// Advice to add a user would fail, and advice to open the registry would do harm.
func TestClosedRegistryWithoutAUserNamesThePendingMigration(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 1, func(x *harness.Node, cfg *config.Config) {
			x.Level = fsm.MinLevel - 1
			cfg.Access.PublicURL = "https://registry.example"
		})

		body, _, err := c.Nodes[0].Want(http.StatusUnauthorized, http.MethodGet, "/v2/", nil)
		if err != nil || !strings.Contains(string(body), "hasn't been migrated yet") {
			t.Errorf("the refusal = %s, %v, want it to name the migration", body, err)
		}
	})
}

// An empty list would say that the repository has no untagged images.
func TestUntaggedImagesAreNotListedBeforeTheMigration(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		state := startOldCluster(t, 1).Nodes[0].State()

		if _, _, err := state.UntaggedByTime("app", "", 10); !errors.Is(err, model.ErrNeedsUpgrade) {
			t.Errorf("listing the untagged images = %v, want %v", err, model.ErrNeedsUpgrade)
		}
	})
}

// The first node of a new cluster is ready a moment before the last one has recorded its start.
func TestChangeWaitsForAnImminentMigration(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startOldCluster(t, 1)
		x := c.Nodes[0]
		propose := func(cmd fsm.Command) {
			_, err := x.Log().Propose(t.Context(), cmd)
			c.Must(err)
		}

		nodes, err := x.State().Nodes()
		c.Must(err)
		propose(fsm.BootNode{ID: nodes[0].ID, Epoch: nodes[0].Epoch, Nonce: nodes[0].Nonce, Level: fsm.Level})

		time.AfterFunc(time.Second, func() { propose(fsm.Finalize{To: fsm.MinLevel}) })
		c.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: "**", KeepLast: 1}))
	})
}
