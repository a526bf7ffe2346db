package api

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

// populateNamespace creates one of each kind of resource that can belong to a namespace.
func (f payAndShop) populateNamespace(namespace string) {
	f.Helper()
	name := strings.ReplaceAll(namespace, "/", "-") + "-ci"
	whole := namespace + "/**"

	f.allowLoopback()
	f.addRobot(namespace, name)
	f.Grant(name, "push:"+whole)
	f.post(200, "root", client.AddTrustRule.Path, loopbackRule(name, name))

	hook := loopbackHook(name)
	hook.Namespace = namespace
	f.post(200, "root", client.AddWebhook.Path, hook)

	signer := client.Signer{Name: "qa", Namespace: namespace, Keys: []string{cosign.NewKey().Public()}}
	f.post(200, "root", client.AddSigner.Path, signer)
	policy := client.Policy{Pattern: whole, Namespace: namespace, Signers: []string{"qa"}}
	f.post(200, "root", client.SetPolicy.Path, policy)
}

// listings returns the concatenated responses to the administrator's list calls, so that tests can detect any change.
func (f payAndShop) listings() (all string) {
	for _, path := range []string{"/access", "/access/trust", "/webhooks", "/signers", "/policies", "/namespaces"} {
		all += string(f.Want(f.Do("GET", client.Prefix+path, nil, f.As("root")), 200, "").Content) + "\n"
	}
	return all
}

// interceptedLog calls a function before each command, and refuses the command if that function fails.
type interceptedLog struct {
	propose.Log
	before func() error
}

func (l interceptedLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if err := l.before(); err != nil {
		return nil, err
	}
	return l.Log.Propose(ctx, cmd)
}

func TestAddNamespaceValidatesAndStoresOwnerAndQuota(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		before := f.listings()
		for request, status := range map[client.NamespaceRequest]int{
			{Name: "Web", Owner: "bob"}:                   400,
			{Name: "web"}:                                 400,
			{Name: "web", Owner: "bob", Quota: "lots"}:    400,
			{Name: "web", Owner: "nobody", Quota: "1GiB"}: 404,
			{Name: "pay", Owner: "bob", Quota: "1GiB"}:    409,
		} {
			f.post(status, "root", client.AddNamespace.Path, request)
		}
		if after := f.listings(); after != before {
			t.Errorf("refused requests changed the listings to %s, want %s", after, before)
		}

		request := client.NamespaceRequest{Name: "web", Owner: "bob", Quota: "1KiB"}
		wantWarning(t, f.Admin(client.AddNamespace.Path, request), "")
		f.addRobot("web", "web-old")
		wantWarning(t, f.Admin(client.AddNamespace.Path, request), "pier robot rotate web-old")
		grant := client.Grant{Subject: "alice", Right: "owner", Pattern: "web/**"}
		wantWarning(t, f.Admin(client.AddGrant.Path, grant), "pier robot rotate web-old")

		list := apitest.Decode[[]client.Namespace](f.Fixture, f.Do("GET", "/api/v1/namespaces", nil, f.As("bob")))
		if got := fmt.Sprint(list); got != "[{shop [bob] [bob] 0 0 0} {web [alice bob] [alice bob] 0 1024 0}]" {
			t.Errorf("bob's namespaces are %s, want shop, and web with two owners and a quota of 1024", got)
		}
	})
}

func TestRemoveNamespaceLeavesNothingBehind(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.Grant("bob", "owner:web-shop/**", "pull:web", "pull:**")
		f.populateNamespace("web-shop")
		before := f.listings()

		for _, name := range []string{"web", "web/sub"} {
			f.post(200, "root", client.AddNamespace.Path, client.NamespaceRequest{Name: name, Owner: "bob", Quota: "1GiB"})
			f.populateNamespace(name)
		}
		list := fsm.Document{Kind: fsm.KindInUse, Name: "web-ci", Body: []byte(`{"owner":"web-ci"}`)}
		f.Propose(fsm.PutDocument{Document: list})

		// Make the first attempt to remove the namespace fail halfway, and add a robot during the second attempt.
		n, commands := f.Nodes[0], 0
		n.UseLog(interceptedLog{n.Log, func() error {
			switch commands++; commands {
			case 6:
				return model.ErrUnavailable
			case 12:
				f.Propose(fsm.AddNamespaceRobot{Namespace: "web", Robot: fsm.Principal{Name: "web-late", Robot: true}})
			}
			return nil
		}})
		for _, status := range []int{503, 200, 404} {
			f.post(status, "root", client.RemoveNamespace.Path, client.NameRequest{Name: "web"})
		}

		if after := f.listings(); after != before {
			t.Errorf("after removing the namespace, the registry has\n%swant\n%s", after, before)
		}
		if lists, err := images.InUseLists(n.State.State); err != nil || len(lists) > 0 {
			t.Errorf("in-use lists after removing the namespace = %v, %v, want none", lists, err)
		}
	})
}

