package promises

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// invite creates a 30-day invite over the network, as the given user or robot.
func (g *securedCluster) invite(by *testUser) (out client.Invite) {
	g.T.Helper()
	_, body, err := g.Nodes[0].As(by.basic()).Do("POST", client.Prefix+client.CreateInvite.Path, []byte(`{"ttl":"30d"}`))
	g.Must(err)
	if g.Must(json.Unmarshal(body, &out)); out.Token == "" {
		g.T.Fatalf("creating an invite as %s returned %s, want a token", by.name, body)
	}
	return out
}

func (g *securedCluster) openInvites() []client.OpenInvite {
	g.T.Helper()
	all, err := client.ListInvites.Do(g.T.Context(), g.Nodes[0].Control(), client.None{})
	g.Must(err)
	return all
}

func TestInvitesAreRevokedWhenTheirCreatorLosesAccess(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		ctx, ctl, newcomer := t.Context(), g.Nodes[0].Control(), g.StartAlone()
		change := func(name string, c client.PrincipalChange) {
			c.Name = name
			g.Must(client.ChangePrincipal.Run(ctx, ctl, c))
		}
		for name, end := range map[string]func(name string){
			"revoked": func(string) {
				g.Must(client.RevokeInvite.Run(ctx, ctl, client.NameRequest{Name: g.openInvites()[0].ID}))
			},
			"removed-and-added": func(name string) {
				g.Must(client.RemovePrincipal.Run(ctx, ctl, client.RemovalRequest{Name: name}))
				g.user(name, "admin:**")
			},
			"disabled-and-enabled": func(name string) {
				change(name, client.PrincipalChange{Disabled: new(true)})
				change(name, client.PrincipalChange{Disabled: new(false)})
			},
			"new-password": func(name string) { change(name, client.PrincipalChange{Password: new("a new password")}) },
			"lost-and-got-admin": func(name string) {
				g.Must(client.RevokeGrant.Run(ctx, ctl, grant(name, "admin:**")))
				g.Must(client.AddGrant.Run(ctx, ctl, grant(name, "admin:**")))
			},
			"group-lost-admin": func(string) { g.Must(client.RevokeGrant.Run(ctx, ctl, grant("group:ops", "admin:**"))) },
			"robot-rotated": func(name string) {
				_, err := client.RotateRobot.Do(ctx, ctl, client.RotateRequest{Name: name})
				g.Must(err)
			},
		} {
			var maker *testUser
			switch name {
			case "robot-rotated":
				maker = g.robot(name, "admin:**")
			case "group-lost-admin":
				maker = g.user(name)
				change(name, client.PrincipalChange{Groups: &[]string{"ops"}})
				g.Must(client.AddGrant.Run(ctx, ctl, grant("group:ops", "admin:**")))
			default:
				maker = g.user(name, "admin:**")
			}
			invite := g.invite(maker)
			if all := g.openInvites(); len(all) != 1 || all[0].By != name {
				t.Fatalf("%s: open invites = %+v, want only the one that this account created", name, all)
			}
			end(name)
			err := newcomer.Join(client.JoinRequest{Token: invite.Token})
			if err == nil || !strings.Contains(err.Error(), "revoked") || len(g.openInvites()) > 0 {
				t.Fatalf("%s: Join = %v, want an error about a revoked invite, and no open invites", name, err)
			}
		}

		// An invite expires no later than the robot that created it, and changes to other users don't revoke it.
		made, err := client.AddRobot.Do(ctx, ctl,
			client.RobotRequest{Name: "brief", TTL: "2h", Grants: []client.Grant{grant("brief", "admin:**")}})
		g.Must(err)
		invite := g.invite(&testUser{name: "brief", secret: made.Secret})
		if left := time.Until(invite.Expires); left > 2*time.Hour {
			t.Errorf("the invite of a robot that expires in 2h lasts %s, want at most 2h", left)
		}
		change("root", client.PrincipalChange{Groups: &[]string{"ops"}})
		g.Must(newcomer.Join(client.JoinRequest{Token: invite.Token}))
	})
}
