package promises

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

const importedSecret = "0123456789abcdefghijABCDEFGHIJ01"

func TestRobotKeepsImportedCredentials(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		const login = "robot$team+ci"
		credentials := ociclient.Basic(login, importedSecret)

		request := robotWith("team-ci", "pull:team/**")
		request.Namespace, request.TTL = "team", "120s"
		request.Login, request.Secret = new(login), new(importedSecret)
		wantCall(g, 403, owner, client.AddRobot, request)
		wantCall(g, 200, g.root, client.AddRobot, request)
		g.wantTags(200, "Authorization", credentials)
		g.wantTags(401, "Authorization", ociclient.Basic("robot$team-ci", importedSecret))

		wantCall(g, 403, owner, client.ChangePrincipal, client.PrincipalChange{Name: "team-ci", Login: new("")})
		wantCall(g, 403, owner, client.ChangePrincipal, client.PrincipalChange{Name: "team-ci", Secret: request.Secret})
		for _, invalid := range []client.PrincipalChange{
			{Name: "team-ci", Secret: new(importedSecret[1:])},
			{Name: "team-ci", Login: new("a:b")},
			{Name: "olga", Login: new("other")},
		} {
			wantCall(g, 400, g.root, client.ChangePrincipal, invalid)
		}

		rotated := wantCall(g, 200, owner, client.RotateRobot, client.RotateRequest{Name: "team-ci", Grace: "60s"})
		g.wantTags(200, "Authorization", credentials)
		time.Sleep(time.Minute)
		g.wantTags(401, "Authorization", credentials)

		// After many logins with a wrong secret, the robot's correct secret must still work until the robot expires.
		for range 12 {
			_, _, err := g.Nodes[0].Do("GET", "/token", nil, "Authorization", ociclient.Basic(login, "a guess"))
			g.Must(err)
		}
		g.wantTags(200, "Authorization", ociclient.Basic(login, rotated.Secret))
		time.Sleep(time.Minute)
		g.wantTags(401, "Authorization", ociclient.Basic(login, rotated.Secret))
	})
}

func TestLoginsAndAccountNamesAreUnique(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		wantCall(g, 200, g.root, client.AddRobot, client.RobotRequest{Name: "first", Login: new("team-old")})

		for _, taken := range []string{"team-old", "first", "second", "olga"} {
			wantCall(g, 409, g.root, client.AddRobot, client.RobotRequest{Name: "second", Login: &taken})
		}
		wantCall(g, 409, owner, client.AddRobot, client.RobotRequest{Name: "team-old"})
		wantCall(g, 409, g.root, client.AddUser, client.UserRequest{Name: "team-old", Password: "a password"})

		// A login name becomes available again when its robot switches to another login name or is removed.
		wantCall(g, 200, g.root, client.ChangePrincipal, client.PrincipalChange{Name: "first", Login: new("next")})
		wantCall(g, 200, g.root, client.RemovePrincipal, client.RemovalRequest{Name: "first"})
		wantCall(g, 200, g.root, client.AddRobot, client.RobotRequest{Name: "team-old", Login: new("next")})
	})
}
