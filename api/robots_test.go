package api

import (
	"encoding/json"
	"net/url"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
)

// After a rotation, a robot's old secret stays valid for the grace period. The number of its secrets is limited.
func TestRobotSecretsRotate(t *testing.T) {
	t.Parallel()
	now := time.Now()
	f := withAccess(t, 1, func(c *Config) { c.Access.Now = func() time.Time { return now } })
	f.user("root")
	made := func(path string, in any) client.RobotSecret {
		t.Helper()
		var out client.RobotSecret
		f.must(nil, json.Unmarshal(f.want(f.admin(path, in), 200, "").body, &out))
		return out
	}
	good := func(when string, want bool, secrets ...client.RobotSecret) {
		t.Helper()
		for i, s := range secrets {
			if got := f.do("GET", "/v2/", nil, basicOf("ci", s.Secret)).StatusCode == 200; got != want {
				t.Errorf("%s: secret %d is accepted: %v", when, i, got)
			}
		}
	}
	first := made("/access/robot/add", client.RobotRequest{Name: "ci"})
	second := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "1h"})
	good("beside each other", true, first, second)
	now = now.Add(time.Hour)
	good("after an hour", false, first)
	good("after an hour", true, second)
	third := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "10h"})
	fourth := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "1h"})
	good("three", true, second, third, fourth)
	fifth := made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "10h"})
	good("one too many", false, second)
	good("one too many", true, third, fourth, fifth)
	now = now.Add(time.Hour)
	good("a later rotation doesn't extend an earlier grace period", false, third)
	good("a later rotation doesn't extend an earlier grace period", true, fourth, fifth)
	sixth := made("/access/robot/rotate", client.RotateRequest{Name: "ci"})
	good("at once", false, fourth, fifth)
	good("at once", true, sixth)
	made("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "0"})
	good("with a grace period of 0", false, sixth)
	f.want(f.admin("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "x"}), 400, apierr.Invalid)
	f.want(f.admin("/access/robot/rotate", client.RotateRequest{Name: "root"}), 400, apierr.Invalid)
	f.want(f.admin("/access/robot/rotate", client.RotateRequest{Name: "none"}), 404, apierr.NameUnknown)
	password := "a password"
	f.want(f.admin("/access/change", client.PrincipalChange{Name: "ci", Password: &password}), 400, apierr.Invalid)
}

// A push under way goes on when its robot gets a new secret, unless the old one ends at once.
func TestRotationDuringAPush(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	var ci client.RobotSecret
	f.must(nil, json.Unmarshal(f.want(f.admin("/access/robot/add", client.RobotRequest{Name: "ci"}), 200, "").body, &ci))
	token := f.issuedToken(f.do("GET", "/token", nil, basicOf("ci", ci.Secret))).Token
	for _, c := range []struct {
		grace string
		want  int
	}{{"1h", 200}, {"", 401}} {
		f.want(f.admin("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: c.grace}), 200, "")
		if got := f.do("GET", "/v2/", nil, "Authorization: Bearer "+token); got.StatusCode != c.want {
			t.Errorf("after a rotation with the grace period %q: %s, want %d", c.grace, got.Status, c.want)
		}
	}
}

// A robot expires after its TTL, and can be created without a secret.
func TestRobotsEnd(t *testing.T) {
	t.Parallel()
	now := time.Now()
	f := withAccess(t, 1, func(c *Config) { c.Access.Now = func() time.Time { return now } })
	f.user("root")
	for _, x := range []struct {
		in     client.RobotRequest
		secret bool
		ends   bool
	}{{client.RobotRequest{Name: "ci", TTL: "1h"}, true, true}, {client.RobotRequest{Name: "always"}, true,
		false}, {client.RobotRequest{Name: "job", NoSecret: true}, false, false}} {
		var out client.RobotSecret
		f.must(nil, json.Unmarshal(f.want(f.admin("/access/robot/add", x.in), 200, "").body, &out))
		if (out.Secret != "") != x.secret || out.Expires.IsZero() == x.ends {
			t.Errorf("%+v gives %+v", x.in, out)
		}
		in := func() bool { return f.do("GET", "/v2/", nil, basicOf(x.in.Name, out.Secret)).StatusCode == 200 }
		if in() != x.secret {
			t.Errorf("%s can log in: %v", x.in.Name, !x.secret)
		}
		if now = now.Add(time.Hour); in() != (x.secret && !x.ends) {
			t.Errorf("%s: the login after an hour has the wrong result", x.in.Name)
		}
	}
	f.want(f.admin("/access/robot/add", client.RobotRequest{Name: "bad", TTL: "x"}), 400, apierr.Invalid)
}

// A refresh token is issued only to a client that logs in with a password and asks for it.
func TestRefreshTokensAreAskedFor(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	root := "Authorization: " + basic(f, "root")
	var ci client.RobotSecret
	f.must(nil, json.Unmarshal(f.want(f.admin("/access/robot/add", client.RobotRequest{Name: "ci"}), 200, "").body, &ci))
	password := url.Values{"grant_type": {"password"}, "username": {"root"}, "password": {"root's-password"}}
	offline := f.issuedToken(f.postToken(f.nodes[0], with(password, "access_type", "offline")))
	refresh := url.Values{
		"grant_type": {"refresh_token"}, "refresh_token": {offline.RefreshToken}, "access_type": {"offline"},
	}
	for name, x := range map[string]struct {
		got  answer
		want bool
	}{
		"offline":   {f.do("GET", "/token?offline_token=true", nil, root), true},
		"not said":  {f.do("GET", "/token", nil, root), false},
		"no":        {f.do("GET", "/token?offline_token=false", nil, root), false},
		"a form":    {f.postToken(f.nodes[0], with(password, "access_type", "online")), false},
		"by itself": {f.postToken(f.nodes[0], refresh), false},
		"anonymous": {f.do("GET", "/token?offline_token=true", nil), false},
		"a robot":   {f.do("GET", "/token?offline_token=true", nil, basicOf("ci", ci.Secret)), false},
	} {
		if got := f.issuedToken(x.got); (got.RefreshToken != "") != x.want {
			t.Errorf("%s: a refresh token comes: %v", name, !x.want)
		}
	}
	if offline.RefreshToken == "" {
		t.Error("no refresh token for a form")
	}
}
