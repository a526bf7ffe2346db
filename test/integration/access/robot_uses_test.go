package access

import (
	"net/http"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
)

func TestLastUseOfARobot(t *testing.T) {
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
			t.Error("a new robot has been used")
		}

		version := listing.State().AccessVersion()
		use(busy)
		g.Within(time.Minute, "another node knows of the use", func() bool { return !lastUse("busy").IsZero() })
		first := lastUse("busy")

		use(busy)
		time.Sleep(15 * time.Second)
		if !lastUse("busy").Equal(first) || listing.State().AccessVersion() != version {
			t.Error("a repeated use was replicated, or a use has invalidated the permissions")
		}

		// Neither a stored nor an unreported use passes to a new robot with the same name.
		use(brief)
		for _, name := range []string{"busy", "brief"} {
			g.Must(client.RemovePrincipal.Run(t.Context(), listing.Control(), client.RemovalRequest{Name: name}))
			g.robot(name, "pull:team/**")
		}

		use(g.robot("last", "pull:team/**"))
		serving.Stop()

		if !lastUse("busy").IsZero() || !lastUse("brief").IsZero() {
			t.Error("a new robot has inherited a use")
		}
		if lastUse("last").IsZero() {
			t.Error("the node has stopped without reporting a use")
		}
	})
}
