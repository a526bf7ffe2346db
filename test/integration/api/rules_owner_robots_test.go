package api

import (
	"fmt"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
)

const ownerRobotsFile = `
namespace: pay
robots: [{name: pay-git}, {name: pay-spare}, {name: pay-ci}]
grants:
  - {subject: pay-git, right: owner, pattern: pay/**}
  - {subject: pay-spare, right: owner, pattern: pay/**}
trust: [{name: pay-job, robot: pay-spare, issuer: "https://ci.lan", audience: pier, any_job: true}]
`

// startWithOwnerRobot applies ownerRobotsFile, and returns a client for pay-git, which expires in an hour.
func startWithOwnerRobot(t *testing.T) (*site, *client.Client) {
	s := startSite(t)
	s.Must(client.SetOwnerLimits.Run(t.Context(), s.operator, client.OwnerLimitsChange{AllowHosts: []string{"ci.lan"}}))
	git := s.addAccount(s.operator, "pay-git", "pay", "owner:pay/**")
	s.Must(client.ChangePrincipal.Run(t.Context(), s.operator, client.PrincipalChange{Name: "pay-git", TTL: new("1h")}))

	_, err := s.applyAs(s.operator, ownerRobotsFile)
	s.Must(err)
	return s, git.api
}

func TestRobotsCannotChangeOwners(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const refusal = "can't create, change or remove the owner"
		s, git := startWithOwnerRobot(t)
		owner := func(name string) client.Grant { return client.Grant{Subject: name, Right: "owner", Pattern: "pay/**"} }
		rule := func(name, robot string) client.TrustRequest {
			return client.TrustRequest{Replace: true, Rule: client.TrustRule{
				Name: name, Robot: robot, Issuer: "https://ci.lan", Audience: "pier", AnyJob: true,
			}}
		}

		for _, api := range []*client.Client{git, s.addAccount(s.operator, "global", "", "owner:pay/**").api} {
			for _, name := range []string{"pay-git", "pay-spare"} {
				wantCallRefused(t, refusal, api, client.ChangePrincipal, client.PrincipalChange{Name: name, TTL: new("2h")})
				wantCallRefused(t, refusal, api, client.RotateRobot, client.RotateRequest{Name: name})
				wantCallRefused(t, refusal, api, client.AddTrustRule, rule("pay-new", name))
				wantCallRefused(t, refusal, api, client.RevokeGrant, owner(name))
				wantCallRefused(t, refusal, api, client.RemovePrincipal, client.RemovalRequest{Name: name})
			}

			robot := client.RobotRequest{Name: "pay-new", Grants: []client.Grant{owner("")}}
			wantCallRefused(t, refusal, api, client.AddRobot, robot)
			wantCallRefused(t, refusal, api, client.AddGrant, owner("pay-ci"))
			wantCallRefused(t, refusal, api, client.AddGrant, owner("group:thieves"))
			wantCallRefused(t, refusal, api, client.AddTrustRule, rule("pay-job", "pay-ci"))
			wantCallRefused(t, refusal, api, client.RemoveTrustRule, client.NameRequest{Name: "pay-job"})

			s.Must(client.RotateRobot.Run(t.Context(), api, client.RotateRequest{Name: "pay-ci"}))
			s.Must(client.AddTrustRule.Run(t.Context(), api, rule("pay-build", "pay-ci")))
		}

		if planned, err := s.applyAs(git, ownerRobotsFile); planned != 0 || err != nil {
			t.Errorf("an unchanged file planned %d changes and returned %v, want no change and no error", planned, err)
		}

		_, err := s.applyAs(git, "{namespace: pay, robots: [{name: pay-git, expires: never}]}")
		if !strings.Contains(fmt.Sprint(err), refusal) {
			t.Errorf("a file that extends its own robot returned %v, want %q", err, refusal)
		}
	})
}

func TestRobotsCannotCreateLongerLivedRobots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, git := startWithOwnerRobot(t)
		wantCallRefused(t, "outlive", git, client.AddRobot, client.RobotRequest{Name: "pay-long", TTL: "2h"})

		robot, err := client.AddRobot.Do(t.Context(), git, client.RobotRequest{Name: "pay-new"})
		if err != nil || robot.Expires.IsZero() {
			t.Errorf("a new robot expires at %v (%v), want the expiry of its creator", robot.Expires, err)
		}
		for _, ttl := range []string{"2h", "never"} {
			wantCallRefused(t, "outlive", git, client.ChangePrincipal, client.PrincipalChange{Name: "pay-new", TTL: &ttl})
		}

		// Shortening a robot's lifetime is always allowed.
		s.Must(client.ChangePrincipal.Run(t.Context(), git, client.PrincipalChange{Name: "pay-ci", TTL: new("2h")}))
	})
}
