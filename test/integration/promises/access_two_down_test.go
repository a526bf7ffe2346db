package promises

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// Two of three nodes are down. On the operator's word, the third one checks permissions by itself: it accepts tokens,
// passwords and secrets, issues tokens, and refuses what it refused before, also after a restart.
func TestNodeWithoutAMajorityStillAuthenticatesClients(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		alice, ci := g.user("alice", "pull:team/*"), g.robot("ci", "pull:team/app")
		gone := g.user("gone", "pull:team/*")
		other := harness.NewImage("secret/plans", "1", 10)
		g.Must(g.Nodes[0].As(g.root.basic()).Push(other))

		for _, s := range []*testUser{alice, ci, gone} {
			g.logIn(g.Nodes[0], s)
		}

		yes := true
		g.Must(client.ChangePrincipal.Run(t.Context(), g.Nodes[0].Control(),
			client.PrincipalChange{Name: gone.name, Disabled: &yes}))

		last := g.Nodes[2]
		g.Eventually("the last node has both images and all account changes", func() bool {
			return last.As(alice.basic()).Pull(g.img) == nil && last.As(g.root.basic()).Pull(other) == nil &&
				g.refuses(last.Client, gone)
		})

		for _, x := range g.Others(last) {
			x.Kill()
		}
		g.checkLastNode(last, alice, ci, gone, other)

		last.Kill()
		last.Start()
		g.Eventually("the restarted node responds", func() bool {
			_, _, err := last.Do("GET", "/healthz", nil)
			return err == nil
		})
		g.checkLastNode(last, alice, ci, gone, other)

		g.checkWritesRefused(last.As(g.root.basic()))
		g.checkMembershipErrors(last.Control())

		for _, x := range g.Others(last) {
			x.Start()
		}
		g.WaitReady()
		g.Must(last.As(g.root.basic()).PushPatiently(harness.NewImage("team/app", "2", 10)))
	})
}

// refuses reports whether all credentials of a caller are refused.
func (g *securedCluster) refuses(x *harness.Client, s *testUser) bool {
	g.T.Helper()
	for _, try := range g.loginMethods(s) {
		if try(x) == nil {
			return false
		}
	}
	return true
}

// checkLastNode checks that the only running node still accepts valid credentials, refuses invalid ones and enforces
// permissions.
func (g *securedCluster) checkLastNode(last *harness.Node, alice, ci, gone *testUser, other harness.Image) {
	t := g.T
	t.Helper()
	g.Must(client.ServeStale.Run(t.Context(), last.Control(), client.ServeStaleRequest{}))

	for _, s := range []*testUser{alice, ci} {
		for way, try := range g.loginMethods(s) {
			if err := try(last.Client); err != nil {
				t.Errorf("login of %s by %s at the last node = %v, want success", s.name, way, err)
			}
		}

		fresh, _, err := tokens(last.Client, "pull",
			url.Values{"grant_type": {"password"}, "username": {s.name}, "password": {s.secret}})
		g.Must(err)
		for _, credentials := range []string{s.basic(), s.bearer(), "Bearer " + fresh} {
			g.Must(last.As(credentials).PullDigests(g.img))
		}

		wrong := *s
		wrong.secret += "x"
		if _, _, err := last.As(wrong.basic()).Want(http.StatusUnauthorized, "GET", "/v2/", nil); err != nil {
			t.Errorf("login of %s with a wrong password or secret: %v; want status 401", s.name, err)
		}

		elsewhere := "/v2/secret/plans/blobs/" + other.AnyBlob().String()
		if _, _, err := last.As(s.basic()).Want(http.StatusForbidden, "GET", elsewhere, nil); err != nil {
			t.Errorf("pull by %s from a forbidden repository, with a password: %v; want status 403", s.name, err)
		}
		if _, _, err := last.As(s.bearer()).Want(http.StatusForbidden, "GET", elsewhere, nil); err != nil {
			t.Errorf("pull by %s from a forbidden repository, with a token: %v; want status 403", s.name, err)
		}
	}

	if !g.refuses(last.Client, gone) {
		t.Error("the last running node accepted a disabled user's credentials, want a refusal")
	}

	for _, credentials := range []string{
		"", "Bearer x.y.z", "Bearer " + alice.refresh, ociclient.Basic("nobody", "password"),
	} {
		if _, _, err := last.As(credentials).Want(http.StatusUnauthorized, "GET",
			"/v2/team/app/manifests/"+g.img.Digest.String(), nil); err != nil {
			t.Errorf("pull with the invalid credentials %.12q: %v; want status 401", credentials, err)
		}
	}

	g.checkStaleReads(last.As(alice.basic()))
}

