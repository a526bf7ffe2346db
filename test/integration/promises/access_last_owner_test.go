package promises

import (
	"slices"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestEveryLossOfTheLastOwnerIsAnnounced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		ctx := t.Context()

		var warnings []string
		api := client.New(client.Options{
			Server: g.Nodes[0].URL(),
			Login:  client.Login{Robot: g.root.name, Token: g.root.secret},
			Dial:   g.DialContext,
			Warn:   func(text string) { warnings = append(warnings, text) },
		})
		wantLoss := func(want bool, namespace string, err error) {
			t.Helper()
			if g.Must(err); slices.Contains(warnings, client.LostOwnerWarning(namespace)) != want {
				t.Errorf("the warnings are %q, want %s to have lost its last owner: %t", warnings, namespace, want)
			}
			warnings = nil
		}

		g.user("ann", "owner:a/**")
		g.user("amy", "owner:a/**")
		g.Must(client.AddRobot.Run(ctx, api, client.RobotRequest{Name: "a-ci", Namespace: "a"}))
		wantLoss(false, "a", client.RemovePrincipal.Run(ctx, api, client.RemovalRequest{Name: "ann"}))
		wantLoss(true, "a", client.RemovePrincipal.Run(ctx, api, client.RemovalRequest{Name: "amy"}))

		g.robot("bot", "owner:b/**")
		wantLoss(true, "b", client.RemovePrincipal.Run(ctx, api, client.RemovalRequest{Name: "bot"}))

		g.user("cat", "owner:c/**")
		wantLoss(true, "c", client.RevokeGrant.Run(ctx, api, grant("cat", "owner:c/**")))

		g.user("dan", "owner:d/**")
		wantLoss(true, "d", client.ChangePrincipal.Run(ctx, api, client.PrincipalChange{Name: "dan", Disabled: new(true)}))

		members := client.MembersRequest{Group: "team", Members: []string{"cat"}}
		g.Must(client.AddMembers.Run(ctx, api, members))
		g.Must(client.AddGrant.Run(ctx, api, grant("group:team", "owner:e/**")))
		wantLoss(true, "e", client.RemoveMembers.Run(ctx, api, members))

		// The namespace a still has a robot, and d and e still have their grants.
		listed, err := client.ListNamespaces.Do(ctx, api, client.None{})
		g.Must(err)

		var names []string
		for _, namespace := range listed {
			names = append(names, namespace.Name)
			if namespace.Owners == nil || len(namespace.ActiveOwners) > 0 {
				t.Errorf("a namespace is listed as %+v, want a list of owners, but no active one", namespace)
			}
		}
		if want := []string{"a", "d", "e"}; !slices.Equal(names, want) {
			t.Errorf("the namespaces are %v, want %v", names, want)
		}
	})
}
