package promises

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// change is an admin call on a closedSite.
type change func(ctx context.Context, s closedSite, api *client.Client) error

func changeOf[In, Out any](call client.Call[In, Out], request func(closedSite) In) change {
	return func(ctx context.Context, s closedSite, api *client.Client) error {
		return call.Run(ctx, api, request(s))
	}
}

func fixedChange[In, Out any](call client.Call[In, Out], request In) change {
	return changeOf(call, func(closedSite) In { return request })
}

var (
	removeGuest  = fixedChange(client.RemovePrincipal, client.RemovalRequest{Name: "guest"})
	disableGuest = fixedChange(client.ChangePrincipal, client.PrincipalChange{Name: "guest", Disabled: new(true)})
)

// warningsOf makes a change through a node, and returns the warnings of the response.
func (s closedSite) warningsOf(do change, via *harness.Node) string {
	var warnings []string
	api := s.remote(via, client.Options{Warn: func(text string) { warnings = append(warnings, text) }})

	s.Must(do(s.T.Context(), s, api))
	return strings.Join(warnings, "\n")
}

// servesGuest reports whether a node gives the guest the site's image by digest.
func (s closedSite) servesGuest(x *harness.Node) bool {
	_, _, err := s.as("guest", x).Want(http.StatusOK, http.MethodGet, "/v2/app/manifests/"+s.img.Digest.String(), nil)
	return err == nil
}

func TestRevocationHoldsOnACutOffNodeWhenItReturns(t *testing.T) {
	revocations := map[string]change{
		"remove a robot":  removeGuest,
		"disable a robot": disableGuest,
		"revoke a grant":  fixedChange(client.RevokeGrant, client.Grant{Subject: "guest", Right: "pull", Pattern: "**"}),
		"rename":          fixedChange(client.RenameRepository, client.RepositoryRequest{Repository: "app", To: "private"}),
		"purge": changeOf(client.Purge, func(s closedSite) client.PurgeRequest {
			return client.PurgeRequest{Repository: "app", Digest: s.img.Digest.String()}
		}),
	}

	for name, revoke := range revocations {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "remove a robot" && name != "purge" {
				tier.Full(t)
			}

			s := startClosedSite(t, "", "", "")
			x := s.Follower()
			if name == "purge" {
				x = s.Leader()
			}

			cutOff(s.Cluster, x)
			warnings := s.warningsOf(revoke, s.Others(x)[0])

			if x.Cluster().HoldsLease() || s.servesGuest(x) {
				t.Errorf("%s still has its lease or serves the guest after the call has returned", x.Name)
			}
			if !strings.Contains(warnings, x.Name+" hasn't confirmed the change") {
				t.Errorf("the warnings are %q, want one that names %s", warnings, x.Name)
			}
			s.Net.Heal()
		})
	}
}

// A script that is interrupted during the wait repeats its call, and takes "no such robot" for a success.
func TestRepeatedRevocationWaitsToo(t *testing.T) {
	for name, revoke := range map[string]change{"remove": removeGuest, "disable": disableGuest} {
		bubble.Run(t, name, func(t *testing.T) {
			s := startClosedSite(t, "", "", "")
			leader, x := s.Leader(), s.Follower()
			cutOff(s.Cluster, x)

			impatient, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			if err := revoke(impatient, s, leader.Control()); err == nil || !s.servesGuest(x) {
				t.Fatalf("the first call = %v, want it to be interrupted while %s serves the guest", err, x.Name)
			}

			err := revoke(t.Context(), s, leader.Control())
			if x.Cluster().HoldsLease() {
				t.Errorf("the repeated call has returned %v while %s still has its lease", err, x.Name)
			}
			s.Net.Heal()
		})
	}
}

func TestOnlyRevocationsWaitForALease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		leader, x := s.Leader(), s.Follower()
		cutOff(s.Cluster, x)

		for name, do := range map[string]change{
			"add a robot":    fixedChange(client.AddRobot, client.RobotRequest{Name: "new"}),
			"add a grant":    fixedChange(client.AddGrant, client.Grant{Subject: "guest", Right: "push", Pattern: "app"}),
			"enable a robot": fixedChange(client.ChangePrincipal, client.PrincipalChange{Name: "guest", Disabled: new(false)}),
			"set a policy":   fixedChange(client.SetPolicy, client.Policy{Pattern: "**", KeepLast: 5}),
			"delete":         fixedChange(client.DeleteRepository, client.RepositoryName{Repository: "app"}),
		} {
			if warnings := s.warningsOf(do, leader); !x.Cluster().HoldsLease() || strings.Contains(warnings, x.Name) {
				t.Fatalf("%q has waited for the lease of the cut-off node, or warns %q, want neither", name, warnings)
			}
		}

		s.Net.Heal()
	})
}

