package api

import (
	"encoding/json"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// A robot is added with all of its grants or not at all. After a failure its name is still free.
func TestRobotAndItsGrantsAreAddedAtomically(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		root := f.As("root")

		for _, bad := range []string{
			`{"right":"fly","pattern":"a"}`, `{"right":"pull","pattern":"A"}`, `{"right":"pull","pattern":""}`,
		} {
			f.Want(f.Do("POST", "/api/v1/access/robot/add",
				[]byte(`{"name":"ci","grants":[{"right":"pull","pattern":"a"},`+bad+`]}`), root), 400, apierr.Invalid)
		}

		f.Want(f.Do("POST", "/api/v1/access/robot/add",
			[]byte(`{"name":"ci","grants":[{"right":"pull","pattern":"a"},{"right":"push","pattern":"b"}]}`), root), 200, "")
		a, err := f.Nodes[0].State.Access()
		f.Must(a, err)
		if len(a.Grants) != 3 || len(a.Principals) != 2 {
			t.Errorf("access state after adding the robot = %+v, want 2 accounts and 3 grants", a)
		}
	})
}

// After a rotation, a robot's old secret stays valid for the grace period. The number of its secrets is limited.
func TestRobotSecretsRotate(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")

		made := func(path string, in any) client.RobotSecret {
			t.Helper()
			var out client.RobotSecret
			f.Must(nil, json.Unmarshal(f.Want(f.Admin(path, in), 200, "").Content, &out))
			return out
		}
		good := func(when string, want bool, secrets ...client.RobotSecret) {
			t.Helper()
			for i, s := range secrets {
				if got := f.Do("GET", "/v2/", nil, apitest.BasicOf("ci", s.Secret)).StatusCode == 200; got != want {
					t.Errorf("%s: secret %d accepted = %v, want %v", when, i, got, want)
				}
			}
		}

		first := made("/access/robot/add", client.RobotRequest{Name: "ci"})
		second := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "1h"})
		good("during the grace period", true, first, second)

		time.Sleep(time.Hour)
		good("after an hour", false, first)
		good("after an hour", true, second)

		third := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "10h"})
		fourth := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "1h"})
		good("with three secrets", true, second, third, fourth)

		fifth := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "10h"})
		good("after a fourth secret was added", false, second)
		good("after a fourth secret was added", true, third, fourth, fifth)

		time.Sleep(time.Hour)
		good("a later rotation doesn't extend an earlier grace period", false, third)
		good("a later rotation doesn't extend an earlier grace period", true, fourth, fifth)

		sixth := made("/access/robot/rotate", client.RotateRequest{Name: "ci"})
		good("after a rotation without a grace period", false, fourth, fifth)
		good("after a rotation without a grace period", true, sixth)

		made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "0"})
		good("with a grace period of 0", false, sixth)

		f.Want(f.Admin("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "x"}), 400, apierr.Invalid)
		f.Want(f.Admin("/access/robot/rotate", client.RotateRequest{Name: "root"}), 400, apierr.Invalid)
		f.Want(f.Admin("/access/robot/rotate", client.RotateRequest{Name: "none"}), 404, apierr.NameUnknown)
		password := "a password"
		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "ci", Password: &password}), 400, apierr.Invalid)
	})
}

// A push in progress survives the rotation of its robot's secret, unless the rotation has no grace period.
func TestTokensSurviveSecretRotationOnlyWithAGracePeriod(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		var ci client.RobotSecret
		f.Must(nil, json.Unmarshal(f.Want(f.Admin("/access/robot/add", client.RobotRequest{Name: "ci"}), 200, "").Content,
			&ci))
		token := f.IssuedToken(f.Do("GET", "/token", nil, apitest.BasicOf("ci", ci.Secret))).Token
		for _, c := range []struct {
			grace string
			want  int
		}{{"1h", 200}, {"", 401}} {
			f.Want(f.Admin("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: c.grace}), 200, "")
			if got := f.Do("GET", "/v2/", nil, "Authorization: Bearer "+token); got.StatusCode != c.want {
				t.Errorf("status for an earlier token after a secret rotation with the grace period %q = %s, want %d",
					c.grace, got.Status, c.want)
			}
		}
	})
}

// A robot expires after its TTL, and can be created without a secret.
func TestRobotsExpireAfterTheirTTL(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")

		for _, x := range []struct {
			in     client.RobotRequest
			secret bool
			ends   bool
		}{{client.RobotRequest{Name: "ci", TTL: "1h"}, true, true}, {client.RobotRequest{Name: "always"}, true,
			false}, {client.RobotRequest{Name: "job", NoSecret: true}, false, false}} {
			var out client.RobotSecret
			f.Must(nil, json.Unmarshal(f.Want(f.Admin("/access/robot/add", x.in), 200, "").Content, &out))
			if (out.Secret != "") != x.secret || out.Expires.IsZero() == x.ends {
				t.Errorf("adding the robot %+v returned %+v, want a secret: %v, and an expiry time: %v",
					x.in, out, x.secret, x.ends)
			}

			in := func() bool { return f.Do("GET", "/v2/", nil, apitest.BasicOf(x.in.Name, out.Secret)).StatusCode == 200 }
			if in() != x.secret {
				t.Errorf("the new robot %s can log in = %v, want %v", x.in.Name, !x.secret, x.secret)
			}
			if time.Sleep(time.Hour); in() != (x.secret && !x.ends) {
				t.Errorf("after an hour, %s can log in = %v, want %v", x.in.Name, !x.secret || x.ends, x.secret && !x.ends)
			}
		}

		f.Want(f.Admin("/access/robot/add", client.RobotRequest{Name: "bad", TTL: "x"}), 400, apierr.Invalid)
	})
}