// checkStaleReads checks that possibly stale responses have a Warning header, and contain only what the caller may
// pull.
func (g *securedCluster) checkStaleReads(x *harness.Client) {
	t := g.T
	t.Helper()

	for path, want := range map[string][]string{
		"/v2/team/app/tags/list": {"1"}, "/v2/_catalog": {"team/app"}, "/v2/team/app/manifests/1": nil,
	} {
		body, resp, err := x.Want(http.StatusOK, "GET", path, nil)
		if err != nil {
			t.Errorf("read without a majority: %v; want status 200", err)
			continue
		}

		if !strings.HasPrefix(resp.Header.Get("Warning"), "299 ") {
			t.Errorf("Warning header of %s = %q, want code 299", path, resp.Header.Get("Warning"))
		}

		var list struct{ Tags, Repositories []string }
		if want == nil && !bytes.Equal(body, g.img.Manifest) {
			t.Errorf("GET %s = %s, want the pushed manifest", path, body)
		}
		if want != nil &&
			(json.Unmarshal(body, &list) != nil || !slices.Equal(append(list.Tags, list.Repositories...), want)) {
			t.Errorf("GET %s = %s, want the list %q", path, body, want)
		}
	}
}

// checkMembershipErrors checks that membership changes fail with an error that says what to do first.
func (g *securedCluster) checkMembershipErrors(c *client.Client) {
	g.T.Helper()
	ctx := g.T.Context()
	_, invited := client.CreateInvite.Do(ctx, c, client.InviteRequest{})
	for what, err := range map[string]error{
		"invite": invited, "leave": client.LeaveCluster.Run(ctx, c, client.LeaveRequest{}),
		"remove": client.RemoveNode.Run(ctx, c, client.RemoveRequest{Node: g.Nodes[0].Name, Force: true}),
	} {
		if err == nil || !strings.Contains(err.Error(), "no majority") ||
			!strings.Contains(err.Error(), model.MajorityRemedy) {
			g.T.Errorf("%s without a majority = %v, want an error that names the cause and the remedy", what, err)
		}
	}
}

// checkWritesRefused checks that a node without a majority refuses a push and a new grant with status 503. The push may
// get status 408 instead, which the node uses after ten seconds so that Docker shows the reason.
func (g *securedCluster) checkWritesRefused(x *harness.Client) {
	g.T.Helper()
	resp, body, err := x.Do("PUT", "/v2/team/app/manifests/2", g.img.Manifest, "Content-Type",
		"application/vnd.oci.image.manifest.v1+json")
	g.Must(err)
	if resp.StatusCode != http.StatusServiceUnavailable && resp.StatusCode != http.StatusRequestTimeout ||
		resp.Header.Get("Retry-After") == "" {
		g.T.Errorf("push without a majority = %s %s, want status 503 or 408 with Retry-After", resp.Status, body)
	}
	_, _, err = x.Want(http.StatusServiceUnavailable, "POST", "/api/v1/access/grant",
		[]byte(`{"subject":"anonymous","right":"pull","pattern":"team/**"}`))
	if err != nil {
		g.T.Errorf("adding a grant without a majority: %v; want status 503", err)
	}
}
