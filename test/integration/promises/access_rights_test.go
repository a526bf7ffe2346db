package promises

import (
	"encoding/base64"
	"net/http"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// The leader still receives a node's messages, but the node doesn't receive the leader's. So the node doesn't know that
// a permission was revoked, and accepts a push that needs it. The push reaches the log and changes nothing. When the
// node receives messages again, it refuses the push.
func TestLaggingNodeCannotPushWithARevokedPermission(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) {
			cfg.RaftTimeout = 3 * time.Second // after this time, the node forgets its leader and can't send the push
		})

		admin := c.Nodes[0].Control()
		for _, name := range []string{"root", "alice"} {
			_, err := client.AddUser.Do(t.Context(), admin, client.UserRequest{Name: name, Password: name + "'s password"})
			c.Must(err)
		}
		grant := client.Grant{Subject: "alice", Right: "push", Pattern: "team/**"}
		c.Must(client.AddGrant.Run(t.Context(), admin, grant))

		basic := func(name string) string {
			return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+name+"'s password"))
		}

		index := image.Index{}.Build().Body
		put := func(x *harness.Node, tag, name string) (int, string) {
			resp, body, err := x.Do("PUT", "/v2/team/app/manifests/"+tag, index, "Content-Type", oci.TypeOCIIndex,
				"Authorization", basic(name))
			if err != nil {
				t.Errorf("sending the manifest: %v", err)
				return 0, ""
			}
			return resp.StatusCode, string(body)
		}

		leader, deaf := c.Leader(), c.Follower()
		c.Eventually("the follower accepts alice's pushes", func() bool {
			status, _ := put(deaf, "before", "alice")
			return status == http.StatusCreated
		})

		c.Net.CutOneWay(leader.Name, deaf.Name)

		// The command itself waits for the node, until the leader has found a detour.
		version := leader.State().AccessVersion()
		revocation := make(chan error, 1)
		go func() { revocation <- client.RevokeGrant.Run(t.Context(), leader.Control(), grant) }()
		c.Eventually("the leader has revoked the grant", func() bool { return leader.State().AccessVersion() != version })
		revoked := leader.State().AppliedIndex()

		done := make(chan int, 1)
		go func() {
			status, body := put(deaf, "after", "alice")
			t.Logf("the lagging node responds with %d %s", status, body)
			done <- status
		}()
		c.Eventually("the push through the lagging node reaches the log", func() bool {
			return leader.State().AppliedIndex() > revoked
		})

		if status, body := put(leader, "other", "root"); status != http.StatusCreated {
			t.Errorf("root's push through the leader = %d %s, want status 201", status, body)
		}

		c.Net.Heal()
		c.Must(<-revocation)
		if status := <-done; status != http.StatusUnauthorized && status != http.StatusForbidden {
			t.Errorf("status of a push with a revoked permission = %d, want 401 or 403", status)
		}
		if tags, _, err := leader.State().Tags("team/app", "", 10); err != nil || len(tags) != 2 {
			t.Errorf("tags = %v, %v, want only the two that were pushed with permission", tags, err)
		}
	})
}
