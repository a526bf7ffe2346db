package promises

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/oidc"
	"pier/test/kit/tier"
)

// startWithOwner starts one node, and returns the owner of the namespace team.
func startWithOwner(t *testing.T) (*securedCluster, *testUser) {
	t.Helper()
	g := enableAccessControl(t, harness.Start(t, 1), nil)
	return g, g.user("olga", "owner:team/**")
}

// wantCall makes an admin call as a user, and checks the status. The request of a read-only call is ignored.
func wantCall[In, Out any](g *securedCluster, status int, user *testUser, call client.Call[In, Out], in In) (out Out) {
	g.T.Helper()

	method := "POST"
	body, err := json.Marshal(in)
	g.Must(err)
	if call.Read {
		method, body = "GET", nil
	}

	path := client.Prefix + call.Path
	if call.Repo != nil {
		path += "?repository=" + call.Repo(in)
	}

	resp, content, err := g.Nodes[0].Do(method, path, body, "Authorization", user.basic())
	g.Must(err)
	if resp.StatusCode != status {
		g.T.Fatalf("%s %.200s as %s: got %d %s, want %d", call.Path, body, user.name, resp.StatusCode, content, status)
	}

	if status == 200 {
		g.Must(json.Unmarshal(content, &out))
	}
	return out
}

// wantTags checks the status with which the node answers a request for the tags of team/app.
func (g *securedCluster) wantTags(status int, headers ...string) {
	g.T.Helper()

	resp, content, err := g.Nodes[0].Do("GET", "/v2/team/app/tags/list", nil, headers...)
	g.Must(err)
	if resp.StatusCode != status {
		g.T.Fatalf("listing the tags of team/app = %d %s, want status %d", resp.StatusCode, content, status)
	}
}

// robotWith returns a request for a robot with one grant, written as RIGHT:PATTERN.
func robotWith(name, granted string) client.RobotRequest {
	return client.RobotRequest{Name: name, Grants: []client.Grant{grant(name, granted)}}
}

func TestOwnerManagesOnlyRobotsInOwnNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		g.robot("team-global", "push:**")
		wantCall(g, 200, g.root, client.AddRobot, client.RobotRequest{Name: "other-ci", Namespace: "other"})

		made := wantCall(g, 200, owner, client.AddRobot, robotWith("team-ci", "push:team/**"))
		g.wantTags(200, "Authorization", ociclient.Basic(made.Name, made.Secret))
		wantCall(g, 200, owner, client.RotateRobot, client.RotateRequest{Name: "team-ci"})

		wantCall(g, 403, owner, client.AddRobot, robotWith("team-wide", "pull:**"))
		wantCall(g, 403, g.root, client.AddGrant, grant("team-ci", "pull:other/**"))
		wantCall(g, 403, g.root, client.ChangePrincipal, client.PrincipalChange{Name: "team-ci", Groups: &[]string{"ops"}})

		for _, name := range []string{"root", "olga", "team-global", "other-ci", "unknown"} {
			wantCall(g, 404, owner, client.RotateRobot, client.RotateRequest{Name: name})
			wantCall(g, 404, owner, client.ChangePrincipal, client.PrincipalChange{Name: name})
			wantCall(g, 404, owner, client.RemovePrincipal, client.RemovalRequest{Name: name, Kind: "robot"})
		}

		list := wantCall(g, 200, owner, client.ListAccess, client.None{})
		if len(list.Principals) != 1 || list.Principals[0].Namespace != "team" || len(list.Grants) != 2 {
			t.Errorf("the owner's access list = %+v, want only the team's robot and two grants", list)
		}

		wantCall(g, 200, g.root, client.RemovePrincipal, client.RemovalRequest{Name: "team-global"})
		for name, status := range map[string]int{"jane": 400, "team-lead@corp": 400, "team-global": 409} {
			wantCall(g, status, owner, client.AddRobot, client.RobotRequest{Name: name})
		}

		// The name of a removed robot stays available to its namespace, but the old secret doesn't come back.
		old := wantCall(g, 200, owner, client.AddRobot, robotWith("team-again", "pull:team/**"))
		wantCall(g, 200, owner, client.RemovePrincipal, client.RemovalRequest{Name: old.Name})
		wantCall(g, 200, owner, client.AddRobot, robotWith(old.Name, "pull:team/**"))
		g.wantTags(401, "Authorization", ociclient.Basic(old.Name, old.Secret))

		// If an administrator reuses the name of a removed robot, the new robot doesn't belong to the namespace.
		wantCall(g, 200, owner, client.RemovePrincipal, client.RemovalRequest{Name: "team-ci"})
		g.robot("team-ci", "admin:**")
		wantCall(g, 404, owner, client.RotateRobot, client.RotateRequest{Name: "team-ci"})
	})
}

func TestOwnersGrantsStayWithinTheLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		for _, outside := range []string{"pull:team", "pull:team*/**", "owner:other/**", "monitor:**"} {
			wantCall(g, 403, owner, client.AddGrant, grant("group:qa", outside))
		}
		wantCall(g, 403, owner, client.RevokeGrant, grant("root", "admin:**"))

		public := grant("anonymous", "pull:team/**")
		wantCall(g, 403, owner, client.AddGrant, public)
		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{Public: new(true)})
		wantCall(g, 403, owner, client.AddGrant, grant("anonymous", "push:team/**"))
		wantCall(g, 200, owner, client.AddGrant, public)
		g.wantTags(200)

		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{Public: new(false)})
		g.wantTags(401)
		findings := fmt.Sprint(wantCall(g, 200, g.root, client.Diagnose, client.None{}))
		if !strings.Contains(findings, "anonymous on team/** has no effect") {
			t.Errorf("the doctor's findings = %s, want one that says the anonymous grant has no effect", findings)
		}

		wantCall(g, 200, g.root, client.AddGrant, public)
		g.wantTags(200)
	})
}

func TestNestedNamespacesShareTheirLimits(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		inner := g.user("inga", "owner:team/a/**", "owner:team/b/**")

		large := client.RobotRequest{Name: "team-a-ci", Namespace: "team/a"}
		for i := range 500 {
			large.Grants = append(large.Grants, grant("", fmt.Sprint("pull:team/a/", i)))
		}
		wantCall(g, 200, owner, client.AddRobot, large)

		wantCall(g, 409, inner, client.AddGrant, grant("group:qa", "pull:team/b/**"))
		wantCall(g, 200, g.root, client.AddGrant, grant("group:qa", "pull:team/b/**"))
	})
}

func TestOwnersTrustRulesHaveALimitedSize(t *testing.T) {
	tier.Full(t)

	const keys = `{"keys":[{"kty":"EC","crv":"P-256","use":"sig","alg":"ES256","kid":"1",
		"x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}`

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		g.robot("global", "pull:**")
		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{AllowHosts: []string{"ci.lan"}})
		wantCall(g, 200, owner, client.AddRobot, robotWith("team-ci", "pull:team/**"))

		rule := func(robot string, padding int) client.TrustRequest {
			return client.TrustRequest{Rule: client.TrustRule{
				Name: robot, Robot: robot, Issuer: "https://ci.lan", Audience: "registry", AnyJob: true,
				Keys: keys + strings.Repeat(" ", padding),
			}}
		}

		wantCall(g, 400, owner, client.AddTrustRule, rule("team-ci", 32<<10))
		wantCall(g, 403, owner, client.AddTrustRule, rule("team-ci", 0))
		wantCall(g, 200, g.root, client.AddTrustRule, rule("team-ci", 0))
		wantCall(g, 200, g.root, client.AddTrustRule, rule("global", 32<<10))
	})
}

func TestOwnersTrustRulesAreLimitedToOwnRobotsAndAllowedHosts(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		listener, err := g.Net.Of("issuer").Listen("127.0.0.1:0")
		g.Must(err)
		issuer := oidc.Serve(t, listener, nil)
		rule := func(name, robot string) client.TrustRequest {
			return client.TrustRequest{Replace: true, Rule: client.TrustRule{
				Name: name, Robot: robot, Issuer: issuer.Issuer(), Audience: "registry", AnyJob: true,
			}}
		}

		g.robot("global", "pull:**")
		wantCall(g, 200, g.root, client.AddTrustRule, rule("team-global", "global"))
		wantCall(g, 200, owner, client.AddRobot, robotWith("team-ci", "pull:team/**"))
		wantCall(g, 403, owner, client.AddTrustRule, rule("team-ci", "team-ci"))

		hosts := []string{"127.0.0.1"}
		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{AllowHosts: hosts})
		wantCall(g, 200, owner, client.AddTrustRule, rule("team-ci", "team-ci"))
		wantCall(g, 400, owner, client.AddTrustRule, rule("team-other", "global"))
		wantCall(g, 409, owner, client.AddTrustRule, rule("team-global", "team-ci"))
		wantCall(g, 404, owner, client.RemoveTrustRule, client.NameRequest{Name: "team-global"})

		test := client.TrustTest{Token: issuer.Token(time.Now(), nil)}
		rules := wantCall(g, 200, owner, client.ListTrustRules, client.None{})
		results := wantCall(g, 200, owner, client.TestTrustRules, test)
		if len(rules) != 1 || len(results) != 1 {
			t.Errorf("the owner sees the trust rules %+v and the test results %+v, want one of each", rules, results)
		}

		// The ID token matches both the administrator's and the owner's trust rule. Exchanging it without a user name must
		// still succeed, rather than be refused as ambiguous.
		exchange := url.Values{
			"grant_type":         {"urn:ietf:params:oauth:grant-type:token-exchange"},
			"subject_token_type": {"urn:ietf:params:oauth:token-type:id_token"},
			"subject_token":      {test.Token},
		}
		_, _, err = tokens(g.Nodes[0].Client, "pull", exchange)
		g.Must(err)

		exchange.Set("username", "team-ci")
		token, _, err := tokens(g.Nodes[0].Client, "pull", exchange)
		g.Must(err)
		g.wantTags(200, "Authorization", "Bearer "+token)

		wantCall(g, 200, g.root, client.SetOwnerLimits, client.OwnerLimitsChange{RemoveHosts: hosts})
		g.wantTags(401, "Authorization", "Bearer "+token)
		g.wantTags(401, "Authorization", ociclient.Basic("team-ci", test.Token))
	})
}