func TestEndingOwnershipListsWhatRemains(t *testing.T) {
	for name, change := range map[string]struct {
		path    string
		request any
	}{
		"group rm": {client.RemoveMembers.Path, client.MembersRequest{Group: "pay", Members: []string{"carol"}}},
		"groups":   {client.ChangePrincipal.Path, client.PrincipalChange{Name: "carol", Groups: &[]string{"qa"}}},
		"disable":  {client.ChangePrincipal.Path, client.PrincipalChange{Name: "carol", Disabled: new(true)}},
		"rm":       {client.RemovePrincipal.Path, client.RemovalRequest{Name: "carol"}},
		"revoke":   {client.RevokeGrant.Path, client.Grant{Subject: "group:pay", Right: "owner", Pattern: "pay/**"}},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			f := newPayAndShop(t)
			f.populateNamespace("pay")
			f.populateNamespace("shop")
			f.User("carol", "owner:pay/**", "pull:shop/**")
			f.Grant("group:pay", "owner:pay/**")
			f.Grant("group:qa", "push:**")
			f.Grant("authenticated", "push:pay/**")
			joining := client.PrincipalChange{Name: "carol", Groups: &[]string{"pay", "qa"}}
			wantWarning(t, f.Admin(client.ChangePrincipal.Path, joining), "")

			commands := []string{
				"robot rotate pay-ci", "robot trust rm pay-ci", "webhook set pay-ci", "policy signer set pay/qa",
			}
			canLogIn := name != "rm" && name != "disable"
			if canLogIn {
				commands = append(commands, "access revoke carol owner 'pay/**'", "group rm qa carol")
				commands = append(commands, "access revoke authenticated push 'pay/**'")
			}

			response := f.Admin(change.path, change.request)
			for _, command := range commands {
				wantWarning(t, response, "`pier "+command+"`")
			}
			if got := fmt.Sprint(response.Header); !canLogIn && strings.Contains(got, "still granted") {
				t.Errorf("response headers = %s, want no grants of an account that can't log in", got)
			}
			if got := fmt.Sprint(response.Header); strings.Contains(got, "shop") {
				t.Errorf("response headers = %s, want no mention of the unrelated namespace shop", got)
			}
		})
	}
}

func TestDisablingAnOwnerFromAProviderListsWhatRemains(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.addRobot("pay", "pay-ci")
		f.Grant("group:pay", "owner:pay/**")
		f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{Name: "carol", Provider: "corp"}})
		f.Propose(fsm.RecordLoginGroups{User: "carol", Groups: "pay qa"})

		disable := client.PrincipalChange{Name: "carol", Disabled: new(true)}
		wantWarning(t, f.Admin(client.ChangePrincipal.Path, disable), "pier robot rotate pay-ci")
	})
}

func TestAdviceForOwnersIsPrivateAndBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.Grant("bob", "pull:**")
		f.Grant("group:qa", "pull:pay/**")
		f.Propose(fsm.ChangeGroup{Group: "qa", Members: []string{"bob"}})
		for i := range 25 {
			f.addRobot("pay", fmt.Sprint("pay-", i))
		}

		body, _ := json.Marshal(client.Grant{Subject: "bob", Right: "owner", Pattern: "pay/**"})
		f.Want(f.Do("POST", "/api/v1/access/grant", body, f.As("alice")), 200, "")
		response := f.Do("POST", "/api/v1/access/revoke", body, f.As("alice"))
		wantWarning(t, response, "omits 5 more")

		namesBob := func(warning string) bool { return strings.Contains(warning, "bob") }
		if warnings := response.Header.Values("Warning"); slices.ContainsFunc(warnings, namesBob) {
			t.Errorf("warnings shown to an owner = %q, want none about bob, which would reveal groups or wider grants", warnings)
		}
	})
}

func TestLifetimeLimitAppliesOnlyToNamespaceRobots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.addRobot("pay", "pay-old")

		limit := client.OwnerLimitsChange{RobotLifetime: "30d"}
		wantWarning(t, f.Admin(client.SetOwnerLimits.Path, limit), "pier robot extend pay-old --expires 30d")

		f.post(400, "alice", client.AddRobot.Path, client.RobotRequest{Name: "pay-ci", TTL: "31d"})
		response := f.Admin(client.AddRobot.Path, client.RobotRequest{Name: "pay-ci", Namespace: "pay"})
		if robot := apitest.Decode[client.RobotSecret](f.Fixture, response); time.Until(robot.Expires) < 719*time.Hour {
			t.Errorf("by default, a robot expires at %v, want in 30 days", robot.Expires)
		}

		for ttl, status := range map[string]int{"30d": 200, "31d": 400, "never": 400, "2100-01-01T00:00:00Z": 400} {
			f.post(status, "alice", client.ChangePrincipal.Path, client.PrincipalChange{Name: "pay-ci", TTL: &ttl})
		}
		f.post(200, "alice", client.ChangePrincipal.Path, client.PrincipalChange{Name: "pay-old", Disabled: new(true)})

		f.post(200, "root", client.AddRobot.Path, client.RobotRequest{Name: "global", TTL: "1y"})
		f.post(200, "root", client.ChangePrincipal.Path, client.PrincipalChange{Name: "global", TTL: new("never")})
	})
}
