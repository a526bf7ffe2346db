package promises

import (
	"net/http"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestLastUseOfARobotIsReplicatedAndNotInherited(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		serving, listing := g.Follower(), g.Leader()

		use := func(robot *testUser) {
			g.Eventually("the robot can log in", func() bool {
				_, _, err := serving.As(robot.basic()).Want(http.StatusOK, "GET", "/v2/", nil)
				return err == nil
			})
		}
		lastUse := func(name string) time.Time {
			all, err := client.ListAccess.Do(t.Context(), listing.Control(), client.None{})
			g.Must(err)

			for _, account := range all.Principals {
				if account.Name == name {
					return account.LastUsed
				}
			}
			return time.Time{}
		}

		busy := g.robot("busy", "pull:team/**")
		brief := g.robot("brief", "pull:team/**")
		if !lastUse("busy").IsZero() {
			t.Error("a robot that has never logged in has a last-used time")
		}

		version := listing.State().AccessVersion()
		use(busy)
		g.Within(time.Minute, "another node shows the robot's last-used time", func() bool {
			return !lastUse("busy").IsZero()
		})
		first := lastUse("busy")

		use(busy)
		time.Sleep(15 * time.Second)
		if !lastUse("busy").Equal(first) || listing.State().AccessVersion() != version {
			t.Error("the last-used time or the access version changed, want both unchanged by a repeated login")
		}

		// A new robot doesn't inherit the last-used time of a removed one with the same name, whether or not that time has
		// been replicated yet.
		use(brief)
		for _, name := range []string{"busy", "brief"} {
			g.Must(client.RemovePrincipal.Run(t.Context(), listing.Control(), client.RemovalRequest{Name: name}))
			g.robot(name, "pull:team/**")
		}

		use(g.robot("last", "pull:team/**"))
		serving.Stop()

		if !lastUse("busy").IsZero() || !lastUse("brief").IsZero() {
			t.Error("a new robot has inherited the last-used time of a removed robot")
		}
		if lastUse("last").IsZero() {
			t.Error("the node stopped without replicating a robot's last-used time")
		}
	})
}