func TestRevocationDoesNotWaitForANodeThatHasLongBeenSilent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		leader, dead := s.Leader(), s.Follower()
		dead.Kill()
		outlastLease()

		ctx, cancel := context.WithTimeout(t.Context(), cluster.ElectionTimeout)
		defer cancel()
		s.Must(removeGuest(ctx, s, leader.Control()))

		dead.Start()
		if s.servesGuest(dead) {
			t.Error("a node that has missed a revocation serves the guest after its start")
		}
		s.WaitReady()
	})
}

func TestBatchOfRevocationsWaitsOnceAtItsEnd(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		leader, x := s.Leader(), s.Follower()
		s.addRobot(leader, "other", "pull")
		cutOff(s.Cluster, x)

		var pending bool
		api := s.remote(leader, client.Options{NoteRevocation: func(isPending bool) { pending = isPending }})
		for _, name := range []string{"other", "guest"} {
			s.Must(client.RemovePrincipal.Run(t.Context(), api, client.RemovalRequest{Name: name}))
		}
		if !pending || !s.servesGuest(x) {
			t.Fatalf("the calls of a batch have waited for the cut-off node; pending is %t", pending)
		}

		s.Must(client.AwaitRevocations.Run(t.Context(), api, client.None{}))
		if s.servesGuest(x) {
			t.Error("the cut-off node serves the guest after the end of the batch")
		}

		// A caller who has revoked their own credentials can't come back to wait.
		s.Must(client.RotateRobot.Run(t.Context(), api, client.RotateRequest{Name: "keeper", Grace: "0s"}))
		if pending {
			t.Error("a call that has revoked its own credentials has left the wait to its caller")
		}
		s.Net.Heal()
	})
}

func TestRevocationNamesTheNodesThatItCannotBind(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, func(x *harness.Node, cfg *config.Config) {
			x.Level = cluster.LeaseLevel - 1
			if x.Name == "n3" {
				x.Level = fsm.Level
				cfg.ServeStale = true
			}
			cfg.Voter = x.Name == "n1"
		})
		s := closedSite{Cluster: c, secrets: make(map[string]string)}
		s.addAccounts()
		time.Sleep(5 * time.Second) // Gossip spreads the setting.

		cutOff(c, c.Nodes[1])
		cutOff(c, c.Nodes[2])

		warnings := s.warningsOf(removeGuest, c.Nodes[0])
		for _, want := range []string{
			"n2 until it has caught up, because it runs an earlier version",
			"n3 until it has caught up, because it has the setting serve-stale",
		} {
			if !strings.Contains(warnings, want) {
				t.Errorf("the warnings are %q, want %q among them", warnings, want)
			}
		}
		c.Net.Heal()
	})
}

func TestRemovedNodeServesNothingWhenItsRemovalReturns(t *testing.T) {
	for name, isCutOff := range map[string]bool{"reachable": false, "cut off": true} {
		bubble.Run(t, name, func(t *testing.T) {
			s := startClosedSite(t, "", "", "", "--capacity=0 --voter=false")
			x := s.Nodes[3]

			// A node that can be told of its removal isn't waited for.
			ctx, cancel := context.WithTimeout(t.Context(), cluster.ElectionTimeout)
			defer cancel()
			if isCutOff {
				cutOff(s.Cluster, x)
				ctx = t.Context()
			}

			s.Must(client.RemoveNode.Run(ctx, s.Leader().Control(), client.RemoveRequest{Node: x.Name, Force: true}))
			if s.servesGuest(x) {
				t.Error("a node serves the guest after its removal has returned")
			}

			x.Kill()
			s.Nodes = s.Nodes[:3]
			s.Net.Heal()
			time.Sleep(time.Second)
		})
	}
}
