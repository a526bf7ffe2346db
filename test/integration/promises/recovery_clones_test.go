package promises

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/doctor"
	"pier/cmd/pier/node"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// Three machines are cloned from a template in which Pier has already run once. When they start with --join, they must
// get new node IDs and form one cluster.
func TestClonesOfAnEmptyFounderFormOneCluster(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		template := harness.Start(t, 1).Nodes[0]
		founder := template.ID()
		template.Kill()

		c := harness.Start(t, 3)
		for _, x := range c.Nodes {
			x.Stop()
			x.RestoreDisk(template.SaveDisk())
		}

		for _, x := range c.Nodes {
			x.Start()
		}
		template.Start() // Without --join, the template keeps its identity.
		c.WaitReady()

		img := harness.NewImage("team/app", "1", 1000)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		for _, x := range c.Nodes {
			if template.ID() != founder || x.ID() == founder || x.LiveMembers() != 3 {
				t.Errorf("%s has the ID %s and %d members, want 3 members and a new ID; the template has %s, want %s",
					x.Name, x.ID(), x.LiveMembers(), template.ID(), founder)
			}
		}
	})
}

// A node that has founded its own cluster refuses --join if it would lose data, even data that is only in its Raft log.
func TestFounderWithDataRefusesToJoin(t *testing.T) {
	t.Parallel()

	for name, fill := range map[string]func(ctx context.Context, x *harness.Node) error{
		"image": func(_ context.Context, x *harness.Node) error { return x.Push(harness.NewImage("app", "1", 1000)) },
		"user": func(ctx context.Context, x *harness.Node) error {
			_, err := client.AddUser.Do(ctx, x.Control(), client.UserRequest{Name: "ann", Password: "correct horse"})
			return err
		},
		"policy": func(ctx context.Context, x *harness.Node) error {
			_, err := client.SetPolicy.Do(ctx, x.Control(), client.Policy{Pattern: "**", KeepLast: 1})
			return err
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			var cfg config.Config
			c := harness.StartConfigured(t, 1, func(_ *harness.Node, used *config.Config) { cfg = *used })
			x := c.Nodes[0]
			id := x.ID()
			c.Must(fill(t.Context(), x))

			x.Kill()
			c.Must(removeFile("state.db")(x.Dir))

			cfg.Join = []string{c.Net.Address()}
			options := node.Options{Network: c.Net.Of(x.Name)}
			if n, err := node.New(t.Context(), cfg, options); !errors.Is(err, node.ErrFoundedAlone) {
				if err == nil {
					n.Close()
				}
				t.Fatalf("starting with --join = %v, want ErrFoundedAlone", err)
			}

			x.Start()
			if c.WaitReady(); x.ID() != id {
				t.Error("the node's ID changed after a restart without --join, want it unchanged")
			}
		})
	}
}

// A single-node registry and a clone of its disk run side by side. The clone can join the original with an invite.
func TestCloneJoinsByInvite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 0)
		first, clone := c.StartAlone(), c.StartAlone()
		first.Stop()
		clone.Stop()
		clone.RestoreDisk(first.SaveDisk())
		// The clone starts first, because it notices that it was copied, and would stop if the original were running.
		clone.Start()
		c.WaitReady()
		first.Start()
		c.WaitReady()
		invite, err := client.CreateInvite.Do(t.Context(), first.Control(), client.InviteRequest{})
		c.Must(err)
		c.Must(clone.Join(client.JoinRequest{Token: invite.Token}))
		c.Eventually("the original and the clone form one cluster", func() bool {
			return first.LiveMembers() == 2 && clone.LiveMembers() == 2
		})
	})
}

// doctorWarningsAndProblems returns the warnings and problems that `pier doctor` shows on a node.
func doctorWarningsAndProblems(c *harness.Cluster, x *harness.Node) []client.Finding {
	c.T.Helper()
	all, err := client.Diagnose.Do(c.T.Context(), x.Control(), client.None{})
	c.Must(err)
	return slices.DeleteFunc(all, func(f client.Finding) bool { return f.Level == client.LevelOK })
}

// `pier doctor` advises a removed node to rejoin, and tells an empty node which peers don't answer. It must not advise
// either of them to recover the cluster or to remove other nodes.
func TestDoctorAdvisesNodesThatAreNotMembers(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Follower()

		_, err := client.RemoveNode.Do(t.Context(), c.Leader().Control(), client.RemoveRequest{Node: x.Name})
		c.Must(err)
		time.Sleep(5 * time.Second)
		if all := doctorWarningsAndProblems(c, x); len(all) != 1 || !strings.Contains(all[0].Remedy, "pier cluster rejoin") {
			t.Errorf("findings on a removed node = %+v, want only the advice to rejoin", all)
		}

		for _, y := range c.Nodes {
			y.Stop()
		}
		if len(doctor.Left(x.Dir)) != 1 || doctor.Left(c.Others(x)[0].Dir) != nil {
			t.Error("doctor.Left gave a wrong result, want one finding for the removed node and none for a member")
		}

		x.Wipe()
		x.Start()
		time.Sleep(5 * time.Second)
		if all := doctorWarningsAndProblems(c, x); len(all) != 1 || !strings.Contains(all[0].Remedy, "no answer from") {
			t.Errorf("findings on a node that waits for its peers = %+v, want only one about the unreachable peers", all)
		}

		_, err = client.AddUser.Do(t.Context(), x.Control(), client.UserRequest{Name: "ann", Password: "correct horse"})
		if err == nil || !strings.Contains(err.Error(), "no answer from") {
			t.Errorf("AddUser on a node that waits for its peers = %v, want an error about the unreachable peers", err)
		}

		for _, y := range c.Others(x) {
			y.Start()
		}
		c.WaitReady()
	})
}

func TestDoctorFindsSettingsWithoutEffect(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		lowered := ""
		c := harness.StartConfigured(t, 3, func(x *harness.Node, cfg *config.Config) {
			if x.Name == lowered {
				cfg.MaxVoters, cfg.Replicas = 1, 2
			}
		})

		x := c.Follower()
		lowered = x.Name
		x.Stop()
		x.Start()
		c.WaitReady()
		time.Sleep(5 * time.Second)

		var messages string
		for _, f := range doctorWarningsAndProblems(c, c.Leader()) {
			messages += f.Node + ": " + f.Message + "\n"
		}

		for _, want := range []string{
			"3 nodes vote", "the node was started with --replicas 2", "the setting max-voters is 1",
		} {
			if !strings.Contains(messages, x.Name+": "+want) {
				t.Errorf("the doctor's findings lack %q:\n%s", want, messages)
			}
		}
	})
}
